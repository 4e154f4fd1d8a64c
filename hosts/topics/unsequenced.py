"""Holds messages that were published without the Raft group, until the group assigns their
position.

Such a message, or a pack of them, is a key in a store that every host replicates. It is numbered
without gaps in a *strand*, the sequence of one host process. Watches see it immediately. Its host
then writes it to the group, once and in strand order. Any other host does so if that takes too
long. Only then is the key deleted.
"""

from bisect import bisect_right
from collections.abc import Iterator, Mapping
from operator import attrgetter
from typing import Final

from quorate.consistency.replica.local_writes import Update
from quorate.consistency.replica.states import RegisterState
from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import Overloaded
from quorate.core.group.signals import Signal
from quorate.hosts.topics import rows
from quorate.hosts.topics.background import ROUND_STEPS, BackgroundWork, Step, Work
from quorate.hosts.topics.message_index import Logs
from quorate.hosts.topics.rows import Row, Stored

STORE: Final = "quorate.topics"
WAITING_MESSAGES_MAX: Final = 100_000
WAITING_BYTES_MAX: Final = 64 << 20
GATHER_S: Final = 0.005
STRANDED_S: Final = 2.0
_LAST: Final = attrgetter("last_number")


class Strand:
    """The messages of one strand that are in this host's replica."""

    def __init__(self, placed: int) -> None:
        self.placed = placed
        self.waiting: list[Stored] = []
        """The messages that follow `placed` without a gap."""
        self.stored: dict[int, Stored] = {}
        """By the number of the first message."""
        self.messages = self.size_bytes = 0
        self.placed_before = -1
        """The value of `placed` at the last check."""

    @property
    def end(self) -> int:
        """The number up to which all messages wait or have their position."""
        return self.waiting[-1].last_number if self.waiting else self.placed


