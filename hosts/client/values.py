"""Encodes the bodies of frames: plain values, and quorate's own records and errors.

Decoding creates only the classes in `RECORDS` and `core.errors`. Every non-scalar value is sent as
[tag, parts...], so a user's value is never mistaken for a record.

That form is written as MessagePack, which is several times faster than CBOR. A body is CBOR if it
has an error or an integer that MessagePack cannot represent. The most frequent bodies have only
scalars and sequences. They are *untagged*, and their tuples arrive as lists.
"""

from contextlib import suppress
from functools import cache
from importlib import import_module
from typing import Any, Final, cast

import msgspec

from quorate.core.calls.pagination import Page
from quorate.core.errors import (
    AgentError,
    LimitExceeded,
    QuorateError,
    Unsupported,
    UsageError,
)
from quorate.core.machine.records import KvRecord
from quorate.core.structures.tuples import maker
from quorate.core.values import codec
from quorate.core.values.item_counts import ITEMS_MAX, ItemBudget
from quorate.core.values.typed.details import DecodedValue, EncodedValue
from quorate.hosts.agents.model.durable import TakenBack
from quorate.hosts.agents.model.envelope import error_of, error_parts
from quorate.hosts.client.frames import BODY_BYTES_MAX

RECORDS: Final = {
    **dict.fromkeys(
        ("Registration", "ElectionRecord", "Claimant", "AgentRecord", "Event"),
        "quorate.core.machine.records",
    ),
    "LockRecord": "quorate.core.machine.records",
    "AgentInfo": "quorate.hosts.api.listing",
    "Location": "quorate.hosts.agents.directory.directory",
    "Progress": "quorate.hosts.runs.watch",
    "Schedule": "quorate.hosts.runs.schedules",
    "Bounded": "quorate.consistency.guarantees.levels",
    "Entry": "quorate.consistency.store.receipts",
    "Version": "quorate.consistency.store.receipts",
    "Past": "quorate.consistency.guarantees.tokens",
}
"""The module of each class. Whatever asks for a record has imported that module already."""
DETAILS: Final = (
    "outcome",
    "holder",
    "values",
    "oldest_revision",
    "leader",
    "data",
    "session_token",
)
"""Error attributes that clients receive in addition to those that hosts exchange."""
PARTS_DEPTH_MAX: Final = 12
"""Anything that is nested deeper is encoded as a plain value."""
FEW_ITEMS: Final = 4
"""The items of a longer list are encoded together, if they can be."""
_TAGGED: Final = (KvRecord, Page, TakenBack, EncodedValue, QuorateError)
_SCALARS: Final = frozenset((type(None), bool, int, float, str, bytes))
UNSUPPORTED: Final = "unsupported"
"""The detail that marks a `UsageError` as `Unsupported`, which `error_parts` does not name."""
ENCODED: Final = "encoded"
STORE_CHANGE: Final = "store.change"
STORE_READ: Final = "store.read"
ENCODED_DEPTH_MAX: Final = 2
"""In a request to change a store and in the reply to a read, a value with the mark `ENCODED` stays
encoded. No part of one does."""
READ_DEPTH_MAX: Final = 32
_COMPACT: Final = b"\xdc\0\1"
"""Starts a body in MessagePack, as the header of a list of one item. No CBOR starts like this."""
_UNTAGGED: Final = b"\xdd\0\0\0\1"
"""Starts an untagged body, as the longer form of that header."""
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode
_decode_kv_records = msgspec.msgpack.Decoder(list[KvRecord]).decode
_new_kv_record = maker(KvRecord)


class EntryValue(EncodedValue):
    """A value in a store's entry, which a client decodes with its marks."""


def pack(value: object, what: str, *, is_untagged: bool = False) -> bytes:
    """Encode a body. Raises `UsageError`, or `LimitExceeded` with `what` in its message."""
    try:
        if is_untagged:
            body = _UNTAGGED + _encode(value)
        else:
            body = _COMPACT + _encode(_packed(value, 0, True))
    except OverflowError, UnicodeError, TypeError:
        body = codec.dumps(_packed(value, 0, False))
    if len(body) > BODY_BYTES_MAX:
        raise LimitExceeded(
            f"{what}: {len(body)} bytes exceed the limit of {BODY_BYTES_MAX} for one message "
            "between a client and a host; for a list, give a smaller limit="
        )
    return body


def _has_parts(kind: type) -> bool:
    return kind is tuple or kind is list or RECORDS.get(kind.__name__) == kind.__module__


def _is_value(kind: type) -> bool:
    """Return whether instances of a class are encoded as users' values."""
    return not (_has_parts(kind) or kind in _SCALARS or issubclass(kind, _TAGGED))


