"""Encodes the bodies of frames: plain values, and quorate's own records and errors.

Decoding creates only the classes in `RECORDS` and `core.errors`. Every non-scalar value is sent as
[tag, parts...], so a user's value is never mistaken for a record.
"""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from importlib import import_module
from typing import Any, Final

from quorate.core.calls.pagination import Page
from quorate.core.errors import (
    AgentError,
    LimitExceeded,
    QuorateError,
    Unsupported,
    UsageError,
)
from quorate.core.values import codec
from quorate.core.values.typed.details import MarkedValue
from quorate.hosts.agents.model.durable import TakenBack
from quorate.hosts.agents.model.envelope import error_of, error_parts
from quorate.hosts.client.frames import BODY_BYTES_MAX

RECORDS: Final = {
    **dict.fromkeys(
        ("KvRecord", "Registration", "ElectionRecord", "Claimant", "AgentRecord", "Event"),
        "quorate.core.machine.records",
    ),
    "LockRecord": "quorate.core.machine.records",
    "AgentInfo": "quorate.hosts.api.listing",
    "Location": "quorate.hosts.agents.directory.directory",
    "Progress": "quorate.hosts.runs.watch",
    "Schedule": "quorate.hosts.runs.schedules",
    "Bounded": "quorate.consistency.store.levels",
    "Entry": "quorate.consistency.store.receipts",
    "Version": "quorate.consistency.store.receipts",
    "Past": "quorate.consistency.store.tokens",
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
_SCALARS: Final = frozenset((type(None), bool, int, float, str, bytes))
UNSUPPORTED: Final = "unsupported"
"""The detail that marks a `UsageError` as `Unsupported`, which `error_parts` does not name."""


def pack(value: object, what: str) -> bytes:
    """Encode a body. Raises `UsageError`, or `LimitExceeded` with `what` in its message."""
    body = codec.dumps(_packed(value, 0))
    if len(body) > BODY_BYTES_MAX:
        raise LimitExceeded(
            f"{what}: {len(body)} bytes exceed the limit of {BODY_BYTES_MAX} for one message "
            "between a client and a host; for a list, give a smaller limit="
        )
    return body


def _packed(value: Any, depth: int) -> Any:
    kind: type = type(value)  # pyright: ignore[reportUnknownVariableType]
    if kind in _SCALARS:
        return value
    name = kind.__name__
    has_parts = kind is tuple or kind is list or RECORDS.get(name) == kind.__module__
    if has_parts and depth < PARTS_DEPTH_MAX:
        # Most parts are scalars, which are not worth a call each.
        return [name] + [one if type(one) in _SCALARS else _packed(one, depth + 1) for one in value]
    if kind is Page:
        return _packed(list(value), depth)
    if kind is TakenBack:
        return ["TakenBack", value.pieces]
    if isinstance(value, QuorateError):
        return _packed_error(value, depth)
    if kind is MarkedValue:
        return ["value", codec.encode_value(value), "marked"]
    return ["value", codec.encode_value(value)]


def _packed_error(error: QuorateError, depth: int) -> list[Any]:
    if type(error) is Unsupported:
        return ["error", error_parts(UsageError(str(error))), {UNSUPPORTED: True}]
    parts = error_parts(error)
    details: dict[str, Any] = {}
    if not isinstance(error, AgentError):
        for name in vars(error).keys() & DETAILS:
            with suppress(UsageError):  # send the error even if a detail cannot be encoded
                details[name] = _packed(getattr(error, name), depth + 1)
    return ["error", parts, details]


def unpack(body: bytes) -> Any:
    """Decode a body that `pack` encoded. Raises `Malformed`."""
    try:
        return _unpacked(codec.loads(body))
    except (TypeError, ValueError, LookupError, AttributeError) as error:
        raise codec.Malformed(f"the body of a frame cannot be read: {error!s:.200}") from error


def _unpacked(packed: Any) -> Any:
    if type(packed) in _SCALARS:
        return packed
    kind, parts = packed[0], packed[1:]
    if kind == "value":
        return (codec.decode_marked if parts[1:] else codec.decode_value)(parts[0])
    if kind == "error":
        error = error_of(parts[0])
        for name in parts[1].keys() & DETAILS:
            setattr(error, name, _unpacked(parts[1][name]))
        return Unsupported(str(error)) if UNSUPPORTED in parts[1] else error
    made = [part if type(part) in _SCALARS else _unpacked(part) for part in parts]
    if kind == "TakenBack":
        return TakenBack(*made)
    return made if kind == "list" else tuple(made) if kind == "tuple" else _record(kind)(*made)


@cache
def _record(name: str) -> Any:
    return getattr(import_module(RECORDS[name]), name)