class UnsequencedMessages:
    """One host's unpositioned messages. `declared()` waits until the group has its handlers."""

    def __init__(self, background: BackgroundWork, logs: Logs, declared: Work) -> None:
        self._background = background
        self._logs = logs
        self._declared = declared
        self._request_handler = background.context.request_handler
        self._number = 0
        self._changed: dict[str, None] = {}
        self.notification = Signal(background.group.own_loop.create_future)
        """Signalled when messages have got their positions."""
        self._own_key = ""
        """The key that `put` is writing, which need not be read back."""
        self.strands: dict[str, Strand] = {}
        self._topics: dict[str, dict[str, list[Stored]]] = {}
        """The waiting messages, by topic and strand."""

    def placed(self, strand: str) -> int:
        return rows.get(self._background.group.machine, rows.key_of(rows.STRAND, strand), 0)

    def put(self, row: Stored, deps: dict[int, int] | None, floor: int) -> Update:
        """Number and store messages, without yielding in between. Raises `Overloaded`."""
        name = self._background.run
        number = self._number + 1
        count = len(row.subjects)
        own = self.strands.get(name)
        if own and (
            own.messages + count > WAITING_MESSAGES_MAX or own.size_bytes > WAITING_BYTES_MAX
        ):
            raise Overloaded(
                f"topic {row.topic!r}: {own.messages} messages of this host ({own.size_bytes} "
                "bytes) are already waiting for a majority; nothing was published",
                retry_after=FULL_RETRY_AFTER_S,
            )
        row = row._replace(strand=name, number=number)
        replica = self._request_handler().plane.replica
        data = row.encode()
        replica.writer.space.charge(len(data))
        if count > 1:  # the receipt of each message has its own sequence number
            replica.admit(1, len(data))
            replica.writer.head += count - 1
        self._own_key = f"{name}.{number}"
        try:
            update = replica.put(STORE, self._own_key, data, deps=deps, floor=floor)
        finally:
            self._own_key = ""
        self._number += count
        self._note(name, number, row)
        self._follow(name)
        return update

    def is_placed(self, row: Row) -> bool:
        """Return whether no message with this topic and ID waits here for its position."""
        return not self._changed and not any(
            isinstance(one, Row)
            and (one.topic, one.id) == (row.topic, row.id)
            and number > self.placed(name)
            for name, strand in self.strands.items()
            for number, one in strand.stored.items()
        )

    async def wait_placed(self, topic: str) -> None:
        """Wait until the messages of a topic that wait here now have their positions."""
        for name, number in self.ends(topic).items():
            self._background.soon(self._place, name)
            while self.placed(name) < number:
                self._background.check()
                await self.notification.wait()

    # --- for watches ------------------------------------------------------------------------------

    def ends(self, topic: str) -> dict[str, int]:
        """strand -> the last number that waits here."""
        return {name: found[-1].last_number for name, found in self._topics.get(topic, {}).items()}

    def after(self, topic: str, seen: Mapping[str, int]) -> Iterator[Row]:
        for name, found in self._topics.get(topic, {}).items():
            last = seen.get(name, 0)
            for at in range(bisect_right(found, last, key=_LAST), len(found)):
                one = found[at]
                yield from map(one.row, range(max(0, last + 1 - one.number), len(one.subjects)))

    # --- events -----------------------------------------------------------------------------------

    def on_stores_opened(self) -> None:
        plane = self._request_handler().plane
        plane.listen(STORE, "", self._on_changed)
        if STORE in plane.replica.key_states.stores:
            for key in plane.replica.keys(STORE):
                self._on_changed(STORE, key)

    def _on_changed(self, store: str, key: str) -> None:
        if key == self._own_key:
            return
        if not self._changed:
            self._background.soon(self._read)
        self._changed[key] = None

    async def _read(self) -> None:
        changed = self._changed
        self._changed = {}
        replica = self._request_handler().plane.replica
        for key in changed:
            state = replica.read(STORE, key)
            entries = state.entries if isinstance(state, RegisterState) else []
            data = entries[-1].value if entries else None
            name, _, number = key.partition(".")
            self._note(name, int(number), None if data is None else rows.decode_stored(data))
        for name in list(self.strands):
            self._follow(name)

    def _note(self, name: str, number: int, row: Stored | None) -> None:
        strand = self.strands.get(name)
        if strand is None:
            strand = self.strands[name] = Strand(self.placed(name))
        if (before := strand.stored.pop(number, None)) is not None:
            strand.messages -= len(before.subjects)
            strand.size_bytes -= sum(map(len, before.values))
        if row is not None:
            strand.stored[number] = row
            strand.messages += len(row.subjects)
            strand.size_bytes += sum(map(len, row.values))

    def _follow(self, name: str) -> None:
        strand = self.strands[name]
        while row := strand.stored.get(strand.end + 1):
            strand.waiting.append(row)
            self._topics.setdefault(row.topic, {}).setdefault(name, []).append(row)
            if (log := self._logs.open.get(row.topic)) is not None:
                for subject in dict.fromkeys(row.subjects):
                    log.wake(subject)
        if not strand.stored and not strand.waiting:
            del self.strands[name]
        elif name == self._background.run:
            self._background.within(GATHER_S, self._place, name)
        else:
            self._background.within(STRANDED_S, self._maintain, name)

    def on_placed(self, name: str) -> None:
        """Handle further messages of a strand that have got their positions."""
        strand = self.strands.get(name)
        if strand is None:
            return
        placed = self.placed(name)
        count = bisect_right(strand.waiting, placed, key=_LAST)
        strand.placed = placed
        for topic in {row.topic for row in strand.waiting[:count]}:
            of_topic = self._topics[topic]
            found = of_topic[name]
            del found[: bisect_right(found, placed, key=_LAST)]
            if not found:
                del of_topic[name]
            if not of_topic:
                del self._topics[topic]
        del strand.waiting[:count]
        self.notification.notify()
        self._follow(name)

    # --- into the group ---------------------------------------------------------------------------

    async def _maintain(self, name: str) -> None:
        strand = self.strands.get(name)
        if strand is not None:
            if strand.placed == strand.placed_before:
                self._background.soon(self._place, name)
            strand.placed_before = strand.placed
            self._follow(name)

    def _steps(self, strand: Strand) -> Iterator[Step]:
        if strand.waiting:
            for row in strand.waiting:
                yield row.last_number, [row]
            return
        # A recovery or a restore can lose messages between the last position and those in the
        # store. They never arrive, so skip them. The first revision is that time in microseconds.
        first = min((number for number in strand.stored if number > strand.placed), default=None)
        group = self._background.group
        began_at_ms = group.machine.first_revision / 1000
        now_ms = group.clock.wall() * 1000
        if first is not None and strand.stored[first].at_ms < began_at_ms < now_ms:
            yield first - 1, []

    async def _place(self, name: str) -> None:
        await self._declared()
        strand = self.strands.get(name)
        if strand is None:
            return
        mark = strand.placed or None
        await self._background.advance(rows.key_of(rows.STRAND, name), mark, self._steps(strand))
        replica = self._request_handler().plane.replica
        over = [number for number in strand.stored if number <= strand.placed]
        for number in over[:ROUND_STEPS]:
            replica.put(STORE, f"{name}.{number}", None)
        if strand.waiting or len(over) > ROUND_STEPS:
            self._background.within(GATHER_S, self._place, name)
