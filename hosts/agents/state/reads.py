"""Reads and lists an agent's state."""

import heapq
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, Final
from weakref import WeakKeyDictionary

from quorate.consistency.crdt.values import recode_with_tuples
from quorate.consistency.guarantees.levels import STRONG_READ_LEVELS, ReadLevel
from quorate.consistency.guarantees.session import Session
from quorate.consistency.replica.states import GROUP, CrdtState
from quorate.consistency.store.adoption import is_weak, newer_write
from quorate.consistency.store.keyspace import Among
from quorate.consistency.store.listing import KEYS_LIMIT_MAX_KEYS, Listing
from quorate.consistency.store.reads import ReadResult, Reads
from quorate.consistency.store.receipts import Version
from quorate.consistency.store.visible_state import REGISTER, View, strong_view
from quorate.consistency.strong_plane import StrongRecord
from quorate.core.errors import StaleReplica, Unavailable, UsageError, WrongType
from quorate.core.machine.large_values import is_reference
from quorate.core.machine.machine import Machine
from quorate.core.structures.type_guards import is_int
from quorate.core.values import codec
from quorate.core.values.stored_values import check_untyped_read
from quorate.core.values.typed.defaults import own_copy
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.state.buffer import TurnBuffer
from quorate.hosts.agents.state.keys import Keys
from quorate.hosts.agents.state.markers import NO_TURN
from quorate.hosts.agents.state.progress import Progress
from quorate.hosts.agents.state.unknown_commits import CommitResolver
from quorate.hosts.user_code.value_validation import loaded

# --------------------------------------------------------------------------------------------------
# Reads an agent's state: first the current turn's writes, and then the stored values.
#
# Invariants: the agent is the only writer. While the activation holds its binding, this host's copy
# of the Raft group therefore has all its strong writes, and an owner of its keys has all its local
# writes. Without the binding, a strong read asks the group. On a host that is not an owner, a read
# asks an owner that has everything the agent wrote and saw, unless it is a strong read of a key
# that is known to have no weak write. An unresolved commit is resolved first.

WEAK_VERSION_BASE: Final = 1 << 52
STRONG_KEYS_MAX: Final = 4096
"""How many keys without a weak write an activation remembers."""
CACHED_KEYS_MAX: Final = 64
CACHED_VALUE_BYTES_MAX: Final = 1024
out_of_reach: WeakKeyDictionary[Unavailable, str] = WeakKeyDictionary()
"""Error -> the agent whose state was unreachable. Such an error is not the method's fault."""
OnRead = Callable[[Keys, str, View], None]
current_reads: Final = ContextVar[OnRead | None]("quorate_reads", default=None)
"""Set while a step runs. It gets each key that is read, with its prefix."""


