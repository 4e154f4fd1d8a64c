"""The journal: one member's log entries, term, vote, commit index and configurations.

Changes are staged in memory, where reads see them immediately. Each flush writes them in order, in
one transaction. A change must not be acknowledged until `durable_seq` (for hard state) or
`durable_last` (for entries) covers it.

The class implements PySyncObj's `Journal`, with positions relative to the oldest entry, and also
offers access by index. The oldest entry is the base, where the log was compacted or a snapshot was
installed. It keeps only its index and term.

`folder_id` identifies the data folder. `doubt` says why the folder may have lost something that it
acknowledged, and is "" once it has caught up. `mark` identifies the files themselves: a different
stored mark means that the folder is a copy of unknown age.

Tables:

- `log`: index (8 bytes, big endian) -> term, previous term, durable commit index, command.
- `meta`: hard -> [term, vote, commit]; base -> [index, term, generation]; doubt; mark; new;
  ticket; found.
- `terms`: first index -> term.
- `config`: index -> members.
"""

from bisect import bisect_right
from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.core.errors import CorruptStorage, InvariantBroken
from quorate.core.raft.entries import NO_OP_COMMAND, REGULAR, configuration_of
from quorate.core.raft.entry_cache import Entry, EntryCache
from quorate.core.raft.journal_buffer import JournalBuffer, Op, PendingFlush
from quorate.core.raft.journal_records import BASE_INDEX, HEAD, KEY, REPLACE, recover
from quorate.core.raft.journal_records import TABLES as TABLES
from quorate.core.raft.members import Configuration
from quorate.core.raft.pysyncobj_pin import Journal as PySyncObjJournal
from quorate.core.storage.engine import LogEngine
from quorate.core.values import codec

_FIRST_ROWS, _ROWS_MAX = 4, 64


