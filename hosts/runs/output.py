"""Stores the items that a run's steps emit (`quorate.emit`) in the Raft group.

Invariants: readers see only committed items, so a cursor is valid on every host, even after the
writer dies. A retried step does not repeat items: as long as it emits the same items, they stay.
Once it emits a different one, all its earlier items are retracted first. A step's items are
committed before its result. Merging rows changes neither the items nor their numbers.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextvars import Context
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.machine import commands
from quorate.core.system.tasks import retrieve_error, shield, start_task
from quorate.core.values import codec
from quorate.hosts.agents.model.transactions import same_revision
from quorate.hosts.runs.rows import (
    OWN,
    PIECES,
    WRITES_AT_ONCE,
    Piece,
    compressed,
    events_key,
    pieces_key,
    read_events,
    read_pieces,
    stamped,
)
from quorate.hosts.user_code.value_validation import VALUE_BYTES_MAX, encoded

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine
    from quorate.core.machine.records import KvRecord
    from quorate.hosts.runs.journal import Journal

GATHER_S: Final = 0.04
"""After a write, items are batched for this long."""
ROW_BYTES: Final = 32 * 1024
"""With this many bytes pending, a step waits until they are committed."""
MERGED_BYTES_MAX: Final = 64 * 1024
"""The size of the items in a merged row, before compression."""
SAVED_BYTES_MIN: Final = 256
"""A merge that saves less is not worth a write."""
PIECE_OVERHEAD_BYTES: Final = 8
RUN_BYTES_MAX: Final = 16 * 1024 * 1024


def _size_bytes(piece: Piece) -> int:
    return PIECE_OVERHEAD_BYTES + (0 if isinstance(piece, int) else len(piece))


def _running(
    task: asyncio.Task[None] | None, work: Callable[[], Coroutine[Any, Any, None]]
) -> asyncio.Task[None]:
    """Return `task` if it still runs, and otherwise a new task for `work`."""
    if task is None or task.done():
        task = start_task(asyncio.get_running_loop(), work())
        task.add_done_callback(retrieve_error)
    return task


def speaker_prefix(generation: int) -> str:
    """Return what precedes the names of this generation's steps, which repeat in each."""
    return f"{OWN}{generation}/" if generation else ""


class RunOutput:
    """The emitted items of one run on this host."""

    _separator = "*"
    _is_limited = True
    _key = staticmethod(pieces_key)
    _read = staticmethod(read_pieces)

    def __init__(self, machine: Machine, journal: Journal) -> None:
        self._machine = machine
        self._journal = journal
        self._last_final = self._new_rows = 0
        """The last item whose row is final, and the rows that were written since the last merge."""
        self.prefix = speaker_prefix(journal.run.generation)
        self._standing: list[tuple[str, bytes]] = []
        """(step, item) for every item that has not been retracted."""
        self._speakers: set[str] = set()
        self._is_stopped = False
        self._kept = self._size_bytes = self._waiting_bytes = 0
        self._waiting: deque[tuple[str, Piece]] = deque()
        self._writer: asyncio.Task[None] | None = None
        self._write: asyncio.Task[None] | None = None
        for last, step, pieces in map(self._read, self._records()):
            self._kept = last
            for piece in pieces:
                self._note(step, piece)

    def _records(self) -> Iterator[KvRecord]:
        """Yield the rows that are not final."""
        id_ = self._journal.id
        start = self._key(id_, self._last_final + 1)
        return self._machine.kv_rows(id_ + self._separator, PIECES, start=start)

    def _row(self, step: str, pieces: list[Piece] | bytes) -> bytes:
        return codec.dumps([step, pieces])

    def of(self, step: str) -> list[bytes]:
        """Return the step's items that have not been retracted."""
        if step not in self._speakers:
            return []
        return [piece for name, piece in self._standing if name == step]

    def items(self) -> list[Any]:
        """Return the decoded items of all steps that have not been retracted."""
        return [codec.decode_value(piece) for _, piece in self._standing]

    def _note(self, step: str, piece: Piece) -> None:
        self._size_bytes += _size_bytes(piece)
        self._speakers.add(step)
        if isinstance(piece, int):
            del self._standing[-piece:]
        else:
            self._standing.append((step, piece))

    def _queue(self, step: str, piece: Piece) -> None:
        self._note(step, piece)
        self._waiting.append((step, piece))
        self._waiting_bytes += _size_bytes(piece)
        self._writer = _running(self._writer, self._write_on)

    async def add(self, step: str, piece: bytes) -> None:
        """Queue an item. Raises `LimitExceeded`, `Fenced`."""
        if self._is_limited and self._size_bytes + _size_bytes(piece) > RUN_BYTES_MAX:
            raise LimitExceeded(
                f"run {self._journal.id!r} has reached the limit of {RUN_BYTES_MAX} emitted "
                "bytes: keep large output in a store, or use a streaming method"
            )
        self._queue(step, piece)
        if self._waiting_bytes >= ROW_BYTES:
            await self.wait_kept()

    def replace(self, step: str, pieces: list[bytes]) -> None:
        """Replace a step's items. Later items of other steps are retracted too, and emitted
        again.
        """
        first = next(at for at, (name, _) in enumerate(self._standing) if name == step)
        behind = self._standing[first:]
        self._queue(step, len(behind))
        for name, piece in behind:
            if name != step:
                self._queue(name, piece)
        for piece in pieces:
            self._queue(step, piece)

    async def wait_kept(self) -> None:
        """Wait until all items emitted so far are committed. Raises `Fenced`."""
        wanted = self._kept + len(self._waiting)
        while self._kept < wanted:
            self._write = _running(self._write, self._write_row)
            await shield(self._write)  # a row that was begun is never left in doubt

    async def _write_on(self) -> None:
        while self._waiting:
            await self.wait_kept()
            await asyncio.sleep(GATHER_S)

    async def _write_row(self) -> None:
        if self._new_rows >= WRITES_AT_ONCE - 1:
            await self._merge()
        step = self._waiting[0][0]
        size_bytes = 0
        row: list[Piece] = []
        for name, piece in self._waiting:
            if name != step or size_bytes >= ROW_BYTES:
                break
            row.append(piece)
            size_bytes += _size_bytes(piece)
        key = self._key(self._journal.id, self._kept + len(row))
        await self._journal.keep(PIECES, key, self._row(step, row))
        self._new_rows += 1
        self._kept += len(row)
        self._waiting_bytes -= size_bytes
        for _ in row:
            self._waiting.popleft()

    async def close(self) -> None:
        """Commit all items, and merge their rows. Raises `Fenced`."""
        await self.wait_kept()
        if self._kept:
            await self._merge()

    async def _merge(self) -> None:
        """Merge the consecutive rows of each step, because a row is much larger than a token."""
        self._new_rows = size_bytes = 0
        step = ""
        records: list[KvRecord] = []
        pieces: list[Piece] = []
        for record in list(self._records()):
            last, speaker, more = self._read(record)
            if last > self._kept:  # the run's next host may still repeat that write
                break
            more_bytes = sum(map(_size_bytes, more))
            is_full = len(records) >= WRITES_AT_ONCE or size_bytes + more_bytes > MERGED_BYTES_MAX
            if speaker != step or is_full:
                await self._rewrite(records, step, pieces)
                self._last_final = last - len(more)
                step = speaker
                records = []
                pieces = []
                size_bytes = 0
            records.append(record)
            pieces += more
            size_bytes += more_bytes
        await self._rewrite(records, step, pieces)

    async def _rewrite(self, records: list[KvRecord], step: str, pieces: list[Piece]) -> None:
        """Try once to replace rows by one. A fenced commit would leave a tombstone for each."""
        if not 0 < sum(map(_size_bytes, pieces)) <= MERGED_BYTES_MAX:
            return
        data = stamped(self._row(step, compressed(pieces)))
        saved_bytes = sum(len(row.key) + len(row.value) for row in records) - len(data)
        if saved_bytes >= SAVED_BYTES_MIN:
            # A merge by another host that reaches beyond these rows changes the first or the last.
            same = [same_revision(records[0], PIECES), same_revision(records[-1], PIECES)]
            writes = [commands.delete(row.key, PIECES) for row in records[:-1]]
            writes.append(commands.put(records[-1].key, data, ns=PIECES))
            await self._journal.transact(same, writes, len(data))

    def stop(self) -> None:
        """Stop writing items."""
        self._is_stopped = True
        for task in (self._writer, self._write):
            if task is not None:
                task.cancel()