class StateReads:
    """The reads of one activation. `until`: the deadline in monotonic seconds."""

    __slots__ = (
        "_core",
        "_fetched_keys",
        "_plane",
        "_progress",
        "_reads",
        "_resolver",
        "_strong_keys",
    )

    def __init__(self, progress: Progress, resolver: CommitResolver, reads: Reads) -> None:
        self._progress = progress
        self._resolver = resolver
        self._reads = reads
        self._core = progress.keyspace
        self._plane = progress.plane
        self._strong_keys: set[str] = set()
        """The keys for which an owner has shown no weak write."""
        self._fetched_keys: set[str] = set()
        """The keys that this host does not own, and has fetched from their owners."""

    @property
    def has_weak_writes(self) -> bool:
        """Whether the agent is known to have made a write that is not strong, on any host."""
        return self._progress.has_late_writes or self._progress.mark != NO_TURN

    async def view(
        self,
        key: str,
        level: ReadLevel,
        buffer: TurnBuffer | None,
        session: Session | None,
        until: float,
        *,
        among: Among = None,
    ) -> View:
        """Read a key at the given level. Raises `Unavailable` or a subclass."""
        if (turn := current_turn.get()) and turn.held_by:
            await turn.held_by.ended.wait()
        progress = self._progress
        holder = progress.holder
        try:
            if progress.in_doubt and not holder.degraded:
                await self._resolver.settle(until)
            if level in STRONG_READ_LEVELS and not (holder.holds or holder.degraded):
                await self._core.refuse_without_majority(key, until)
                await self._plane.strong.read(self._core.name, key, self._plane.left(until))
            if level == "linearizable":
                found = self._strong(key, buffer)
            else:
                found = await self._newest(key, level, buffer, until, among)
            if found.value is not None and is_reference(found.value):
                found = with_large_value(self._plane.group.machine, found)
            if session is not None:
                await self._tell(session, key, found, until)
        except Unavailable as error:
            out_of_reach[error] = progress.holder.name
            raise
        if (on_read := current_reads.get()) is not None:
            on_read(progress.keys, key, found)
        return found

    def _strong(self, key: str, buffer: TurnBuffer | None) -> View:
        """Return the last strong write, and warn if this host has a newer value."""
        core = self._core
        view = strong_view(core.record(key))
        is_written, newest = (False, None) if buffer is None else buffer.shown(key)
        while buffer is not None and key not in buffer.strong:
            buffer = buffer.earlier
        if buffer is not None:
            view = written(buffer.strong[key], self._next_version(key))
        if not is_written:
            newest = (newer_write(core, key, None) or view).value
        if newest != view.value:
            self._plane.shadowed.warn_of_read(core.name, self._progress.keys.what(key))
        return view

    async def _newest(
        self, key: str, level: ReadLevel, buffer: TurnBuffer | None, until: float, among: Among
    ) -> View:
        progress = self._progress
        core = self._core
        if buffer is not None:
            found, value = buffer.shown(key)
            if found:
                view = written(value, self._next_version(key))
                if key in buffer.puts:
                    actor = self._plane.replica.actor
                    return view._replace(version=Version(actor, 0, buffer.stamps.get(key, 0)))
                return view
            draft = buffer.draft_of(key)
            if draft is not None:
                crdt = draft.draw(self._plane.replica.read(core.name, key))
                data = recode_with_tuples(crdt.value_for(among[1:]) if among else crdt.value())
                alive = not crdt.is_empty()
                return View(draft.kind, alive, data, None, (data,), "", {}, draft.stamp)
        if progress.is_home or progress.holder.degraded:
            core.refuse_orphaned(key)
            return core.asked_for(among).view(key) if among else self._view_here(key)
        if level == "latest" and self._is_only_strong(key):
            return strong_view(core.record(key))
        view = await self._elsewhere(key, until, among)
        if view.version is not None and view.version.actor != GROUP:
            if progress.mark == NO_TURN:
                progress.on_late_writes()
            self._strong_keys.discard(key)
        elif level == "latest" and len(self._strong_keys) < STRONG_KEYS_MAX:
            self._strong_keys.add(key)
        return view

    def _view_here(self, key: str) -> View:
        """Read this host's copy. A small strong value is cached, since only the agent writes it."""
        progress = self._progress
        core = self._core
        views = progress.strong_views
        if views is None or progress.holder.degraded or self._plane.replica.read(core.name, key):
            return core.view(key)
        if (view := views.get(key)) is None:
            view = core.view(key)
            if len(views) < CACHED_KEYS_MAX and len(view.value or b"") <= CACHED_VALUE_BYTES_MAX:
                views[key] = view
        return view

    def _is_only_strong(self, key: str) -> bool:
        """Return whether the strong record is certain to be the key's newest write."""
        if not self.has_weak_writes:
            return True
        if self._progress.has_late_writes:
            return False
        # This host keeps every weak write of the activation.
        return key in self._strong_keys and not self._plane.replica.read(self._core.name, key)

    def _next_version(self, key: str) -> int:
        return self._plane.strong.last_version(self._core.name, key) + 1

    async def _elsewhere(self, key: str, until: float, among: Among) -> View:
        """Read from an owner that has everything the agent wrote and saw.

        Strong writes come from this host's copy of the Raft group, because a new activation has
        seen nothing yet and the owner may lag. Without a record here, the owner must catch up,
        or it could show a value whose tombstone has been collected.
        """
        index = 0 if self._core.record(key).version else self._reads.strong_index(key)
        seen = await self._read_after_past(key, index, until, among)
        record = self._core.record(key)
        if record.version and seen.view.type == REGISTER and record.stamp >= seen.view.stamp:
            return strong_view(record)
        return seen.view

    async def current_owner(self, until: float) -> str:
        """Return an owner that has all of the agent's writes. Raises `Unavailable`."""
        strong = self._plane.strong
        index = strong.applied_index if strong.has_any(self._core.name) else 0
        return (await self._read_after_past(self._progress.keys.turns, index, until)).host

    async def _read_after_past(
        self, key: str, strong_index: int, until: float, among: Among = None
    ) -> ReadResult:
        session = Session(self._plane.keyring)
        if (loss := self._plane.lost_keys.latest) is not None:
            session.saw({}, loss.log_index)  # each read has a new session, so each would fail
        past = self._progress.past
        session.saw(past.vector, max(past.strong, strong_index), past.stamp)
        reads = self._reads.asked_for(among) if among else self._reads
        seen = await reads.after(key, session, until, first=self._progress.preferred_owner)
        self._progress.prefer_owner(seen.host)
        return seen

    async def _tell(self, session: Session, key: str, view: View, until: float) -> None:
        if not session.is_read:
            await session.ready(self._plane.left(until))
        past = self._progress.past
        session.saw(past.vector, max(self._reads.strong_index(key), past.strong), view.stamp)

    # --- before writing ---------------------------------------------------------------------------

    async def bring(self, key: str, until: float) -> None:
        """Fetch a key that this host does not own, so that the next write supersedes it."""
        progress = self._progress
        try:
            if progress.in_doubt and not progress.holder.degraded:
                await self._resolver.settle(until)
            self._core.refuse_orphaned(key)
            if (
                not progress.is_home
                and key not in self._fetched_keys
                and not progress.holder.degraded
            ):
                await progress.fetch_current(key, until)
                self._fetched_keys.add(key)
        except Unavailable as error:
            out_of_reach[error] = progress.holder.name
            raise

    def reserve_stamp(self, key: str, buffer: TurnBuffer) -> None:
        """If the turn has written the key weakly, choose its stamp and thus its version now."""
        if buffer.puts.get(key) is not None and key not in buffer.stamps:
            # The stamp before it stays free for an earlier strong write of the same turn.
            buffer.stamps[key] = self._plane.replica.hlc.now(self._core.view(key).stamp + 1)

    def report_hidden(self, key: str, buffer: TurnBuffer, read: bytes | None, value: bytes) -> None:
        """Report it if a strong write of `value` read `read` although a newer value exists."""
        core = self._core
        version = self._next_version(key)
        found, newest = buffer.shown(key)
        view = written(newest, version) if found else core.view(key)
        if with_large_value(self._plane.group.machine, view).value != read:
            new = StrongRecord(self._plane.replica.hlc.now(view.stamp), value, version)
            self._plane.shadowed.report_ignored(core.name, key, view, new)

    def state_of(self, key: str, kind: str) -> CrdtState | None:
        """Return this host's copy of a CRDT. Raises `WrongType` if the key holds another type."""
        core = self._core
        state = self._plane.replica.read(core.name, key)
        core.refuse_strong(key, kind)
        if state is None or (isinstance(state, CrdtState) and state.kind == kind):
            return state
        raise WrongType(f"{self._progress.keys.what(key)} is a {state.kind}, not a {kind}")

    def refuse_crdt(self, key: str, buffer: TurnBuffer) -> None:
        """Raises `WrongType` if the key holds a CRDT."""
        state = self._core.crdt(key) or (buffer.earlier and buffer.earlier.drafts.get(key))
        if state is not None:
            raise WrongType(
                f"{self._progress.keys.what(key)} is a {state.kind}, which does not accept plain "
                "writes; use its typed handle"
            )