def _packed(value: Any, depth: int, is_compact: bool) -> Any:
    kind: type = type(value)  # pyright: ignore[reportUnknownVariableType]
    if kind in _SCALARS:
        return value
    if kind is KvRecord:  # the answer to every `get`, for which the general case is slow
        return "KvRecord", *value
    if _has_parts(kind) and depth < PARTS_DEPTH_MAX:
        if kind is list and len(value) > FEW_ITEMS:  # a long list needs no Python code for each
            kinds: set[type] = {*map(type, value)}
            if is_compact and kinds == {KvRecord}:
                return ["KvRecords", _encode(value)]
            if all(map(_is_value, kinds)):
                with suppress(UsageError):  # its items may still be within the limits of a value
                    return ["value", codec.encode_value(value)]
        parts = [kind.__name__]
        for part in value:  # most are scalars, which are not worth a call each
            parts.append(part if type(part) in _SCALARS else _packed(part, depth + 1, is_compact))
        return parts
    if kind is Page:
        return _packed(list(value), depth, is_compact)
    if kind is TakenBack:
        return ["TakenBack", value.pieces]
    if isinstance(value, QuorateError):
        if is_compact:
            raise OverflowError("the attributes of an error may have any type of CBOR")
        return _packed_error(value, depth)
    if kind is EntryValue:
        return ["value", value.data]
    if kind is DecodedValue:
        return ["value", value.data, "marked"]
    if kind is EncodedValue:
        return ["value", value.data, ENCODED]
    return ["value", codec.encode_value(value)]


def _packed_error(error: QuorateError, depth: int) -> list[Any]:
    if type(error) is Unsupported:
        return ["error", error_parts(UsageError(str(error))), {UNSUPPORTED: True}]
    parts = error_parts(error)
    details: dict[str, Any] = {}
    if not isinstance(error, AgentError):
        for name in vars(error).keys() & DETAILS:
            with suppress(UsageError):  # send the error even if a detail cannot be encoded
                details[name] = _packed(getattr(error, name), depth + 1, False)
    return ["error", parts, details]


def unpack(body: bytes, call: str = "", *, is_reply: bool = False) -> Any:
    """Decode a body that `pack` encoded, of the call with this name.

    Raises `Malformed`, also for a request with too many items, before it builds them.
    """
    try:
        budget = None
        if len(body) > ITEMS_MAX and call and not is_reply:
            budget = ItemBudget()
            budget.spend(body, "msgpack" if body.startswith((_UNTAGGED, _COMPACT)) else "cbor")
        if body.startswith(_UNTAGGED):
            return _decode(body)[0]
        packed = _decode(body)[0] if body.startswith(_COMPACT) else codec.loads(body)
        has_values = call == (STORE_READ if is_reply else STORE_CHANGE)
        return _unpacked(packed, 0, call if has_values else "", budget)
    except (
        *(TypeError, ValueError, LookupError, AttributeError),
        *(RecursionError, msgspec.DecodeError),
    ) as error:
        raise codec.Malformed(f"the body of a frame cannot be read: {error!s:.200}") from error


def _unpacked(packed: Any, depth: int, call: str, budget: ItemBudget | None) -> Any:
    if type(packed) in _SCALARS:
        return packed
    if type(packed) is not list or depth > READ_DEPTH_MAX:
        raise ValueError("a part has no tag, or is nested too deeply")
    kind, *parts = cast("list[Any]", packed)
    if kind == "KvRecord":
        return _new_kv_record(tuple(parts))
    if kind == "value":
        may_stay_encoded = call and depth <= ENCODED_DEPTH_MAX
        if may_stay_encoded and parts[1:] == [ENCODED] and type(parts[0]) is bytes:
            return EncodedValue(parts[0])
        if budget:
            budget.spend(parts[0], "cbor")
        keeps_bytes = parts[1:] or call == STORE_READ
        return (codec.decode_with_bytes if keeps_bytes else codec.decode_value)(parts[0])
    if kind == "KvRecords":
        if budget:
            budget.spend(parts[0], "msgpack")
        return _decode_kv_records(parts[0])
    if kind == "error":
        error = error_of(parts[0])
        for name in parts[1].keys() & DETAILS:
            setattr(error, name, _unpacked(parts[1][name], depth + 1, "", budget))
        return Unsupported(str(error)) if UNSUPPORTED in parts[1] else error
    for at, part in enumerate(parts):
        if type(part) not in _SCALARS:
            parts[at] = _unpacked(part, depth + 1, call, budget)
    if kind == "TakenBack":
        return TakenBack(*parts)
    return parts if kind == "list" else tuple(parts) if kind == "tuple" else _record(kind)(*parts)


@cache
def _record(name: str) -> Any:
    return getattr(import_module(RECORDS[name]), name)
