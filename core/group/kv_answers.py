"""What the calls of `host.kv` give back. Values only."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from quorate.core import codec
from quorate.core.errors import LimitExceeded
from quorate.core.group import txn as dsl
from quorate.core.machine import results
from quorate.core.machine.records import KvRecord
from quorate.core.pages import Page


class Receipt(NamedTuple):
    """Where a write was applied. `revision` grows by one with every change of the whole store."""

    term: int
    index: int  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    revision: int
    level: str = "strong"


class Record(NamedTuple):
    """A key with its decoded value."""

    key: str
    value: Any
    """`Unreadable` where this host cannot read it."""
    version: int
    """1 when created, one more with every write."""
    revision: int
    """Of the last write."""
    created_revision: int
    lease: int


class Deleted(NamedTuple):
    """The receipt of a delete; `deleted` counts the keys that existed."""

    term: int
    index: int  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    revision: int
    deleted: int
    level: str = "strong"


class TxnResult(NamedTuple):
    """The outcome of a transaction."""

    succeeded: bool
    """Whether `Then` was done (else `Else` was)."""
    results: list[Any]
    """One per operation: put -> its version, delete -> whether the key existed, get -> `Record` or
    None, get_prefix -> a `Page` of them."""
    receipt: Receipt


def record_of(row: KvRecord) -> Record:
    """One that this host cannot read shows `Unreadable` as its value."""
    return Record(
        row.key,
        codec.show_value(row.value, "key", row.key),
        row.version,
        row.mod_revision,
        row.create_revision,
        row.lease,
    )


def txn_result(
    receipt: Receipt, answer: list[Any], then: Sequence[Any], otherwise: Sequence[Any]
) -> TxnResult:
    """Of what the machine answered to these operations. Raises `LimitExceeded`."""
    succeeded = bool(answer[1])
    found: list[Any] = []
    parts = then if succeeded else otherwise
    for part, row in zip(parts, answer[2], strict=True):
        if isinstance(part, dsl.Get | dsl.GetPrefix):
            try:
                results.raise_for(row, f"transaction: get {part.key!r}")
            except LimitExceeded as error:
                if not all(isinstance(one, dsl.Get | dsl.GetPrefix) for one in parts):
                    error.outcome = "applied"  # only this answer did not fit
                raise
        if isinstance(part, dsl.GetPrefix):
            after = row[-1][0] if len(row) == part.limit else None
            records = (record_of(KvRecord(*one)) for one in row)
            found.append(Page(records, after, receipt.revision + 1))
        elif isinstance(part, dsl.Get):
            found.append(None if row is None else record_of(KvRecord(part.key, *row)))
        else:
            found.append(row[0] if isinstance(part, dsl.Put) else row[0] > 0)
    return TxnResult(succeeded, found, receipt)
