"""The wire format of agent messages. An envelope is a list of plain values, sent in batches.

Envelopes from peers are validated here before use, and a malformed one raises `ValueError`. User
values are embedded as bytes, so they are encoded and decoded only once.

    ASK, TELL, KEPT_TELL  the fields of `MessageEnvelope`
    REPLY      [kind, id, body, flags]               ERROR     [kind, id, error parts]
    MOVED      [kind, id, host, epoch]               RETURNED  [kind, host, epoch, envelope]
    FLUSH      [kind, token, target, origin, hops, epoch]
    OPEN       [kind, target, origin, hops, epoch, upto]
    FLUSHED    [kind, token, hops, last]             AT        [kind, id, host]
    FORWARD    [kind, origin, hops, envelope]
    TERMS      [kind, id, timeout_ms, stops]         CANCEL    [kind, id, target, origin, hops, why]
    PIECE      [kind, id, number, body]              READ      [kind, id, number]
    ENDED, INQUIRY, MISSING  [kind, ids]             UNHANDLED [kind, id, target, method, why]
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, NamedTuple, cast

from quorate.core import errors
from quorate.core.errors import AgentError, Moved, QuorateError, UsageError
from quorate.core.machine.limits import LARGE_VALUE_BYTES_MAX
from quorate.core.overload_errors import (
    IS_TIMEOUT,
    TIMEOUT_REFUSALS,
    BreakerTimeout,
    MailboxTimeout,
    OverloadTimeout,
)
from quorate.core.structures.tuples import maker
from quorate.core.values import codec
from quorate.core.values.typed.details import DecodedValue, plain_value
from quorate.core.values.value_checks import is_simple, writable
from quorate.hosts.agents.model.message import WAIT_S, Message, Sender
from quorate.hosts.user_code.failures import text_of
from quorate.hosts.user_code.remote_errors import (
    GROUP_DEPTH_MAX,
    class_name,
    details_of,
    members_of,
    rebuilt,
)

TYPE: Final = "agents"
"""The type of the message that carries a batch, under `b`."""

KEPT_TELL: Final = -1
"""A tell that must be acknowledged. Like the other two kinds of message, it is at most `TELL`."""
ASK: Final = 0
TELL: Final = 1
REPLY: Final = 2
ERROR: Final = 3
MOVED: Final = 4
RETURNED: Final = 5
FLUSH: Final = 6
FLUSHED: Final = 7
FORWARD: Final = 8
AT: Final = 9
OPEN: Final = 10
TERMS: Final = 11
CANCEL: Final = 12
PIECE: Final = 13
READ: Final = 14
ENDED: Final = 15
INQUIRY: Final = 16
MISSING: Final = 17
UNHANDLED: Final = 18
"""These four are about kept tells, which no host sends before `CALL_RULES_VERSION`."""

RUN_SHIFT: Final = 32
"""A message number has a counter in this many bits, and its sending process above them."""
SENDER_IS_OVER: Final = -1
"""Replaces the epoch in RETURNED or MOVED if the sender's activation is known to have ended."""
MAILBOX_IS_FULL: Final = -2
"""Replaces the epoch in MOVED if the ask must wait on its sender's host."""
READER_LEFT: Final = "its reader left"
"""Why a stream is cancelled whose reader has taken every item that had arrived."""
ABANDONED: Final = ", and nobody can resume it"
"""Ends the reason in CANCEL to stop a stream despite its request ID."""
DISCONNECTED: Final = "its reader was disconnected"
"""The reason in CANCEL for a client that may resume its stream."""

BODY_BYTES_MAX: Final = LARGE_VALUE_BYTES_MAX
"""The size limit of a message's arguments, and of a result."""
ITEM_BYTES_MAX: Final = 4 * 1024 * 1024
"""The size limit of an item of a stream."""
CHAIN_NAMES_MAX: Final = 64
HOPS_MAX: Final = 8
IDS_MAX: Final = 4096
"""How many message numbers one envelope lists."""
BATCH_ENVELOPES_MAX: Final = 512
BATCH_BYTES_MAX: Final = 512 * 1024
TEXT_CHARS_MAX: Final = 2000
TRACEBACK_CHARS_MAX: Final = 20_000
FRAME_END_CHARS: Final = 500
"""In a traceback that is too long, a frame and the message after it keep this much of each end."""
MEMBERS_BYTES_MAX: Final = 128 * 1024
"""The size limit of all members of an exception group together."""

