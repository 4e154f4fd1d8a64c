"""In-memory layers of unflushed writes on top of a store.

A layer has a dict for each table, in which None marks a deleted key. The upper layer wins.
"""

from collections.abc import Iterable, Iterator
from itertools import islice

from quorate.core.storage.engine import Engine, Record
from quorate.core.storage.sorted_table import SortedTable

Value = bytes | None
"""None is a tombstone."""

Entry = tuple[bytes, Value]
Span = tuple[bytes, bytes | None]
"""The keys with start <= key < stop. None means no stop."""
Slice = tuple[str, list[Entry]]
"""A table, and entries of it in the order of their keys."""

RECORD_OVERHEAD_BYTES = 120
"""Python's approximate memory overhead for one record."""

SLICE_BYTES = 1 << 20
"""A slice ends at this size. It is twice what Raft applies in one turn, so a flush keeps up."""

ABSENT = object()

_CHUNK_RECORDS_MAX = 2048


class Layer:
    """One generation of unflushed writes. `bytes` is its approximate size in memory."""

    __slots__ = ("bytes", "records", "tables")

    def __init__(self, tables: Iterable[str]) -> None:
        self.tables: dict[str, SortedTable[Value]] = {name: SortedTable() for name in tables}
        self.records = 0
        self.bytes = 0

    def put(self, table: str, key: bytes, value: Value) -> None:
        into = self.tables[table]
        records = into.records
        size = 0 if value is None else len(value)
        if key in records:
            old = records[key]
            self.bytes += size - (0 if old is None else len(old))
        else:
            self.records += 1
            self.bytes += size + len(key) + RECORD_OVERHEAD_BYTES
            into.fresh.append(key)
        records[key] = value

    def put_many(self, table: str, written: dict[bytes, bytes]) -> None:
        into, grown = self.tables[table], 0
        records, fresh = into.records, into.fresh
        before = len(records)
        for key, value in written.items():
            if key in records:
                grown += len(value) - len(records[key] or b"")
            else:
                grown += len(value) + len(key) + RECORD_OVERHEAD_BYTES
                fresh.append(key)
            records[key] = value
        self.records += len(records) - before
        self.bytes += grown

    def take(self, upper: Layer) -> None:
        """Merge the writes of `upper` into this layer, overriding its own."""
        for name, table in upper.tables.items():
            for key, value in table.records.items():
                self.put(name, key, value)

    def slices(self, records_max: int) -> Iterator[Slice]:
        """Yield all entries in sorted slices. One large sort or copy would stall the event loop."""
        for name, table in self.tables.items():
            part, size_bytes = list[Entry](), 0
            for entry in table.records.items():
                part.append(entry)
                size_bytes += len(entry[1] or b"")
                if len(part) == records_max or size_bytes >= SLICE_BYTES:
                    yield name, sorted(part)
                    part, size_bytes = [], 0
            if part:
                yield name, sorted(part)


def laid_over(upper: Iterator[Entry], lower: Iterator[Entry], *, reverse: bool) -> Iterator[Entry]:
    """Merges two streams in the same order; where both have a key the upper one wins."""
    above, below = next(upper, None), next(lower, None)
    while above is not None and below is not None:
        if above[0] == below[0]:
            yield above
            above, below = next(upper, None), next(lower, None)
        elif (above[0] < below[0]) is not reverse:
            yield above
            above = next(upper, None)
        else:
            yield below
            below = next(lower, None)
    if above is not None:
        yield above
        yield from upper
    if below is not None:
        yield below
        yield from lower


def _in_chunks(
    engine: Engine,
    table: str,
    span: Span,
    *,
    reverse: bool,
    limit: int | None,
    bytes_max: int | None,
) -> Iterator[Entry]:
    """Scan a store lazily, starting with about `limit` records and doubling the chunk size."""
    # A record can have megabytes, so read no more than the limit unless tombstones hide some.
    chunk = None if limit is None else max(1, min(limit, _CHUNK_RECORDS_MAX))
    while records := engine.scan(table, *span, reverse=reverse, limit=chunk, bytes_max=bytes_max):
        yield from records
        if bytes_max is None and len(records) != chunk:
            return
        last = records[-1][0]
        span = (span[0], last) if reverse else (last + b"\0", span[1])
        chunk = chunk and min(2 * chunk, _CHUNK_RECORDS_MAX)


def scan_layers(
    engine: Engine,
    layers: Iterable[Layer | None],
    table: str,
    span: Span,
    *,
    reverse: bool,
    limit: int | None,
    bytes_max: int | None = None,
) -> list[Record]:
    """Scan `engine` as if it already contained `layers`, which are ordered oldest first."""
    tables = [layer.tables[table] for layer in layers if layer and layer.tables[table].has(*span)]
    if not tables:
        return engine.scan(table, *span, reverse=reverse, limit=limit, bytes_max=bytes_max)
    entries = _in_chunks(engine, table, span, reverse=reverse, limit=limit, bytes_max=bytes_max)
    for above in tables:
        entries = laid_over(above.scan(*span, reverse=reverse), entries, reverse=reverse)
    records: list[Record] = []
    for record in islice(((key, value) for key, value in entries if value is not None), limit):
        records.append(record)
        if bytes_max is not None and (bytes_max := bytes_max - sum(map(len, record))) <= 0:
            break
    return records
