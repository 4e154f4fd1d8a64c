"""Commits the writes of a turn atomically.

A commit has these stages, in this order:

- Resolve any earlier commit whose outcome is unknown.
- Check everything that could reject the turn.
- Upload the large values.
- Send the strong writes and the marks in one fenced Raft command.
- Apply the local updates to the replica in one step.
- Wait for the disks.

Invariants: if the strong part is refused, nothing is applied locally. If its outcome is unknown,
nothing is applied locally until it is known (see `unknown_commits.py`). If it committed, it
includes the local part (`~redo`), which is applied before the next turn on whichever host runs that
turn. After the first write, no error has the outcome `not_applied`.
"""

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, Final

from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.replica.local_writes import Update
from quorate.consistency.replica.states import GROUP
from quorate.consistency.store.writes import wait_for_actor
from quorate.core.errors import (
    Fenced,
    NoQuorum,
    NotCommitted,
    OutcomeUnknown,
    QuorateError,
    StaleReplica,
    Timeout,
    Unavailable,
)
from quorate.core.group.agent_commands import CommitResult
from quorate.core.group.borrowed_claims import borrowed_fence
from quorate.core.machine.agents.agent_commands import Mark, Write
from quorate.core.machine.write_batch import AGENT_MESSAGES, STEPS
from quorate.core.structures.dicts import drop_oldest
from quorate.hosts.agents.state import apply, deleted_values, quota
from quorate.hosts.agents.state.apply import LocalPart
from quorate.hosts.agents.state.backup_barrier import BackupBarrier
from quorate.hosts.agents.state.buffer import Dots, TurnBuffer
from quorate.hosts.agents.state.keys import NAMESPACE
from quorate.hosts.agents.state.local_commit import apply_quickly
from quorate.hosts.agents.state.markers import REDO_ENTRIES_MAX
from quorate.hosts.agents.state.progress import Progress
from quorate.hosts.agents.state.reads import out_of_reach
from quorate.hosts.agents.state.redo import plan_redo
from quorate.hosts.agents.state.unknown_commits import CommitResolver

SHARED_WRITES_MAX: Final = 120
SHARED_BYTES_MAX: Final = 256 * 1024
"""The limits for the writes and stored results of the turns that share a commit."""


