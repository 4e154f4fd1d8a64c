"""A simple in-memory store with the same behaviour as the real one, for tests and the simulator."""

from bisect import bisect_left
from itertools import accumulate

from quorate.core.machine.store import TABLES


class DictStore:
    """Tables of bytes in dicts. Callers may read and copy `tables`, but must not modify it."""

    def __init__(self, tables: dict[str, dict[bytes, bytes]] | None = None) -> None:
        self.tables: dict[str, dict[bytes, bytes]] = {name: {} for name in TABLES}
        if tables is not None:
            self.tables.update({name: dict(table) for name, table in tables.items()})
        self._sorted: dict[str, list[bytes] | None] = dict.fromkeys(self.tables)

    def get(self, table: str, key: bytes) -> bytes | None:
        return self.tables[table].get(key)

    def put(self, table: str, key: bytes, value: bytes) -> None:
        rows = self.tables[table]
        if key not in rows:
            self._sorted[table] = None
        rows[key] = value

    def get_many(self, table: str, keys: list[bytes]) -> list[bytes | None]:
        return [self.get(table, key) for key in keys]

    def put_many(self, table: str, records: dict[bytes, bytes]) -> None:
        for key, value in records.items():
            self.put(table, key, value)

    def delete(self, table: str, key: bytes) -> None:
        if self.tables[table].pop(key, None) is not None:
            self._sorted[table] = None

    def scan(
        self,
        table: str,
        start: bytes = b"",
        stop: bytes | None = None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        bytes_max: int | None = None,
    ) -> list[tuple[bytes, bytes]]:
        rows = self.tables[table]
        keys = self._sorted[table]
        if keys is None:
            keys = self._sorted[table] = sorted(rows)
        low = bisect_left(keys, start)
        high = len(keys) if stop is None else bisect_left(keys, stop)
        in_range = keys[low:high]
        if reverse:
            in_range.reverse()
        if bytes_max is not None:
            sizes = accumulate(len(key) + len(rows[key]) for key in in_range[:limit])
            in_range = in_range[: bisect_left(list(sizes), bytes_max) + 1]
        return [(key, rows[key]) for key in in_range[:limit]]

    def copy(self) -> DictStore:
        """Return an independent copy of the current state."""
        return DictStore(self.tables)

    def statistics(self) -> dict[str, object]:
        return {f"{name}_records": len(rows) for name, rows in self.tables.items()}
