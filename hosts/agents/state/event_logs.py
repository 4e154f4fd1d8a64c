"""`self.state.events(name)`: an agent's event logs, which its turns write.

A strand is a gapless sequence of events from one writer. Only a turn's commit consumes an event's
number, so no gap can arise. Strong events are strong records of the agent, in one strand. Other
events go to a strand that only this activation writes. `consistency/events` reads and folds the
logs.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from inspect import unwrap
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from quorate.consistency.events.event import (
    STRONG,
    Event,
    Keys,
    VersionConflict,
    check_log_name,
    decoded,
    encode_row,
    from_row,
    to_row,
)
from quorate.consistency.events.local_writer import Written, last_present
from quorate.consistency.events.log import EventLog, LogParts
from quorate.consistency.events.log_storage import EventReceipt
from quorate.consistency.events.reader import EventIdIndex
from quorate.consistency.events.strong import NewEvent
from quorate.consistency.guarantees.levels import ReadLevel
from quorate.consistency.store.log_storage import BaseLogStorage
from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.group.group import Group
from quorate.core.group.subscriptions import Subscription
from quorate.core.structures.type_guards import is_list
from quorate.core.values import codec
from quorate.hosts.agents.state.keys import NAMESPACE, STORE, base36
from quorate.hosts.agents.state.options import WriteSpec, parse_write, read_level
from quorate.hosts.agents.state.progress import Progress
from quorate.hosts.agents.state.reads import StateReads
from quorate.hosts.agents.state.unknown_commits import CommitResolver

if TYPE_CHECKING:
    from quorate.consistency.store.visible_state import View
    from quorate.hosts.agents.state.buffer import TurnBuffer

LOGS_MAX: Final = 1000
"""The maximum number of open logs in one activation."""
LOG_NAME_BYTES_MAX: Final = 128


class Turns(NamedTuple):
    """Gives a log access to the current turn's buffer.

    `writing(key)` returns the buffer or raises `UsageError`. `mine()` returns it if it exists.
    """

    writing: Callable[[str], TurnBuffer]
    mine: Callable[[], TurnBuffer | None]


class _Group:
    """A view of the Raft group that reads locally while the activation holds its binding."""

    def __init__(self, progress: Progress) -> None:
        self._group = progress.plane.group
        self._holder = progress.holder

    def __getattr__(self, name: str) -> Any:
        return getattr(self._group, name)

    async def read_point(self, level: str, timeout: float | None) -> Any:
        here = self._holder.holds or self._holder.degraded
        return await self._group.read_point("local" if here else level, timeout)


class AgentLogStorage(BaseLogStorage):
    """`LogStorage` over the state of one agent."""

    def __init__(
        self, progress: Progress, resolver: CommitResolver, reads: StateReads, turns: Turns
    ) -> None:
        super().__init__(progress.plane, STORE, cast(Group, _Group(progress)))
        self._progress = progress
        self._resolver = resolver
        self._reads = reads
        self.turns = turns
        self.read_level: ReadLevel = "local"
        """Each level returns the newest write, but `latest` spares a strong log the messages."""

    def is_whole(self) -> bool:
        return self._progress.is_home

    def acks_locally(self) -> bool:
        return False

    async def wait_readable(self, level: Any, session: Any, timeout: float | None) -> None:
        progress = self._progress
        if progress.in_doubt and not progress.holder.degraded:
            await self._resolver.settle(self._plane.until(timeout))

    def peek(self, key: str) -> Any:
        buffer = self.turns.mine()
        is_written, value = (False, None) if buffer is None else buffer.shown(key)
        return decoded(value if is_written else self._progress.keyspace.view(key).value)

    async def fetch(self, key: str, level: Any, session: Any, timeout: float | None) -> Any:
        return decoded((await self._view(key, timeout)).value)

    async def _view(self, key: str, timeout: float | None) -> View:
        until = self._plane.until(timeout)
        return await self._reads.view(key, self.read_level, self.turns.mine(), None, until)

    def put_now(self, key: str, value: Any, timeout: float | None) -> Awaitable[EventReceipt]:
        raise UsageError("an agent's log can be written only in its turns")

    async def put(self, key: str, value: Any, options: dict[str, Any]) -> EventReceipt:
        """Store a snapshot of a rebuilt state. This is possible only within a turn."""
        buffer = await self._buffer_for(key, options)
        receipt = buffer.put(key, codec.encode_value(value), WriteSpec("eventual"))
        return EventReceipt(True, self._plane.me, lambda: receipt.token)

    async def siblings(self, key: str, session: Any, timeout: float | None) -> list[Any]:
        return [decoded(value) for value in (await self._view(key, timeout)).siblings]

    async def elements(self, key: str, session: Any, timeout: float | None) -> list[str]:
        view = await self._view(key, timeout)
        found = None if view.value is None else codec.decode_value(view.value)
        return [one for one in found or () if isinstance(one, str)]

    async def add(self, key: str, element: str, options: dict[str, Any]) -> None:
        buffer = await self._buffer_for(key, options)
        state = self._reads.state_of(key, "g_set")
        buffer.operate(key, "g_set", "add", [element], state, WriteSpec("crdt"))

    async def _buffer_for(self, key: str, options: dict[str, Any]) -> TurnBuffer:
        """Return the turn's buffer once this host has the owners' state of `key`.

        The turn's later reads of a CRDT apply its operations to this host's copy."""
        buffer = self.turns.writing(key)
        buffer.commits_alone = True
        await self._reads.bring(key, self._plane.until(options.get("timeout")))
        return buffer

    def saw(self, event: Event, session: Any) -> None:
        """An agent reads its own writes without a session."""


class ActivationStrand:
    """The strand that one activation writes.

    A host that owns the agent's keys continues the strand of its epoch. Any other host starts a new
    strand, because it cannot see the end of the old one.
    """

    def __init__(
        self, progress: Progress, storage: AgentLogStorage, keys: Keys, copies: EventIdIndex
    ) -> None:
        self._copies = copies
        self._progress = progress
        self._storage = storage
        self._keys = keys
        self.name = base36(progress.holder.epoch)
        if not progress.is_home:
            self.name += "." + base36(progress.mark.number)
        self._end = 0
        """The last committed number that was found."""
        self._last_stamp = 0
        self._is_announced = False

    async def append(self, event: Event, options: dict[str, Any], storage: Any) -> Written:
        """Append an event in the current turn, assigning its strand, number and stamp."""
        buffer = self._storage.turns.writing(self._keys.log)
        buffer.commits_alone = True  # its number follows the committed events
        wanted = parse_write(
            {name: value for name, value in options.items() if value is not None},
            "eventual",
            f"log {self._keys.log!r:.60}",
            crdt=False,
        )
        if event.event_id is not None:
            found = await self._copies.find(event.event_id, None, None)
            if found is not None:
                return Written(found, EventReceipt(True, (found.host,), None), True)
        if not self._is_announced:
            await self._tell(options.get("timeout"))
        number = self._next()
        # The last strong event may come from a former host whose clock was ahead.
        _, strong_stamp = self._storage.peek(self._keys.head) or (0, 0)
        self._last_stamp = self._storage.stamp(max(self._last_stamp, strong_stamp))
        made = event._replace(strand=self.name, number=number, stamp=self._last_stamp)
        if made.event_id is not None:
            place = codec.encode_value([made.strand, made.number])
            buffer.put(self._keys.event_id(made.event_id), place, wanted)
        key = self._keys.event(made.strand, number)
        receipt = buffer.put(key, encode_row(to_row(made)), wanted)
        return Written(
            made, EventReceipt(wanted.durable, (storage.host,), lambda: receipt.token), False
        )

    async def _tell(self, timeout: float | None) -> None:
        """Register the strand with the log in this turn, unless an earlier turn has done so."""
        strands = await self._storage.elements(self._keys.strands, None, timeout)
        buffer = self._storage.turns.mine()
        if self.name not in strands:
            await self._storage.add(self._keys.strands, self.name, {"timeout": timeout})
        elif buffer is None or self._keys.strands not in buffer.drafts:
            self._is_announced = True

    def _next(self) -> int:
        """Return the next number, after the committed events and those of this turn."""
        at = last_present(self._has, self._end)
        buffer = self._storage.turns.mine()
        mine = {} if buffer is None else buffer.puts
        self._end = at
        while self._keys.event(self.name, at + 1) in mine:
            at += 1
        return at + 1

    def _has(self, number: int) -> bool:
        """Whether an event is committed."""
        replica = self._progress.plane.replica
        return replica.read(STORE, self._keys.event(self.name, number)) is not None


@dataclass(eq=False, repr=False)
class StrongRecords:
    """The strong strand. Its events are strong records that the turn's fenced commit writes."""

    _progress: Progress
    _storage: AgentLogStorage
    _keys: Keys
    batches: int = 0

    def _value(self, key: str) -> Any:
        buffer = self._storage.turns.mine()
        is_written, value = (False, None) if buffer is None else buffer.shown(key)
        return decoded(value if is_written else self._progress.keyspace.record(key).value)

    def length(self) -> int:
        return self._head()[0]

    def changes(self) -> Subscription:
        """Subscribe to the next append that this host applies."""
        return self._storage.group.subscriptions.under("kv", self._keys.head, NAMESPACE)

    def _head(self) -> tuple[int, int]:
        head = self._value(self._keys.head)
        number, stamp = head if is_list(head) else (0, 0)
        return number, stamp

    def get(self, number: int) -> Event | None:
        row = self._value(self._keys.event(STRONG, number))
        return None if row is None else from_row(self._keys.log, STRONG, number, row)

    def find(self, event_id: str) -> Event | None:
        known = self._value(self._keys.strong_id(event_id))
        return self.get(known) if isinstance(known, int) else None

    async def append(self, event: Event, expected: int | None, timeout: float | None) -> NewEvent:
        """Append an event in the current turn. Its index is in the turn's receipt.

        Raises `VersionConflict`.
        """
        buffer = self._storage.turns.writing(self._keys.log)
        await self._storage.wait_readable("local", None, timeout)
        found = None if event.event_id is None else self.find(event.event_id)
        if found is not None:
            return NewEvent(found, 0, 0, True)
        number, stamp = self._head()
        if expected is not None and expected != number:
            raise VersionConflict(
                f"log {self._keys.log!r} is at version {number}, not {expected}", number
            )
        made = event._replace(
            strand=STRONG, number=number + 1, stamp=self._storage.stamp(max(stamp, event.stamp))
        )
        strong = WriteSpec("strong")
        buffer.put(self._keys.event(STRONG, made.number), encode_row(to_row(made)), strong)
        if made.event_id is not None:
            place = codec.encode_value(made.number)
            buffer.put(self._keys.strong_id(made.event_id), place, strong)
        buffer.put(self._keys.head, codec.encode_value([made.number, made.stamp]), strong)
        self.batches += 1
        return NewEvent(made, 0, 0, False)

    async def close(self) -> None:
        return None


