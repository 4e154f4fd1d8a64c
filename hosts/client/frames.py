"""Encodes and decodes the frames between a client and a host, one per binary WebSocket message.

Decoding returns a well-formed frame or raises `Malformed`. The client numbers its calls. For each
call, the host sends any number of stream items (pieces) and then exactly one final frame. The
client reopens a flow control window as it reads the items.
"""

from __future__ import annotations

import re
from typing import Any, Final, NamedTuple, cast

from quorate.core.values import codec
from quorate.core.values.codec import Malformed
from quorate.core.version import PREVIOUS_RELEASE

PATH: Final = "/v1/client"
PROTOCOL: Final = "quorate.1"
"""The WebSocket subprotocol. An incompatible change to frames or calls needs a new one."""
PROTOCOLS: Final = (f"{PROTOCOL}.large", PROTOCOL)
"""Both mean the same here. Release 0.4.0 sends large bodies only under the first."""

BODY_BYTES_MAX: Final = 33 << 20
"""Room for the largest arguments or result of a call."""
FRAME_BYTES_MAX: Final = BODY_BYTES_MAX + (17 << 10)
CALLS_MAX: Final = 50_000
"""The most calls that one client has open on its host, where each takes a few kilobytes."""
CALLS_BYTES_MAX: Final = 64 << 20
"""The maximum total size of the arguments of those calls."""
WINDOW_BYTES: Final = 256 << 10
"""The flow control window: the unread items of one call can exceed this by one item at most."""
PIECE_BYTES: Final = 4096
"""The fixed cost of an item in the window, so that 64 small items fill it."""
FIELDS_MIN: Final = 5
CARRIED_BYTES_MAX: Final = 16 << 10
NUMBER_BITS: Final = 63
NAME_CHARS_MAX: Final = 64

CALL, CANCEL, READ = 1, 2, 3
PIECE, ANSWER, ERROR, DROPPED = 4, 5, 6, 7
"""DROPPED: the call was cancelled, and nothing is known of its outcome."""
HOSTS, LEAVING = 8, 9
"""Notices, which answer no call. HOSTS: (route, admin addresses of the other members). LEAVING: the
seconds for which the member still answers; the client should send further calls elsewhere."""
HEARTBEAT = 10
"""A notice that the host can serve. It spares an idle client its next pulse."""
NOTICE_HEADERS: Final = {"Quorate-Notices": "1", "Quorate-Heartbeats": "1"}
"""A host of 0.4.0 sends notices only to a client that sends these."""
CLIENT_HEADER: Final = "Quorate-Client"
"""The client's release, a space, and its percent-encoded name."""
ABOUT = 11
"""The first frame to a client: a map with the host's `release`, the names of its `calls`, and its
`calls_max`. Later releases may add keys."""
PATIENT_OPTION: Final = "stream"
"""The option whose presence makes a client's ask `PATIENT`. Its value is `WAIT_S` in
milliseconds."""
REPLIES: Final = (PIECE, ANSWER, ERROR, DROPPED, HOSTS, LEAVING, HEARTBEAT, ABOUT)


class Request(NamedTuple):
    """A frame from the client."""

    kind: int
    id: int
    amount: int = 0
    """For CALL, the milliseconds until the deadline. For READ, the window bytes that were freed."""
    name: str = ""
    body: bytes = b""
    carried: bytes = b""
    """For CALL, the trace context (see `core/telemetry/tracing.py`). Omitted if it is empty."""
    fence: bytes = b""
    """For CALL, the claims on which its writes depend (see `core/system/fence.py`). Omitted if it
    is empty, and for a host of 0.4.0."""


class Reply(NamedTuple):
    """A frame from the host, which includes the host's revision and applied index."""

    kind: int
    id: int
    revision: int
    applied_index: int
    body: bytes


def is_supported(release: str) -> bool:
    """Return whether an announced release is `PREVIOUS_RELEASE` or later."""
    return _numbers(release) >= _numbers(PREVIOUS_RELEASE)


def _numbers(release: str) -> list[int]:
    match = re.match(r"([0-9]{1,9})\.([0-9]{1,9})", release)
    return [int(number) for number in match.groups()] if match else []


def route_of(client: Any, member: Any) -> list[Any]:
    """Describe a connection by its socket addresses. Both ends agree unless a proxy is between."""
    return [*(client or ())[:2], *(member or ())[:2]]


def write(frame: Request | Reply) -> bytes:
    fields = list(frame)
    while len(fields) > FIELDS_MIN and not fields[-1]:
        fields.pop()
    return codec.dumps(fields)


def read_request(data: object) -> Request:
    """Decode a frame from a client. Raises `Malformed`."""
    types: list[type] = [int, int, int, str, bytes, bytes, bytes]
    request = Request(*_fields(data, (CALL, CANCEL, READ), types))
    if len(request.carried) > CARRIED_BYTES_MAX:
        raise Malformed("the trace context of a call is too large")
    return request


def read_reply(data: object) -> Reply:
    """Decode a frame from a host. Raises `Malformed`."""
    return Reply(*_fields(data, REPLIES, [int, int, int, int, bytes]))


def _fields(data: object, kinds: tuple[int, ...], types: list[type]) -> list[Any]:
    if not isinstance(data, bytes) or len(data) > FRAME_BYTES_MAX:
        raise Malformed(f"a frame is a binary message of up to {FRAME_BYTES_MAX} bytes")
    found = codec.loads(data, depth_max=2)
    fields = cast("list[Any]", found) if type(found) is list else []
    if list(map(type, fields)) != types[: max(len(fields), FIELDS_MIN)] or fields[0] not in kinds:
        raise Malformed(f"this is not a frame of {PROTOCOL}")
    for field in fields:
        if type(field) is int and not 0 <= field < 1 << NUMBER_BITS:
            raise Malformed("a number in a frame is out of range")
        if type(field) is str and len(field) > NAME_CHARS_MAX:
            raise Malformed("the name of a call is too long")
    return fields