class Journal(PySyncObjJournal):
    """The durable Raft state of one member.

    It is used from one thread. The storage engine commits on another, and calls back on this one.
    """

    def __init__(
        self,
        engine: LogEngine,
        *,
        folder_id: str = "",
        mark: str = "",
        cache_bytes_max: int = 32 * 1024 * 1024,
    ) -> None:
        self.folder_id = folder_id
        self.doubt = ""
        self.is_new = self.is_found = False
        self.ticket = ""
        self.on_add: Callable[[bytes], None] | None = None
        """Called with each entry's command before the entry is staged."""
        self._engine = engine
        self._cache = EntryCache(cache_bytes_max)
        self._buffer = JournalBuffer()
        self._flight: PendingFlush | None = None
        self.flushing = False
        self.poll = engine.poll
        """Lets the storage thread start, and collects its result. Call it in turns of a flush."""
        self._term_starts: list[int] = []
        self._terms: list[int] = []
        self._configurations: dict[int, Configuration] = {}
        self._term, self._vote, self._commit = 0, None, 0
        self.base_index, self.base_term, self.generation = BASE_INDEX, 0, ""
        self.last_index = BASE_INDEX
        self.bytes_since_base = 0
        self.durable_seq = 0
        self.durable_last = BASE_INDEX
        self.term_seq = 0
        self._install_seq = 0
        self._recover(mark)

    # --- reads ------------------------------------------------------------------------------------

    @property
    def last_term(self) -> int:
        return self._terms[-1] if self.last_index > self.base_index else self.base_term

    def term_at(self, index: int) -> int | None:
        """The term of the entry at `index`, or None when the log does not hold it."""
        if index == self.base_index:
            return self.base_term
        if not self.base_index < index <= self.last_index:
            return None
        return self._terms[bisect_right(self._term_starts, index) - 1]

    def first_of_term(self, index: int) -> int:
        """The first index of the run of equal terms that `index` belongs to."""
        if index <= self.base_index:
            return self.base_index
        return self._term_starts[bisect_right(self._term_starts, index) - 1]

    def entries(self, first: int, last: int, bytes_max: int | None = None) -> list[Entry]:
        """Return the entries `first` to `last`, stopping at `bytes_max` bytes. One always fits."""
        if first <= self.base_index or last > self.last_index:
            raise InvariantBroken(
                f"entries {first}..{last} are outside {self.base_index + 1}..{self.last_index}"
            )
        entries: list[Entry] = []
        size, rows_max = 0, _FIRST_ROWS
        while first <= last:
            part = (
                self._cache.run(first, last)
                if first >= self._cache.first
                else self._from_disk(first, min(last, first + rows_max - 1))
            )
            for entry in part:
                if entries and bytes_max is not None and size + len(entry[0]) > bytes_max:
                    return entries
                entries.append(entry)
                size += len(entry[0])
            first = entries[-1][1] + 1
            if bytes_max is not None:
                rows_max = max(1, min(_ROWS_MAX, (bytes_max - size) * len(entries) // (size + 1)))
        return entries

    def _from_disk(self, first: int, last: int) -> list[Entry]:
        end = min(last, self._cache.first - 1)
        rows = self._engine.scan("log", KEY.pack(first), KEY.pack(end + 1))
        if len(rows) != end - first + 1 or rows[0][0] != KEY.pack(first):
            raise CorruptStorage(
                f"the journal is missing entries between {first} and {end}; {REPLACE}"
            )
        return [(value[24:], KEY.unpack(key)[0], HEAD.unpack_from(value)[0]) for key, value in rows]

    def configuration_at(self, index: int) -> tuple[int, Configuration]:
        """The newest configuration at or below `index`, with the index it came from."""
        best = max((at for at in self._configurations if at <= index), default=None)
        return (0, Configuration()) if best is None else (best, self._configurations[best])

    def records_removal(self, host_id: str, index: int) -> bool:
        """Whether the newest configuration, at or below `index`, has dropped this data folder.

        A joining host replays configurations that lack it, or that name its ID with another folder.
        """
        newest_index, newest = self.configuration_at(self.last_index)
        members = (configuration.get(host_id) for configuration in self._configurations.values())
        was_member = any(member.folder == self.folder_id for member in filter(None, members))
        return was_member and host_id not in newest and newest_index <= index

    @property
    def group(self) -> str:
        """The ID of this log's group, or "" until an ID is committed.

        Two leaders may each have proposed an ID for a format 1 group, and only one of them commits.
        """
        return self.configuration_at(self.getRaftCommitIndex())[1].group

    # --- PySyncObj's journal ---------------------------------------------------------------------

    def add(self, command: bytes, idx: int, term: int) -> Configuration | None:  # pyright: ignore[reportIncompatibleMethodOverride]
        """Append one entry, and return the configuration that it carries. `idx` must be next."""
        if idx != self.last_index + 1:
            raise InvariantBroken(f"entry {idx} does not follow {self.last_index}")
        previous = self.last_term
        if term < previous:
            raise InvariantBroken(f"entry {idx} of term {term} follows one of term {previous}")
        if self.on_add is not None:
            self.on_add(command)
        head = HEAD.pack(term, previous, self._stored_commit())
        self._buffer.change("log", KEY.pack(idx), head + command)
        if term != previous or not self._terms:
            self._buffer.change("terms", KEY.pack(idx), KEY.pack(term))
            self._term_starts.append(idx)
            self._terms.append(term)
        configuration = None if command[0] == REGULAR else configuration_of(command)
        if configuration is not None:
            self._buffer.change("config", KEY.pack(idx), codec.dumps(configuration.to_wire()))
            self._configurations[idx] = configuration
        self._cache.add((command, idx, term))
        self.bytes_since_base += len(head) + len(command)
        self.last_index = idx
        return configuration

    def clear(self) -> None:
        raise InvariantBroken(
            "the log is replaced only by reset_to(), with the snapshot that covers it"
        )

    def __len__(self) -> int:
        return self.last_index - self.base_index + 1

    def __getitem__(self, item: int | slice) -> Any:
        if isinstance(item, slice):
            return [self[position] for position in range(*item.indices(len(self)))]
        position = item + len(self) if item < 0 else item
        if not 0 <= position < len(self):
            raise IndexError(item)
        index = self.base_index + position
        if position == 0:
            return (NO_OP_COMMAND, index, self.base_term)
        return self.entries(index, index)[0]

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Record the commit index. The stored value never passes the durable entries (S7)."""
        self._commit = max(self._commit, raftCommitIndex)

    def getRaftCommitIndex(self) -> int:
        return min(self._commit, self.last_index)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        if term < self._term:
            raise InvariantBroken(f"term {term} is older than {self._term}")
        if (term, votedForNodeId) == (self._term, self._vote):
            return
        self._term, self._vote = term, votedForNodeId
        self._stage_hard()
        self.term_seq = self.staged_seq

    def getCurrentTerm(self) -> int:
        return self._term

    def getVotedForNodeId(self) -> str | None:
        return self._vote

    # --- changes by index ------------------------------------------------------------------------

    def truncate_from(self, index: int) -> None:
        """Remove the conflicting entries from `index` on. They must not be committed."""
        if index <= self.getRaftCommitIndex():
            raise InvariantBroken(
                f"entry {index} is committed (commit index {self._commit}) and cannot be truncated"
            )
        if index > self.last_index:
            return
        self._cache.cut(index, self.last_index)
        for table in ("log", "terms", "config"):
            self._buffer.change(table, KEY.pack(index), None, kind="cut")
        keep = bisect_right(self._term_starts, index - 1)
        del self._term_starts[keep:], self._terms[keep:]
        self._configurations = {at: c for at, c in self._configurations.items() if at < index}
        self.last_index = index - 1
        self.durable_last = min(self.durable_last, self.last_index)
        if self._flight is not None:
            self._flight.last = min(self._flight.last, self.last_index)

    def compact_to(self, index: int) -> None:
        """Drop the entries up to `index`, which becomes the base. The durable state must cover
        them.

        This does nothing while a snapshot install is being written, because that sets its own base.
        """
        if index <= self.base_index or self._install_seq > self.durable_seq:
            return
        if index > min(self.getRaftCommitIndex(), self.durable_last):
            raise InvariantBroken(
                f"compaction to {index} would drop entries that are not committed on disk"
            )
        term = self.term_at(index)
        assert term is not None
        self._cache.drop(index)
        at, configuration = self.configuration_at(index)
        remaining = (self.last_index - index) / max(1, self.last_index - self.base_index)
        self.bytes_since_base = int(self.bytes_since_base * remaining)
        drops: list[Op] = [("drop", "log", b"", KEY.pack(index + 1))]
        keep = bisect_right(self._term_starts, index + 1) - 1
        if keep > 0:
            drops.append(("drop", "terms", b"", KEY.pack(self._term_starts[keep])))
            del self._term_starts[:keep], self._terms[:keep]
        if at:
            drops.append(("drop", "config", b"", KEY.pack(at)))
            self._configurations = {i: c for i, c in self._configurations.items() if i >= at}
            self._configurations[at] = configuration
        base = self._become_base(index, term, self.generation)
        self._buffer.drop(("put", "meta", b"base", base), *drops)

    def reset_to(
        self, index: int, term: int, configuration: Configuration, generation: str
    ) -> None:
        """Replace the log with the snapshot at (`index`, `term`), whose state is in `generation`.

        This one transaction is the commit point of the install. A log that already contains the
        snapshot's last entry is kept.
        """
        if self.term_at(index) == term and index >= self.base_index:
            self._commit = max(self._commit, index)
            self._install_at(self.base_index, self.base_term, generation)
            return
        self._cache.restart(index + 1)
        self._term_starts, self._terms = [], []
        for table in ("log", "terms", "config"):
            self._buffer.change(table, b"", None, kind="cut")
        self._configurations = {index: configuration}
        self._buffer.change("config", KEY.pack(index), codec.dumps(configuration.to_wire()))
        self.last_index = index
        self.bytes_since_base = 0
        self.durable_last = 0
        if self._flight is not None:
            self._flight.last = 0
        self._commit = max(self._commit, index)
        self._install_at(index, term, generation)

    def set_doubt(self, why: str) -> None:
        """Record why this folder may have lost data, or with "" that it has caught up."""
        if why != self.doubt:
            self.doubt = why
            self._buffer.change("meta", b"doubt", codec.dumps(why))
            self.term_seq = self.staged_seq

    def set_new(self, is_new: bool) -> None:
        """Record whether this folder began empty and has yet to catch up with its group."""
        if is_new != self.is_new:
            self.is_new = is_new
            self._buffer.change("meta", b"new", codec.dumps(is_new))

    def set_found(self) -> None:
        """Record that an operator has started this folder with `found=True`."""
        self.is_found = True
        self._buffer.change("meta", b"found", codec.dumps(True))

    def set_ticket(self, ticket: str) -> None:
        """Record the ticket with which this host may rejoin after leaving, or "" for none."""
        if ticket != self.ticket:
            self.ticket = ticket
            self._buffer.change("meta", b"ticket", codec.dumps(ticket))

    def touch(self) -> None:
        """Stage a write without entries, to store the commit index or to measure the disk."""
        self._stage_hard()

    def bootstrap(self, configuration: Configuration) -> None:
        """Write the first configuration of a new group at the base of a log that has none."""
        if self._configurations or self.base_index != BASE_INDEX:
            raise InvariantBroken("a log that has a configuration cannot be bootstrapped again")
        self.set_new(False)  # a new group has no state to catch up with
        self._configurations[BASE_INDEX] = configuration
        self._buffer.change("config", KEY.pack(BASE_INDEX), codec.dumps(configuration.to_wire()))

    # --- persisting ------------------------------------------------------------------------------

    @property
    def dirty(self) -> bool:
        return bool(self._buffer.changes or self._buffer.drops)

    @property
    def staged_seq(self) -> int:
        """The number of the newest change; it is on the disk once `durable_seq` has reached it."""
        return self._buffer.seq

    def flush(self, done: Callable[[Exception | None], None]) -> bool:
        """Start writing all staged changes in one transaction. Return False if storage is busy.

        `done(None)` is called on this thread once they are durable. After `StorageFull` the changes
        remain staged for another flush. Any other error is fatal to the host.
        """
        if self._flight is not None:
            return False
        writer = self._engine.writer()
        if writer is None:
            return False
        self._flight = self._buffer.take(self.last_index, (self.durable_seq, self.durable_last))
        self.flushing = True
        self._flight.write(writer)
        self._engine.commit(partial(self._flushed, done))
        return True

    def _flushed(self, done: Callable[[Exception | None], None], error: Exception | None) -> None:
        flight, self._flight, self.flushing = self._flight, None, False
        assert flight is not None
        if self._buffer.ended(flight, error) and self.flush(done):
            return
        if error is None:
            self.durable_seq = flight.seq
            self.durable_last = max(self.durable_last, flight.last)
            self._cache.evict(self.durable_last)
            if flight.drops:
                self._measure()
        done(error)

    def _stage_hard(self) -> None:
        hard = codec.dumps([self._term, self._vote, self._stored_commit()])
        self._buffer.change("meta", b"hard", hard)

    def _stored_commit(self) -> int:
        return min(self._commit, self.durable_last)

    def _become_base(self, index: int, term: int, generation: str) -> bytes:
        """Set the log's base, and return its encoded record."""
        self.base_index, self.base_term, self.generation = index, term, generation
        return codec.dumps([index, term, generation])

    def _install_at(self, index: int, term: int, generation: str) -> None:
        self._buffer.change("meta", b"base", self._become_base(index, term, generation))
        self._stage_hard()
        self._install_seq = self.staged_seq

    def _measure(self) -> None:
        """Recompute the size of the log, including staged entries."""
        self.bytes_since_base = self._engine.size_bytes("log") + self._buffer.bytes_for("log")

    def _recover(self, mark: str) -> None:
        recovered = recover(self._engine)
        self.base_index, self.base_term, self.generation = recovered.base
        self._term, self._vote, self.doubt = recovered.term, recovered.vote, recovered.doubt
        self._term_starts, self._terms = recovered.term_starts, recovered.terms
        self._configurations = recovered.configurations
        self.is_new, self.is_found = recovered.is_new, recovered.is_found
        self.ticket = recovered.ticket
        self.last_index = self.durable_last = recovered.last_index
        self._commit = max(min(recovered.commit, recovered.chained_to), self.base_index)
        self._cache.restart(self.last_index + 1)
        if recovered.chained_to < recovered.last_index:
            self.truncate_from(recovered.chained_to + 1)
        self._term = max(self._term, self.last_term)
        if mark and mark != recovered.mark:
            self._buffer.change("meta", b"mark", codec.dumps(mark))
            if recovered.mark:
                self.set_doubt("this data folder is a copy, and may be older than what it replaced")
        self._measure()

    def statistics(self) -> dict[str, Any]:
        return {
            "base_index": self.base_index,
            "last_index": self.last_index,
            "durable_index": self.durable_last,
            "cache_bytes": self._cache.size_bytes,
            "log_bytes": self.bytes_since_base,
            "staged_ops": len(self._buffer),
        }
