"""What the calls of `host.kv` give back. Values only."""

from __future__ import annotations

from typing import Any, NamedTuple

from quorate.core import codec
from quorate.core.machine.records import KvRecord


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
