"""Tells a repeat of a request from a different request that has the same ID.

A fingerprint is stored with the ID. It is a digest of the request's arguments, followed by the
caller if that is an attempt of a handler, a step or a run. A later attempt of the same work may
repeat the request with other arguments, such as a new timestamp. `core/machine/request_ids.py`
compares fingerprints.
"""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import Any, Final

from quorate.core.calls.caller import DIGEST_BYTES, Caller, calling_as, current_caller
from quorate.core.errors import UsageError
from quorate.core.machine import ops
from quorate.core.machine.commands import has_ttl
from quorate.core.machine.request_ids import is_repeat
from quorate.core.values import codec

FINGERPRINT: Final = "r"
"""The key of a fingerprint in the carried context of a job or a run."""
TIMELESS: Final = "rt"
"""Likewise for the digest of a job's arguments without `delay` and `expires`, if it has them."""
CALLER: Final = "w"
"""The key of `caller()` in the options of a message, and in the context of a client's call."""
UNKNOWN_CALLER: Final = b"?"
"""Its requests get no fingerprint. An unidentified caller may be retrying anything."""


def caller() -> bytes:
    """Identify the attempt that the running code belongs to. Returns b"" outside of one."""
    attempt = current_caller.get()
    return b"" if attempt is None else attempt.identify()


def first_write_wins() -> AbstractContextManager[None]:
    """Give a block's requests no fingerprint, so that any later request is taken for a repeat."""
    return calling_as(Caller(identity=UNKNOWN_CALLER))


def act_for(context: Any) -> None:
    """Attribute the current task to the caller in the context of a client's call."""
    given = _field(context, CALLER)
    is_valid = given is not None and len(given) in (0, 2 * DIGEST_BYTES)
    current_caller.set(Caller(identity=given if is_valid else UNKNOWN_CALLER))


def intent_of(command: Sequence[Any], *, is_timeless: bool = False) -> list[Any]:
    """Return the parts of a write of keys, before any upload, that a repeat cannot change.

    A repeat may have another lease, job token or lock claim, and its TTL starts later. If
    `is_timeless`, the result is that of the same write without TTLs.
    """
    op = command[0]
    if op == ops.TXN:
        compares = [_compared(*compare[1:]) for compare in command[1]]
        of_part = partial(intent_of, is_timeless=is_timeless)
        return [compares, *(list(map(of_part, branch)) for branch in command[2:])]
    if is_timeless and has_ttl(command):
        return intent_of((*command[:4], 0, *command[5:]))
    if op in (ops.PUT, ops.COMPARE_AND_SET):
        key, value, lease = command[2:5]
        expiry = bool(lease) if isinstance(lease, int) else lease[0]
        return [key, codec.canonical(value), expiry, command[5:] and _compared(key, *command[5:])]
    return list(command[:3] if op == ops.JOB_FINISH else command)


def _compared(key: str, target: str, operator: str, operand: Any) -> list[Any]:
    if target in ("value", "decoded"):
        return [key, operator, operand and codec.canonical(operand)]
    is_of_key = target in ("version", "create", "mod", "exists", "count")
    return [key, target, operator, operand if is_of_key else None]


def is_reused(first: Any, second: Any) -> bool:
    """Return whether the carried contexts of two requests with one ID belong to different ones."""
    if is_repeat(_field(first, FINGERPRINT) or b"", _field(second, FINGERPRINT) or b""):
        return False
    return _timeless(first) != _timeless(second)


def _timeless(context: Any) -> bytes:
    return _field(context, TIMELESS) or (_field(context, FINGERPRINT) or b"")[:DIGEST_BYTES]


def _field(context: Any, key: str) -> bytes | None:
    field = context.get(key) if context.__class__ is dict else None
    return field if type(field) is bytes else None


def reuse_error(what: str, request_id: str) -> UsageError:
    """Return the error for a request to `what`, such as "queue 'mail'", that has another's ID."""
    return UsageError(
        f"{what}: request ID {request_id!r:.80} was already used with other arguments, so nothing "
        "was changed: give each request its own request_id"
    )
