"""Recovers an agent's state from all reachable hosts before it continues on a new host.

The former host's strong writes are already in the Raft group. Its local writes are on its own disk
and on the hosts that received them. Before the first turn, every reachable member is asked for
updates that this host lacks, and they are merged. A member that does not answer within `BARRIER_S`
is skipped and reported. Updates that a returning host brings later are merged, counted and
reported.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Collection, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.consistency.merkle.ports import AbsorbResult
from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.states import RegisterEntry
from quorate.consistency.store.context import StoreContext
from quorate.core.errors import NotCommitted, QuorateError, StaleReplica
from quorate.core.group.rpc import Reply
from quorate.core.structures.dicts import drop_oldest, totals
from quorate.core.system.tasks import answers_of, resolve
from quorate.hosts.agents.state.failover_report import RecoveryReport
from quorate.hosts.agents.state.host_resources import SharedState
from quorate.hosts.agents.state.keys import STORE, TURN
from quorate.hosts.agents.state.marker_scan import MarkerScan, entry_at, find_last, find_own
from quorate.hosts.agents.state.markers import TurnMark, turn_mark
from quorate.hosts.agents.state.progress import Progress
from quorate.hosts.agents.state.recovery_rpc import RecoveryRpc
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext

GATHER: Final = "agent.gather"
LATE: Final = "agent.late"
"""Tells an agent's host that is not an owner that another host has written the agent's state."""
READERS_MAX: Final = 100_000
BARRIER_S: Final = 1.0
REPORTS_MAX: Final = 1000
SYNC_AGAIN_S: Final = 1.0
_MARK: Final = "/" + TURN


class StateRecovery(TaskOwner):
    """Recovers the states of one host's agents."""

    def __init__(self, shared: SharedState, context: AgentContext) -> None:
        super().__init__(context.group, "agent state recovery")
        self._shared = shared
        self._context = context
        self._rpc = RecoveryRpc(context, lambda: shared.request_handler.plane)
        self._reports: OrderedDict[tuple[str, int, int], RecoveryReport] = OrderedDict()
        """By (scope, the new epoch, the epoch of the reported turns)."""
        self._readers: OrderedDict[str, str] = OrderedDict()
        """Scope -> the host that last opened the state without owning it."""
        self._synced_at: dict[str, float] = {}
        self._counts = dict.fromkeys(("recovered", "incomplete", "late", "joined_keys"), 0)
        context.group.requests.handle(GATHER, self._on_gather)
        context.group.requests.handle(LATE, self._on_late)
        shared.when_opened(self._listen)

    # --- before the first turn --------------------------------------------------------------------

    def find(self, progress: Progress, *, first: bool = False) -> None:
        """Continue from this host's last marker. `first` is true in the agent's first epoch."""
        found = find_own(progress.plane, progress.turn_key())
        if found is None:
            found = MarkerScan() if first else find_last(progress.plane, progress.keys.scope)
        progress.continue_from(found)

    async def recover(self, progress: Progress, until: float) -> None:
        """Collect all members' updates here, or on the owners. Raises `NotCommitted`."""
        self._counts["recovered"] += 1
        if not progress.is_home:
            await self._recover_elsewhere(progress, until)
            return
        missing = await self.gather(progress.keys.scope, until)
        self.find(progress)
        self._refuse_gap(progress, missing)
        if missing:
            self._counts["incomplete"] += 1
            self._report(progress, progress.last_actor, progress.mark, 0, missing)

    def _refuse_gap(self, progress: Progress, silent: Collection[str]) -> None:
        """Raise `NotCommitted` if turns have left the redo records, and no majority has answered.

        Those turns may have strong CRDT updates, which only the other members have.
        """
        context = self._context
        members = self._context.members()
        heard = [
            m for m in members if m == context.host_id or (context.is_up(m) and m not in silent)
        ]
        if 2 * len(heard) > len(members):
            return
        if any(redo.mark.number > progress.mark.number + 1 for redo in progress.read_redo()[:1]):
            raise NotCommitted(
                f"agent {progress.keys.agent!r}: this host lacks some of its turns, and only "
                f"{', '.join(heard)} answered"
            )

    async def gather(self, scope: str, until: float) -> tuple[str, ...]:
        """Merge the reachable members' updates of a scope. Returns those that were skipped."""
        context = self._context
        plane = self._shared.request_handler.plane
        until = min(until, self._now() + BARRIER_S)
        peers = [p for p in context.members() if p != context.host_id and context.is_up(p)]
        answers = await answers_of(peers, lambda peer: self._rpc.ask(peer, scope, until))
        missing: list[str] = []
        for peer in peers:
            if peer not in answers:
                missing.append(peer)
            elif rows := answers[peer]:
                self._counts["joined_keys"] += len(rows)
                if await self._join(plane, rows) is not None:
                    missing.append(peer)
                self._compare_with(plane, peer)
        return tuple(missing)

    async def _join(self, plane: StoreContext, rows: list[Any]) -> str | None:
        """Merge rows and wait for the disk. Returns the reason if they were rejected."""
        done = plane.future()
        plane.replica.absorb([[STORE, key, wire] for key, wire in rows], partial(resolve, done))
        outcome: AbsorbResult = await done
        return outcome[3]

    def _compare_with(self, plane: StoreContext, peer: str) -> None:
        """Request anti-entropy with a peer that has turned out to be ahead."""
        now = self._now()
        if now - self._synced_at.get(peer, float("-inf")) >= SYNC_AGAIN_S:
            self._synced_at[peer] = now
            plane.sync_needed(peer)

    # --- where this host owns none of the agent's keys --------------------------------------------

    async def _recover_elsewhere(self, progress: Progress, until: float) -> None:
        """Make all reachable owners gather updates, and continue from their latest marker."""
        plane = progress.plane
        core = progress.keyspace
        keys = progress.keys
        owners = plane.nearest(core.homes(keys.turns))
        answers = await asyncio.gather(
            *(self._ask_to_gather(owner, keys.scope, until) for owner in owners),
            return_exceptions=True,
        )
        best = find_last(plane, keys.scope)
        places: dict[str, tuple[int, int]] = {}
        for owner, answer in zip(owners, answers, strict=True):
            if isinstance(answer, QuorateError):
                continue
            if isinstance(answer, BaseException):
                raise answer
            places[owner] = answer.mark.place
            if answer.mark.place > best.mark.place:
                best = answer
        if not places:
            if refusal := next((e for e in answers if isinstance(e, StaleReplica)), None):
                raise refusal
            raise NotCommitted(
                f"agent {keys.agent!r}: none of the owners of its state "
                f"({', '.join(core.homes(keys.turns))}) answered"
            )
        progress.prefer_owner(max(places, key=places.__getitem__))
        progress.continue_from(best)
        self._refuse_gap(progress, set(owners) - places.keys())

    async def _ask_to_gather(self, owner: str, scope: str, until: float) -> MarkerScan:
        left_s = min(self._shared.request_handler.plane.left(until), 2 * BARRIER_S)
        answer = await self._group.requests.ask(owner, GATHER, [scope], left_s)
        try:
            row, actor, seq = answer
            return MarkerScan(TurnMark(*row), int(actor), int(seq))
        except (TypeError, ValueError) as error:
            raise NotCommitted(f"host {owner!r} sent a malformed reply to {GATHER}") from error

    def _on_gather(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._tasks.spawn(self._answer_gather(peer, args, reply))

    async def _answer_gather(self, peer: str, args: list[Any], reply: Reply) -> None:
        try:
            (scope,) = args
            until = self._now() + BARRIER_S
            core = (await self._shared.ready(until)).core
            if not core.is_home(f"{scope}/"):
                raise NotCommitted(f"host {self._context.host_id!r} does not own this state")
            core.refuse_orphaned(f"{scope}/")
            await self.gather(str(scope), until)
            found = find_last(core.plane, str(scope))
            self._readers[str(scope)] = peer
            drop_oldest(self._readers, READERS_MAX)
            reply([list(found.mark), found.actor, found.seq])
        except QuorateError as error:
            reply(error)
        except (TypeError, ValueError) as error:
            reply(NotCommitted(f"{GATHER}: malformed ({type(error).__name__})"))

    # --- late updates -----------------------------------------------------------------------------

    def _listen(self, plane: StoreContext) -> None:
        plane.listen(STORE, "", self._on_changed)
        plane.conflict_listeners[STORE] = self._on_conflict

    def _on_changed(self, store: str, key: str) -> None:
        """Check a turn marker that arrived from another host without a conflict."""
        at = key.find(_MARK)
        if at < 0:
            return
        if key[:at] in self._readers:
            self._tell_reader(key[:at], [entry_at(self._shared.core.plane, key)])
        progress = self._shared.open_here.get(key[:at])
        if progress is not None and not progress.is_writing:
            self._late(progress, entry_at(progress.plane, key))

    def _on_conflict(self, conflict: Conflict) -> None:
        """Check a turn marker that arrived concurrently with a local one."""
        scope, found, _ = conflict.key.partition(_MARK)
        entries: Iterable[RegisterEntry | None] = (conflict.winner, *conflict.losers)
        if found and scope in self._readers:
            self._tell_reader(scope, entries)
        if found and (progress := self._shared.open_here.get(scope)):
            for entry in entries:
                self._late(progress, entry)

    def _tell_reader(self, scope: str, markers: Iterable[RegisterEntry | None]) -> None:
        """Make the agent's host ask the owners again if another host has written a marker."""
        actors = self._shared.core.plane.replica.actors
        if any(marker and actors.get(marker.actor) != self._readers[scope] for marker in markers):
            self._group.requests.notify(self._readers.pop(scope), LATE, [scope])

    def _on_late(self, peer: str, scopes: list[Any], reply: Reply) -> None:
        for scope in scopes:
            if progress := self._shared.open_here.get(str(scope)):
                progress.on_late_writes()
        reply(None)

    def _late(self, progress: Progress, entry: RegisterEntry | None) -> None:
        if entry is None or entry.actor == progress.plane.replica.actor:
            return
        mark = turn_mark(entry.value)
        initial = progress.initial_mark
        if mark.epoch >= progress.holder.epoch or mark.place <= initial.place:
            return
        self._counts["late"] += 1
        late = mark.number - min(initial.number, mark.number - 1)
        self._report(progress, entry.actor, mark, late, ())

    def _report(
        self, progress: Progress, actor: int, mark: TurnMark, late: int, missing: tuple[str, ...]
    ) -> None:
        about = (progress.keys.scope, progress.holder.epoch, mark.epoch)
        known = self._reports.pop(about, None)
        if known is not None:
            late = max(late, known.turns_late)
            missing = tuple(sorted({*missing, *known.missing}))
        self._reports[about] = RecoveryReport(
            progress.keys.agent,
            self._context.host_id,
            progress.plane.replica.actors.get(actor, ""),
            mark.epoch,
            progress.holder.epoch,
            progress.initial_mark.number,
            late,
            missing,
            self._group.clock.wall(),
        )
        drop_oldest(self._reports, REPORTS_MAX)

    def reports(self) -> list[RecoveryReport]:
        """Return the recent reports, oldest first."""
        return list(self._reports.values())

    # --- shutdown ---------------------------------------------------------------------------------

    def stop(self) -> None:
        self._rpc.stop()
        self._tasks.cancel()

    async def wait_stopped(self) -> None:
        await self._rpc.wait_stopped()
        await self._tasks.wait()

    def statistics(self) -> dict[str, object]:
        return {
            "reports": len(self._reports),
            **totals(self._counts),
            **self._rpc.statistics(),
        }