class _AgentLog(EventLog):
    """Its appends are buffered, so they need not wait for the commit of earlier turns."""

    append = unwrap(EventLog.append)


@dataclass(eq=False, repr=False, slots=True)
class AgentLogs:
    """The logs of one activation, by name."""

    _progress: Progress
    _resolver: CommitResolver
    _reads: StateReads
    _turns: Turns
    _parts: dict[str, tuple[LogParts, AgentLogStorage]] = field(default_factory=dict)

    def open(self, name: str, *, consistency: str | None, snapshot_every: int) -> EventLog:
        """Open a log by name. Raises `UsageError`, `LimitExceeded`."""
        found = self._parts.get(name)
        if found is None:
            name = check_log_name(name)
            if name.startswith("~") or len(name.encode()) > LOG_NAME_BYTES_MAX:
                raise UsageError(
                    f"a log's name must have at most {LOG_NAME_BYTES_MAX} bytes and must not "
                    f"start with a tilde, not {name!r:.60}"
                )
            if len(self._parts) >= LOGS_MAX:
                raise LimitExceeded(f"{LOGS_MAX} logs of this agent are open already")
            progress = self._progress
            storage = AgentLogStorage(progress, self._resolver, self._reads, self._turns)
            keys = Keys(name, progress.keys.prefix)
            parts = LogParts(storage, name)
            parts.keys = keys
            parts.strong = cast(Any, StrongRecords(progress, storage, keys))
            parts.copies = EventIdIndex(storage, keys, parts.strong)
            parts.own = cast(Any, ActivationStrand(progress, storage, keys, parts.copies))
            found = self._parts[name] = (parts, storage)
        parts, storage = found
        storage.read_level = read_level({}, consistency or "strong", name, crdt=False)
        return _AgentLog(
            storage, name, parts=parts, consistency=consistency, snapshot_every=snapshot_every
        )