def written(value: bytes | None, version: int) -> View:
    """Return the view of a value that the current turn wrote."""
    siblings = () if value is None else (value,)
    return View(REGISTER, value is not None, value, Version(GROUP, version, 0), siblings, "", {}, 0)


def version_for_cas(view: View) -> Version | None:
    """Return the view's version, with a `seq` that no other write of the key has.

    A weak write's own sequence number may equal a strong version, or one from another host. Its
    stamp is used instead, reduced to a range that strong versions never reach and JSON keeps exact.
    """
    if view.version is None or not is_weak(view):
        return view.version
    return view.version._replace(seq=WEAK_VERSION_BASE + view.version.stamp % WEAK_VERSION_BASE)


def with_large_value(machine: Machine, view: View) -> View:
    """Return the view with the large value in place of its reference, if it has one."""
    if view.value is None or not is_reference(view.value):
        return view
    value = loaded(machine, view.value)
    siblings = tuple(value if one == view.value else one for one in view.siblings)
    return view._replace(value=value, siblings=siblings)


def decoded(data: bytes | None, default: Any, what: str) -> Any:
    """Decode the value of a view. Raises `Unreadable` or `UsageError`, which name the key."""
    if data is None:
        return own_copy(default)
    value = codec.read_value(data, what)
    if default is not None:
        check_untyped_read(value, default, what)
    return value


