"""The result types of `host.kv`."""

from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Any, NamedTuple

from quorate.core.calls.pagination import Page
from quorate.core.coordination import txn as dsl
from quorate.core.errors import QuorateError, Unavailable
from quorate.core.group.large_values import LargeValueTransfer, unreadable
from quorate.core.machine import results
from quorate.core.machine.large_values import is_reference
from quorate.core.machine.limits import TXN_RANGE_KEYS_MAX
from quorate.core.machine.records import KvRecord
from quorate.core.structures.tuples import maker
from quorate.core.values import codec


class Receipt(NamedTuple):
    """The confirmation of a write.

    Attributes:
        term: The Raft term of the write's log entry.
        index: The index of the log entry.
        revision: The group's revision after the write. It grows by one with every change.
        level: The consistency level, always `"strong"`.
    """

    term: int
    index: int  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    revision: int
    level: str = "strong"


class Record(NamedTuple):
    """A key with its value and metadata.

    Attributes:
        key: The full key.
        created_revision: The revision at which the key was created.
        lease: The ID of the key's lease, a placeholder if the key has a TTL, or 0.
    """

    key: str
    value: Any
    """The decoded value, or an `Unreadable` error if this host cannot decode it."""
    version: int
    """The number of writes since the key was created, starting at 1."""
    revision: int
    """The revision of the last write."""
    created_revision: int
    lease: int


class Deleted(NamedTuple):
    """The confirmation of a delete: a `Receipt`'s fields, and the number of keys in `deleted`.

    It is true only if something was deleted.
    """

    term: int
    index: int  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    revision: int
    deleted: int
    level: str = "strong"

    def __bool__(self) -> bool:
        return self.deleted > 0


class TxnResult(NamedTuple):
    """The outcome of a transaction. It is true only if the conditions held."""

    succeeded: bool
    """True if `Then` ran, and False if `Else` ran."""
    results: list[Any]
    """One result for each operation of the branch that ran.

    `put` gives the new version, `delete` whether the key existed, `get` a `Record` or None,
    `get_prefix` a `Page` of records, and `finish_job` whether it completed the job.
    """
    receipt: Receipt

    def __bool__(self) -> bool:
        return self.succeeded


_new_record = maker(Record)


def record_of(row: KvRecord) -> Record:
    """Decode a stored record. A value that cannot be decoded becomes an `Unreadable`."""
    key, data, created_revision, revision, version, lease = row
    value = codec.show_value(data, "key", key)
    return _new_record((key, value, version, revision, created_revision, lease))


def records_of(rows: Sequence[Sequence[Any]]) -> Iterable[Record]:
    """Like `record_of` for each row, without running Python code for each."""
    if not rows:
        return ()
    fields = [*chain.from_iterable(rows)]  # `zip(*rows)` would start a garbage collection
    width = len(rows[0])
    stored = (fields[at::width] for at in range(width))
    keys, data, created_revisions, revisions, versions, leases = stored
    values = codec.show_values(data, "key", keys)
    columns = keys, values, versions, revisions, created_revisions, leases
    return map(_new_record, zip(*columns, strict=True))


async def load_results(
    large: LargeValueTransfer, answer: list[Any], timeout: float | None
) -> list[Any]:
    """Return a transaction's result with the large values that it has read.

    The transaction has been applied, so a value that cannot be loaded becomes an `Unreadable`.
    """
    left, loaded = large.countdown(timeout), list[Any]()

    async def shown(data: bytes) -> bytes:
        try:
            return await large.show(data, timeout and left())
        except Unavailable as error:
            return unreadable(f"this large value could not be loaded: {error}", data)

    for found in answer[2]:
        if found and type(found[0]) is bytes:
            loaded.append([await shown(found[0]), *found[1:]])
        elif found and type(found[0]) is list:
            loaded.append([[row[0], await shown(row[1]), *row[2:]] for row in found])
        else:
            loaded.append(found)
    return [*answer[:2], loaded, *answer[3:]]


def has_large_results(answer: list[Any]) -> bool:
    """Return whether a transaction has read a reference to a large value."""
    for found in answer[2]:
        if found and type(found[0]) is bytes and is_reference(found[0]):
            return True
        if found and type(found[0]) is list and any(is_reference(row[1]) for row in found):
            return True
    return False


def txn_result(
    receipt: Receipt, answer: list[Any], then: Sequence[Any], otherwise: Sequence[Any]
) -> TxnResult:
    """Decode the state machine's result for these operations. Raises `LimitExceeded`."""
    succeeded = bool(answer[1])
    found: list[Any] = []
    parts = then if succeeded else otherwise
    for part, row in zip(parts, answer[2], strict=True):
        if isinstance(part, dsl.Get | dsl.GetPrefix):
            try:
                results.raise_for(row, f"transaction: get {part.key!r}")
            except QuorateError as error:
                if not all(isinstance(one, dsl.Get | dsl.GetPrefix) for one in parts):
                    error.outcome = "applied"  # the writes happened; only the result is missing
                raise
        if isinstance(part, dsl.GetPrefix):
            # A host of 0.5.0 cuts the range while its group is at command version 11.
            limit = part.limit or (None if answer[3:] else TXN_RANGE_KEYS_MAX)
            after = row[-1][0] if len(row) == limit else None
            found.append(Page(records_of(row), after, receipt.revision + 1))
        elif isinstance(part, dsl.Get):
            found.append(None if row is None else record_of(KvRecord(part.key, *row)))
        else:
            found.append(row[0] if isinstance(part, dsl.Put) else row[0] > 0)
    return TxnResult(succeeded, found, receipt)