class Committer:
    """Commits the turns of one activation. Tests inject faults with `on_step(step)`."""

    def __init__(self, progress: Progress, resolver: CommitResolver, pause: BackupBarrier) -> None:
        self._progress = progress
        self._resolver = resolver
        self._pause = pause
        self._plane = progress.plane
        self._core = progress.keyspace
        self.is_sending = False
        """Whether a strong commit is in flight."""

    def on_step(self, step: str) -> None:
        """Called with "asked", "strong", "local" and "held" (on disk) as a commit proceeds."""

    def begin(self) -> TurnBuffer:
        """Create the buffer for a turn's first write."""
        return TurnBuffer(self.commit, self._plane.keyring, self._progress.holder.epoch, self._dots)

    def can_share(self, buffer: TurnBuffer, shared: TurnBuffer | None) -> bool:
        """Return whether a turn can join the writes in `shared`, or begin a shared commit.

        A turn that might be refused commits alone, so that the refusal fails no other turn.
        """
        if buffer.commits_alone or buffer.large or buffer.notes or buffer.uploads:
            return False
        if buffer.drafts and not buffer.has_replayable_drafts:
            return False
        has_options = buffer.sessions or buffer.wait_for > 1 or (buffer.puts and not buffer.durable)
        if has_options or any(row[0] == STEPS for row in buffer.rows):
            return False
        if buffer.release_receipt():  # the next turn may read it
            return False
        is_strong = buffer.has_strong
        usage = self._progress.usage
        if not (is_strong or buffer.puts):
            return shared is not None
        if is_strong and shared is not None and not shared.has_strong:
            return False  # the earlier turns need no majority
        writes = size_bytes = 0
        for part in filter(None, (buffer, shared)):
            writes += len(part.strong) + len(part.rows) + len(part.puts) + len(part.drafts)
            size_bytes += part.strong_bytes + part.local_bytes + part.result_bytes
        room_bytes = min(SHARED_BYTES_MAX, usage.bytes_max - usage.total)
        is_certain = usage.known and not (
            self._progress.in_doubt or self._plane.group.space.is_limited
        )
        return is_certain and writes <= SHARED_WRITES_MAX and size_bytes <= room_bytes

    def _dots(self) -> Dots:
        actor, before = self._progress.dots_of_next_turn()
        return Dots(actor, before, self._stamp)

    def _stamp(self, floor: int = 0) -> int:
        replica = self._plane.replica
        try:
            replica.clocks.check()
            return replica.hlc.now(floor)
        except Unavailable as error:  # a wall clock that is ahead must not use up attempts
            out_of_reach[error] = self._progress.holder.name
            raise

    async def commit(self, buffer: TurnBuffer, until: float, marks: list[list[Any]]) -> None:
        """See `TurnBuffer.commit`."""
        progress = self._progress
        plane = self._plane
        plane.check()
        if progress.in_doubt:
            if progress.holder.degraded:
                raise NoQuorum(
                    f"agent {progress.keys.agent!r}: the outcome of an earlier commit cannot be "
                    "determined without a majority; the turn was rolled back"
                )
            await self._resolver.settle(until)
        has_local = buffer.has_local
        if has_local and plane.replica.actor_selector.pending:
            await wait_for_actor(plane, until)
        is_strong = buffer.has_strong or bool(marks)
        if has_local and not is_strong and not plane.group.space.is_limited:
            self.on_step("asked")
            update = apply_quickly(progress, buffer)
            if update is not None:
                self.on_step("local")
                await plane.durable.wait(update.seq, until)
                self.on_step("held")
                self._report(buffer, None, update, plane.me)
                return
        if not has_local and not is_strong:
            self._report(buffer, None, None, plane.me)
            return
        used = await quota.check_usage(progress, buffer)
        if plane.group.space.is_limited:
            plane.group.space.charge(used.local + used.strong - progress.usage.total)
        if buffer.sessions:
            await self._catch_up(buffer, until)
        if has_local:
            if buffer.wait_for > 1:
                self._check_homes(buffer.wait_for)
            if not buffer.durable and buffer.wait_for == 1:
                await plane.may_be_volatile(until)
        if buffer.large:
            await self._upload(buffer, buffer.large, until)
        if is_strong:
            # A backup must not fall between the strong and the local part of a turn.
            await self._pause.enter(until)
        local = committed = update = None
        try:
            if has_local:
                mark = progress.next_mark(used.local)
                local = apply.local_part(self._core, buffer, mark, again=is_strong)
            if is_strong:
                if local is not None:  # after the strong part, it is too late to refuse
                    apply.check_keys(self._core, local, progress.turn_key())
                self.on_step("asked")
                committed = await self._commit_strong(buffer, local, marks, until)
                buffer.has_effect = True
                progress.usage.local = used.local
                progress.usage.strong = used.strong
                progress.usage.wrote(used.sizes)
                self.on_step("strong")
            if local is not None:
                update = await self._apply_local(buffer, local, committed, until)
        finally:
            if is_strong:
                self._pause.leave()
        replicas = plane.me if update is None else await self._wait_durable(buffer, update, until)
        self.on_step("held")
        self._report(buffer, committed, update, replicas)

    # --- preconditions ----------------------------------------------------------------------------

    async def _catch_up(self, buffer: TurnBuffer, until: float) -> None:
        """Wait until this host has everything that the turn's sessions have written and seen."""
        core = self._core
        plane = self._plane
        for session in buffer.sessions:
            if not session.is_read:
                await session.ready(plane.left(until))
            if not await plane.notification.until(partial(core.covers, session.past), until):
                plane.check()
                raise StaleReplica(
                    f"agent {self._progress.keys.agent!r}: host {plane.host_id!r} did not catch "
                    "up with the session by the deadline; nothing was written"
                )

    def _check_homes(self, wait_for: int) -> None:
        homes = self._core.holders(self._progress.keys.turns)
        if wait_for > len(homes):
            raise NotCommitted(
                f"agent {self._progress.keys.agent!r}: wait_for={wait_for}, but its state is kept "
                f"by {', '.join(homes)} only; nothing was changed"
            )

    # --- the strong part --------------------------------------------------------------------------

    async def _upload(self, buffer: TurnBuffer, keys: Iterable[str], until: float) -> None:
        """Replace the large values in the buffer by references."""
        plane = self._plane
        references: dict[str, bytes] = {}
        for key in keys:
            value = buffer.strong[key]
            assert value is not None
            references[key] = await plane.group.large.upload(value, plane.left(until))
        buffer.strong.update(references)
        buffer.uploads += tuple(references.values())

    async def _commit_strong(
        self, buffer: TurnBuffer, local: LocalPart | None, marks: Sequence[Mark], until: float
    ) -> CommitResult:
        progress = self._progress
        plane = self._plane
        holder = progress.holder
        name = progress.keyspace.name
        if holder.degraded or plane.context.cut_off():
            raise NoQuorum(
                f"agent {holder.name!r}: host {plane.host_id!r} cannot reach a majority, so "
                "strong writes are not possible; the turn was rolled back"
            )
        least = max(session.past.stamp for session in buffer.sessions) if buffer.sessions else 0
        writes: list[Write] = []
        for key, value in buffer.strong.items():
            state = plane.replica.read(name, key)
            # Reads prefer the later stamp, so the write must be later than the local value.
            floor = least if state is None else max(least, state.stamp)
            stamp = self._stamp(floor)
            if key in buffer.stamps:  # the turn's later weak write must keep its version
                stamp = buffer.stamps[key] - 1
            writes.append([NAMESPACE, key, value, stamp])
        redo = None
        if local is not None:
            stamps = {key: stamp for _, key, _, stamp in writes}
            redo = await plan_redo(progress, local, stamps, until)
            for key, data in redo.writes:
                writes.append([NAMESPACE, key, data, self._stamp()])
        # Messages come last in a commit.
        for ns, key, value in sorted(buffer.rows, key=lambda row: row[0] == AGENT_MESSAGES):
            writes.append([ns, key, value, 0])
        left_s = until - plane.clock.monotonic()
        if left_s <= 0:
            raise Timeout(f"agent {holder.name!r}: the turn was not committed in time")
        self.is_sending = True
        progress.strong_views = None
        try:
            done = await progress.bindings.commit(
                holder.name,
                holder.epoch,
                writes,
                marks,
                timeout=left_s,
                uploads=buffer.uploads,
                fence=borrowed_fence(),
            )
        except (QuorateError, asyncio.CancelledError) as error:
            if getattr(error, "outcome", "unknown") != "not_applied":
                progress.on_outcome_unknown()
                progress.usage.sizes.clear()
            raise
        finally:
            self.is_sending = False
        if redo is not None:
            progress.on_redo_stored(redo.entries, redo.closed)
        progress.committed(done.index)
        return done

    # --- the local part ---------------------------------------------------------------------------

    async def _apply_local(
        self, buffer: TurnBuffer, local: LocalPart, committed: CommitResult | None, until: float
    ) -> Update | None:
        """Apply the local part. Returns None if it was deferred, to be replayed from `~redo`."""
        progress = self._progress
        holder = self._progress.holder
        if not holder.holds:
            if committed is None:
                raise Fenced(
                    f"agent {holder.name!r}, epoch {holder.epoch}: this host can no longer be "
                    "sure that it runs the agent; the turn was rolled back"
                )
            # The strong part has committed, so the turn cannot be rolled back any more.
            progress.defer_local_part()
            return None
        try:
            progress.admit(local)
        except QuorateError:
            if committed is None:
                raise
            progress.defer_local_part()
            await self._redo_local(until)
            return None
        buffer.has_effect = True
        log = self._plane.replica.log
        # A sync that starts when the redo record is half full makes room before it is needed.
        is_half_full = len(progress.open_redo) == REDO_ENTRIES_MAX // 2
        log.may_defer = buffer.is_redo_enough and not is_half_full
        try:
            update = progress.apply(local, self._deps(buffer))
        finally:
            log.may_defer = False
        deleted_values.on_applied(progress, local.puts)
        if committed is not None:
            progress.on_redo_applied(local.mark, update.seq)
            drop_oldest(progress.redo_seqs, 2 * REDO_ENTRIES_MAX)
        self.on_step("local")
        return update

    async def _redo_local(self, until: float) -> None:
        try:
            await self._resolver.settle(until)
        except QuorateError as error:
            raise OutcomeUnknown(
                f"agent {self._progress.keys.agent!r}: the turn was committed; its local writes "
                f"will be applied before the next turn ({error})"
            ) from error

    def _deps(self, buffer: TurnBuffer) -> dict[int, int] | None:
        """Return the other hosts' updates that a reader of session writes must have seen."""
        progress = self._progress
        if buffer.asked != "session" and not buffer.sessions:
            return None
        for session in buffer.sessions:
            progress.saw(session.past)
        deps = dict(progress.past_elsewhere.vector)
        if progress.past.strong:
            deps[GROUP] = progress.past.strong
        return deps or None

    # --- disks ------------------------------------------------------------------------------------

    async def _wait_durable(
        self, buffer: TurnBuffer, update: Update, until: float
    ) -> tuple[str, ...]:
        plane = self._plane
        if buffer.wait_for > 1:
            keys = self._progress.keys
            what = f"agent {keys.agent!r}"
            return await self._core.wait_held(keys.turns, update.seq, buffer.wait_for, until, what)
        if buffer.durable and not buffer.is_redo_enough:
            await plane.durable.wait(update.seq, until)
        else:
            await plane.breathe()
        return plane.me

    def _report(
        self,
        buffer: TurnBuffer,
        committed: CommitResult | None,
        update: Update | None,
        replicas: tuple[str, ...],
    ) -> None:
        """Tell the turn's sessions and its receipt what was committed."""
        plane = self._plane
        receipt = buffer.release_receipt()
        if receipt is None and not buffer.sessions:
            return
        index = stamp = 0
        vector: dict[int, int] = {}
        if committed is not None:
            index = committed.index
            stamp = max((written_stamp for _, written_stamp in committed.written), default=0)
        if update is not None:
            stamp = max(stamp, update.stamp)
            # A session must not wait for an update that a crash could lose.
            if plane.replica.durable >= update.seq or buffer.wait_for > 1:
                vector = {plane.replica.actor: update.seq}
        for session in buffer.sessions:
            session.saw(vector, index, stamp)
        if receipt is None:
            return
        receipt.committed = True
        receipt.level = buffer.weakest or "strong"
        receipt.durable = buffer.durable or update is None
        receipt.replicas = replicas
        receipt.past = Past(vector, index, stamp)
        if committed is not None:
            receipt.term = committed.term
            receipt.index = index
        if update is not None:
            receipt.turn = self._progress.mark.number
        elif committed is not None:
            receipt.replicas = plane.context.strong_holders(index)