# --------------------------------------------------------------------------------------------------
# Lists an agent's strong and local keys, overlaid with the current turn's writes.
#
# A host that does not own the agent's keys asks an owner. Internal keys are hidden.

MORE_KEYS: Final = 64
"""The number of extra keys to fetch, because some are internal."""


@dataclass(eq=False, repr=False, slots=True)
class StateListing:
    """Lists the keys of one activation."""

    _progress: Progress
    _listing: Listing
    _reads: StateReads

    async def keys(
        self,
        prefix: str,
        after: str,
        limit: int,
        buffer: TurnBuffer | None,
        until: float,
        *,
        is_strong: bool,
    ) -> list[str]:
        """See `AgentState.keys`. `is_strong`: whether the turn's level is. Raises `UsageError`."""
        if not is_int(limit, 1, KEYS_LIMIT_MAX_KEYS):
            raise UsageError(f"limit must be 1 to {KEYS_LIMIT_MAX_KEYS}, not {limit!r}")
        if (turn := current_turn.get()) and turn.held_by:
            await turn.held_by.ended.wait()
        keys = self._progress.keys
        wrote = self._written(buffer, keys.prefix + prefix, keys.prefix + after)
        gone = {key for key, alive in wrote.items() if not alive}
        found = {keys.own(key) for key, alive in wrote.items() if alive}
        low = keys.prefix + after if after else ""
        while True:
            asked = min(KEYS_LIMIT_MAX_KEYS, limit + len(gone) + MORE_KEYS)
            page = await self._page(keys.prefix + prefix, low, asked, until, is_strong)
            found.update(
                keys.own(key) for key in page if key not in gone and not keys.is_hidden(key)
            )
            # Stop once no later key can be among the first `limit`.
            if len(page) < asked or sum(keys.prefix + key <= page[-1] for key in found) >= limit:
                return heapq.nsmallest(limit, found)
            low = page[-1]

    async def _page(
        self, prefix: str, after: str, limit: int, until: float, is_strong: bool
    ) -> list[str]:
        is_only_strong = is_strong and not self._reads.has_weak_writes
        if self._progress.is_home or self._progress.holder.degraded or is_only_strong:
            self._progress.keyspace.refuse_orphaned(prefix)
            return self._listing.here(prefix, after, limit)
        progress = self._progress
        owners = progress.keyspace.homes(progress.keys.turns)
        if not progress.plane.nearest(owners):
            raise StaleReplica(
                f"cannot list the keys of agent {progress.keys.agent!r}: none of the hosts that "
                f"keep its state ({', '.join(owners)}) is reachable"
            )
        # One owner answers, because another may still list keys that the agent has deleted.
        while (owner := await self._reads.current_owner(until)) != progress.plane.host_id:
            with suppress(Unavailable):  # `current_owner` raises at the deadline
                return await self._listing.at_owner(
                    owner, progress.keys.turns, prefix, after, limit, until=until
                )
        return self._listing.here(prefix, after, limit)

    def _written(self, buffer: TurnBuffer | None, prefix: str, after: str) -> dict[str, bool]:
        """Return key -> whether it exists, for the keys that the turn wrote."""
        if buffer is None:
            return {}
        rows: dict[str, Any] = {**buffer.strong, **buffer.puts}
        alive = self._written(buffer.earlier, prefix, after)
        alive |= {key: value is not None for key, value in rows.items()}
        for key, draft in buffer.drafts.items():
            if draft.delta is not None:
                stored = self._progress.plane.replica.read(self._progress.keyspace.name, key)
                alive[key] = not draft.draw(stored).is_empty()
            else:
                alive[key] = draft.ops[-1][0] not in ("reset", "clear")
        return {
            key: exists
            for key, exists in alive.items()
            if key.startswith(prefix) and key > after and not self._progress.keys.is_hidden(key)
        }
