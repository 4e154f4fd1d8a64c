"""Converts the results of writes, publishes and reads to storable values and back."""

from contextlib import suppress
from typing import Any, Final

from quorate.consistency.events.event import Event
from quorate.consistency.events.log import AppendReceipt
from quorate.consistency.store import receipts
from quorate.consistency.store.receipts import IssuedToken
from quorate.core.calls.pagination import Page
from quorate.core.coordination import kv_results
from quorate.core.coordination.elections import Leader
from quorate.core.coordination.holders import Holder
from quorate.core.errors import Unavailable
from quorate.core.machine.records import KvRecord, Registration
from quorate.core.values import codec
from quorate.core.values.marks import has_enum
from quorate.core.values.typed.details import DecodedValue

KINDS: Final[tuple[Any, ...]] = (
    *(None, list, tuple, Page, kv_results.Receipt, kv_results.Deleted, kv_results.TxnResult),
    *(kv_results.Record, receipts.Receipt, receipts.NothingDeleted, receipts.Version),
    *(IssuedToken, AppendReceipt, Event, KvRecord, Registration),
    *(receipts.Entry, Holder, Leader),
)
"""Their positions are stored. None stands for a plain value."""


def _issued(result: Any) -> IssuedToken:
    with suppress(Unavailable):
        return IssuedToken(result.token or b"")
    return IssuedToken(b"")


def pack(result: Any) -> list[Any]:
    """Return a plain value from which `unpack` rebuilds the result."""
    kind: Any = Event if issubclass(result.__class__, Event) else result.__class__
    if kind is DecodedValue:  # only its bytes have the marks of models and enums
        has_marks = result.load_marks or has_enum(result.data)
        return [0, result.plain, result.data] if has_marks else [0, result.plain]
    if kind not in KINDS:
        return [0, result]
    if kind is Page:
        result = [list(result), result.after, result.cursor]
    elif kind in (receipts.Receipt, receipts.NothingDeleted, AppendReceipt):
        result = [*result[:-1], _issued(result)]
    return [KINDS.index(kind), *map(pack, result)]


def unpack(packed: list[Any]) -> Any:
    """Reverse `pack`."""
    code, *fields = packed
    if KINDS[code] is None:
        return codec.decode_with_bytes(fields[1]) if fields[1:] else fields[0]
    fields = list(map(unpack, fields))
    if KINDS[code] is AppendReceipt:
        fields[-1] = fields[-1].token
    return KINDS[code](*([fields] if KINDS[code] in (list, tuple) else fields))
