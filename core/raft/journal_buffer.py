"""The journal's queue of changes that have not been written yet.

Changes are written in order, in one transaction. Only the deletions of a compaction may be written
earlier, on their own: they concern older entries, and a full store accepts nothing else.
"""

from dataclasses import dataclass, field

from quorate.core.errors import StorageFull
from quorate.core.storage.engine import Writer

Op = tuple[str, str, bytes, bytes | None]
"""(kind, table, key, value). `put` writes, `cut` deletes from the key on, and `drop` deletes from
the key up to the value.
"""

_AHEAD = 2
"""LMDB reuses freed pages only from the second transaction after the one that freed them. The
deletions are therefore written twice, which costs nothing, before the changes.
"""


@dataclass(slots=True)
class PendingFlush:
    """One flush in progress. `seq` and `last` will be durable when it completes."""

    seq: int
    last: int
    drops: list[Op]
    changes: list[Op]
    makes_room: bool = False
    """Whether the flush only deletes entries, to make room for the changes."""

    def write(self, writer: Writer) -> None:
        for kind, table, key, value in (*self.drops, *self.changes):
            if kind == "put":
                assert value is not None
                writer.put(table, key, value)
            elif kind == "cut":
                writer.delete_range(table, key, None)
            else:
                writer.delete_range(table, key, value)


@dataclass(slots=True)
class JournalBuffer:
    """Changes and drops that are not on the disk; `seq` counts them."""

    seq: int = 0
    changes: list[Op] = field(default_factory=list[Op])
    drops: list[Op] = field(default_factory=list[Op])
    _ahead: int = 0
    """The number of upcoming flushes that write only deletions."""

    def __len__(self) -> int:
        return len(self.changes) + len(self.drops)

    def change(self, table: str, key: bytes, value: bytes | None, kind: str = "put") -> None:
        self.changes.append((kind, table, key, value))
        self.seq += 1

    def drop(self, base: Op, *superfluous: Op) -> None:
        """Stage a new base, and the deletion of what precedes it."""
        self.drops += (base, *superfluous)
        self.seq += 1

    def bytes_for(self, table: str) -> int:
        """Return the size of the staged values for a table."""
        return sum(len(value or b"") for _, name, _, value in self.changes if name == table)

    def take(self, last: int, durable: tuple[int, int]) -> PendingFlush:
        """Start a flush. `last` is the newest entry, and `durable` the disk's (seq, last)."""
        drops, self.drops = self.drops, []
        if self._ahead:
            return PendingFlush(*durable, drops, [], makes_room=True)
        changes, self.changes = self.changes, []
        return PendingFlush(self.seq, last, drops, changes)

    def ended(self, flight: PendingFlush, error: Exception | None) -> bool:
        """End a flush, and return whether another must follow before its outcome is reported."""
        if error is None:
            if flight.makes_room:
                self._ahead -= 1
                if self._ahead:
                    self.drops = flight.drops + self.drops
            return flight.makes_room
        self.drops = flight.drops + self.drops
        self.changes = flight.changes + self.changes
        more = isinstance(error, StorageFull) and not flight.makes_room and bool(self.drops)
        self._ahead = _AHEAD if more else 0
        return more
