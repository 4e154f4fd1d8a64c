"""An in-memory cache of the log's tail. Entries that are not yet durable are never evicted."""

from collections.abc import Iterator

Entry = tuple[bytes, int, int]
"""(command, index, term), the order PySyncObj uses."""


class EntryCache:
    """The entries from `first` to the end of the log, limited to `bytes_max` if durable."""

    def __init__(self, bytes_max: int) -> None:
        self.first = 0
        self.size_bytes = 0
        self._bytes_max = bytes_max
        self._entries: dict[int, Entry] = {}

    def add(self, entry: Entry) -> None:
        self._entries[entry[1]] = entry
        self.size_bytes += len(entry[0])

    def run(self, first: int, last: int) -> Iterator[Entry]:
        """Return the entries from `first` to `last`."""
        return map(self._entries.__getitem__, range(first, last + 1))

    def cut(self, first: int, last: int) -> None:
        """Remove the truncated entries `first` to `last`."""
        self._forget(first, last)
        self.first = min(self.first, first)

    def drop(self, index: int) -> None:
        """Remove the compacted entries up to `index`."""
        self._forget(self.first, index)
        self.first = max(self.first, index + 1)

    def restart(self, first: int) -> None:
        """Empty the cache. The next entry will be `first`."""
        self._entries.clear()
        self.size_bytes = 0
        self.first = first

    def evict(self, durable_last: int) -> None:
        """Evict the oldest durable entries until the cache is within its limit."""
        while self.size_bytes > self._bytes_max and self.first <= durable_last:
            self._forget(self.first, self.first)
            self.first += 1

    def _forget(self, first: int, last: int) -> None:
        for index in range(first, last + 1):
            if (entry := self._entries.pop(index, None)) is not None:
                self.size_bytes -= len(entry[0])