class EventChannel(RunOutput):
    """A second stream of a run, with a cursor of its own, which holds the events of a chat.

    It has no size limit, because it only describes what the run has recorded. `context` is that of
    the run outside its body.
    """

    _separator = "*!"
    _is_limited = False
    _key = staticmethod(events_key)
    _read = staticmethod(read_events)

    def __init__(self, machine: Machine, journal: Journal, context: Context) -> None:
        super().__init__(machine, journal)
        self._context = context

    def _row(self, step: str, pieces: list[Piece] | bytes) -> bytes:
        return codec.dumps([step, [], pieces])

    def add_once(self, name: str, piece: bytes) -> None:
        """From the body: queue an item, unless an execution has added one under this name."""
        if name not in self._speakers and not self._is_stopped:
            self._context.copy().run(self._queue, name, piece)


class StepOutput:
    """The items that one attempt of one step emits."""

    __slots__ = ("_before", "_pieces", "_same", "_step", "count", "over", "spoke")

    def __init__(self, pieces: RunOutput, step: str) -> None:
        self._pieces = pieces
        self._step = pieces.prefix + step
        self._before = pieces.of(self._step)
        self._same = 0
        """The number of items from earlier attempts that this attempt has repeated."""
        self.count = 0
        """The number of the step's items up to the point that this attempt has reached."""
        self.spoke = bool(self._before)
        self.over = False

    async def emit(self, value: object) -> None:
        """See `quorate.emit`."""
        if self.over:
            raise UsageError(f"step {self._step!r} has ended, and can emit nothing more")
        piece = encoded(value, f"an item emitted by step {self._step!r}", VALUE_BYTES_MAX)
        self.spoke = True
        if self._same < len(self._before) and self._before[self._same] == piece:
            self.count = self._same = self._same + 1
            return
        self._drop_unrepeated()
        self.count += 1
        await self._pieces.add(self._step, piece)

    def skip_to(self, count: int) -> None:
        """Keep this many items of earlier attempts, because this attempt continues after them."""
        self._same = max(self._same, min(count, len(self._before)))
        self.count = max(self.count, self._same)

    def wait_kept(self) -> Awaitable[None]:
        """See `RunOutput.wait_kept`."""
        return self._pieces.wait_kept()

    def _drop_unrepeated(self) -> None:
        if self._same < len(self._before):
            del self._before[self._same :]
            self._pieces.replace(self._step, self._before)

    async def finish(self) -> None:
        """After a successful attempt, retract the step's other items and commit the rest."""
        if self.spoke:
            self._drop_unrepeated()
            await self._pieces.wait_kept()