Envelope = list[Any]


class MessageEnvelope(NamedTuple):
    """The fields of an ASK or a TELL, in the order in which they are sent."""

    kind: int
    id: int
    target: str
    epoch: int
    """The epoch of the target's binding, as the sender knows it."""
    method: str
    body: bytes
    sender_name: str
    """The agent that sent it, or "" for a program."""
    sender_epoch: int
    chain: list[str]
    left_ms: int
    options: dict[str, Any] | None


unpack_message: Final[Callable[[Any], MessageEnvelope]] = maker(MessageEnvelope)
"""Names the fields of an ASK or a TELL. Unlike `_make`, it adds no Python call to each message."""

KIND_INDEX: Final = 0
BODY_INDEX: Final = MessageEnvelope._fields.index("body")
CHAIN_INDEX: Final = MessageEnvelope._fields.index("chain")
LEFT_MS_INDEX: Final = MessageEnvelope._fields.index("left_ms")

_NO_ARGUMENTS: Final = b"\x81\x80"
_ONE_ARGUMENT: Final = b"\x81\x81"
"""CBOR: a list in a list, each of one item."""
_SHORT_BYTES: Final = 260

_SHAPES: Final[dict[int, tuple[type | tuple[type, ...], ...]]] = {
    ASK: (int, int, str, int, str, bytes, str, int, list, int, (dict, type(None))),
    REPLY: (int, int, bytes, (bool, int)),
    ERROR: (int, int, list),
    MOVED: (int, int, str, int),
    RETURNED: (int, str, int, list),
    FLUSH: (int, int, str, str, int, int),
    FLUSHED: (int, int, int, bool),
    OPEN: (int, str, str, int, int, int),
    FORWARD: (int, str, int, list),
    AT: (int, int, str),
    TERMS: (int, int, int, bool),
    CANCEL: (int, int, str, str, int, str),
    PIECE: (int, int, int, bytes),
    READ: (int, int, int),
    UNHANDLED: (int, int, str, str, str),
}
_SHAPES[TELL] = _SHAPES[KEPT_TELL] = _SHAPES[ASK]
_SHAPES[ENDED] = _SHAPES[INQUIRY] = _SHAPES[MISSING] = (int, list)


def check(envelope: Any) -> Envelope:
    """Return the envelope if it has the shape of its kind. Raises `ValueError` otherwise."""
    parts: Envelope = envelope
    if type(parts) is not list or not parts:
        raise ValueError("an envelope is not a non-empty list")
    kind = parts[KIND_INDEX]
    shape = _SHAPES.get(kind) if type(kind) is int else None
    if shape is None or len(parts) != len(shape):
        raise ValueError("an envelope of an unknown kind or length")
    if not all(map(isinstance, parts, shape, strict=False)):
        raise ValueError("an envelope with a part of the wrong type")
    chain = parts[CHAIN_INDEX] if kind <= TELL else None
    if chain and (len(chain) > CHAIN_NAMES_MAX or not all(type(name) is str for name in chain)):
        raise ValueError("an envelope with a malformed chain")
    if ENDED <= kind <= MISSING and not set(map(type, parts[-1])) <= {int}:
        raise ValueError("an envelope with malformed message numbers")
    return parts


# --- values ---------------------------------------------------------------------------------------


class DecodedArgs(tuple[Any, ...]):
    """The decoded `args` of a call, with its bytes. A method gets only the items."""

    call: DecodedValue


def encode_call(args: tuple[Any, ...], kwargs: dict[str, Any], what: str) -> bytes:
    """Encode the arguments of a call. Raises `UsageError` if one cannot be encoded."""
    if not (args or kwargs):
        return _NO_ARGUMENTS
    try:
        if type(args) is DecodedArgs and args.call.plain[1:] == ([kwargs] if kwargs else []):
            body = args.call.data  # the call is only passed on
        elif not kwargs and len(args) == 1 and is_simple(args[0]):
            body = _ONE_ARGUMENT + codec.dumps(args[0])
        else:
            parts = [list(args), kwargs] if kwargs else [list(args)]
            body = codec.encode_value(parts)
    except UsageError as error:
        raise type(error)(f"{what}: the arguments cannot be encoded: {error}") from error
    if len(body) > BODY_BYTES_MAX:
        raise errors.LimitExceeded(
            f"{what}: the arguments have {len(body)} bytes; the limit is {BODY_BYTES_MAX}"
        )
    return body


def decode_call(body: bytes) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Decode (args, kwargs). Raises `UsageError` if they are malformed."""
    if body == _NO_ARGUMENTS:
        return (), {}
    if body[:2] == _ONE_ARGUMENT and len(body) <= _SHORT_BYTES and body[2:3] < b"\x80":  # a scalar
        return (codec.decode_value(body[2:]),), {}
    call = codec.decode_with_bytes(body)
    parts: list[Any] = plain_value(call)
    if type(parts) is not list or not 0 < len(parts) < 3:
        raise UsageError("malformed arguments")
    args: list[Any]
    kwargs: dict[str, Any]
    args, kwargs = parts if len(parts) == 2 else (*parts, {})
    if type(args) is not list or type(kwargs) is not dict:
        raise UsageError("malformed arguments")
    decoded = DecodedArgs(args)
    decoded.call = call
    return decoded, dict(kwargs)


def of_message(message: Message, sender: Sender, target: str, epoch: int, now: float) -> Envelope:
    """Build the envelope of an ask or a tell. `now` is monotonic. Raises `UsageError`."""
    if message.body is None:
        message.body = encode_call(message.args, message.kwargs, message.method)
    # Hosts share no monotonic clock, so the deadline travels as the time that is left.
    left_ms = max(1, int((message.deadline - now) * 1000))
    if message.until:
        message.set_option(WAIT_S, message.until - now)
    tell_kind = TELL if message.keeper is None else KEPT_TELL
    return [
        ASK if message.kind == "ask" else tell_kind,
        message.id,
        target,
        epoch,
        message.method,
        message.body,
        sender.name,
        sender.epoch,
        list(message.chain),
        left_ms,
        message.options,
    ]


def encode_within(
    value: object, what: str, bytes_max: int = BODY_BYTES_MAX, advice: str = ""
) -> bytes:
    """Encode the value that errors call `what`. Raises `UsageError`, `LimitExceeded`."""
    try:
        body = codec.encode_value(value)
    except UsageError as error:
        raise type(error)(f"{what} cannot be encoded: {error}") from error
    if len(body) > bytes_max:
        raise errors.LimitExceeded(
            f"{what} has {len(body)} bytes; the limit is {bytes_max}{advice}"
        )
    return body


def isolated_answer(value: object, what: str) -> Any:
    """Copy a result as a remote call would. The copy can be a `DecodedValue`."""
    if is_simple(value):
        return value
    return codec.decode_with_bytes(encode_within(value, f"{what}: the result"))


# --- errors ---------------------------------------------------------------------------------------

_KNOWN: Final[dict[str, type[QuorateError]]] = {
    name: kind
    for name, kind in vars(errors).items()
    if isinstance(kind, type) and issubclass(kind, QuorateError) and kind is not errors.Unsupported
}
"""The errors that are sent and stored under their own name."""
UNDO_WAITS: Final = "_undo_waits"
"""A detail of a stored error, and its attribute: see `hosts/runs/waiting_undo.py`."""


def shortened_trace(trace: str, chars_max: int = TRACEBACK_CHARS_MAX) -> str:
    """Fit a traceback into `chars_max`. Long messages are cut first, and then the outer frames."""
    if len(trace) <= chars_max:
        return trace
    start = '  File "'
    keep = FRAME_END_CHARS
    frames = (
        section if len(section) <= 3 * keep else f"{section[:keep]} [truncated] {section[-keep:]}"
        for section in trace.split(start)
    )
    return start.join(frames)[-chars_max:]


def error_parts(error: BaseException, depth: int = 0) -> list[Any]:
    """Encode an error as [class, text, outcome, details]. `depth` counts the enclosing groups."""
    if isinstance(error, AgentError):
        more: dict[str, Any] = {
            "type": writable(error.type),
            "text": writable(error.text[:TEXT_CHARS_MAX]),
            "traceback": writable(shortened_trace(error.traceback)),
            **_details(error, depth),
        }
        return ["AgentError", more["text"], AgentError.outcome, more]
    if isinstance(error, QuorateError):
        name = next(c.__name__ for c in type(error).__mro__ if c.__name__ in _KNOWN)
        if name == "CompareFailed":  # `error_of` recognizes it by `present`
            name = "Refused"
        more = _more_of(error) | _details(error, depth)
        return [name, writable(text_of(error)[:TEXT_CHARS_MAX]), error.outcome, more]
    text = f"{type(error).__name__}: {text_of(error)}"[:TEXT_CHARS_MAX]
    return ["OutcomeUnknown", writable(text), "unknown", {}]


def _details(error: QuorateError, depth: int) -> dict[str, Any]:
    """Return the classes and attributes of an exception, and the encoded members of a group."""
    details = details_of(error)
    if depth < GROUP_DEPTH_MAX and (members := members_of(error)):
        parts = [error_parts(member, depth + 1) for member in members]
        if sum(len(codec.dumps(member)) for member in parts) > MEMBERS_BYTES_MAX:
            parts = [_abridged(member, MEMBERS_BYTES_MAX // len(parts)) for member in parts]
        details["members"] = [codec.dumps(member) for member in parts]
    return details


def _abridged(parts: list[Any], bytes_max: int) -> list[Any]:
    """Drop the bulky details of a group's member until it fits. `except*` needs only its class."""
    name, text, outcome, more = parts
    more = {key: value for key, value in more.items() if key != "text"}
    parts = [name, text[: bytes_max // 8], outcome, more]
    for key in ("traceback", "attributes", "members"):
        if len(codec.dumps(parts)) > bytes_max:
            more.pop(key, None)
    return parts


def _more_of(error: QuorateError) -> dict[str, Any]:
    if isinstance(error, Moved):
        return {"host": error.host, "epoch": error.epoch}
    if isinstance(error, errors.OutcomeUnknown) and error.request_id:
        return {"request_id": error.request_id}
    if isinstance(error, errors.RunStarted):
        return {"run": error.run}
    if isinstance(error, errors.CompareFailed):
        return {"present": error.present}
    if isinstance(error, MailboxTimeout):  # it travels under the name of its base class
        classes = [class_name(MailboxTimeout), class_name(errors.MailboxFull)]
        return {IS_TIMEOUT: True, "classes": classes}
    if isinstance(error, OverloadTimeout | BreakerTimeout):
        return {IS_TIMEOUT: True}
    return {UNDO_WAITS: True} if vars(error).get(UNDO_WAITS) else {}


def error_of(parts: list[Any], depth: int = 0) -> QuorateError:
    """Return the error that `error_parts` described, with the program's own classes."""
    name, text, outcome, more = parts if len(parts) == 4 else [None] * 4
    if type(name) is not str or type(text) is not str:
        return errors.OutcomeUnknown("the other host reported an error that cannot be decoded")
    details = cast("dict[str, Any]", more) if isinstance(more, dict) else {}
    classes = TIMEOUT_REFUSALS if IS_TIMEOUT in details else _KNOWN
    error = _own_error(classes.get(name), text, outcome, details)
    if name == "AgentError" or "attributes" in details:
        members: list[QuorateError] = []
        with suppress(UsageError, TypeError, LookupError):  # malformed: it is not a group then
            encoded = details.get("members", ()) if depth < GROUP_DEPTH_MAX else ()
            members = [error_of(codec.loads(member), depth + 1) for member in encoded]
        error = rebuilt(error, details, members)
    if UNDO_WAITS in details:
        vars(error)[UNDO_WAITS] = details[UNDO_WAITS]
    return error


def _own_error(
    known: type[QuorateError] | None, text: str, outcome: Any, details: dict[str, Any]
) -> QuorateError:
    if known is AgentError:
        return AgentError(
            text, type=str(details.get("type", "")), traceback=str(details.get("traceback", ""))
        )
    if known is Moved:
        host = details.get("host", "")
        epoch = details.get("epoch", 0)
        return Moved(text, host=str(host), epoch=epoch if type(epoch) is int else 0)
    if known is errors.Refused and type(details.get("present")) is int:
        return errors.CompareFailed(text, details["present"])
    if known is None:
        known = errors.OutcomeUnknown if outcome == "unknown" else errors.NotCommitted
    error = known(text)
    if isinstance(error, errors.OutcomeUnknown):
        error.request_id = str(details.get("request_id", ""))
    if isinstance(error, errors.RunStarted):
        error.run = str(details.get("run", ""))
    if outcome in ("not_applied", "unknown", "applied") and outcome != error.outcome:
        error.outcome = outcome
    return error
