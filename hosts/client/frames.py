"""Encodes and decodes the frames between a client and a host, in binary WebSocket messages.

Decoding returns well-formed frames or raises `Malformed`. The client numbers its calls. For each
call, the host sends any number of stream items (pieces) and then exactly one final frame. The
client reopens a flow control window as it reads the items.
"""

import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Annotated, Any, Final, NamedTuple

import msgspec
from msgspec import Meta, Struct

from quorate.core.values.codec import Malformed
from quorate.core.version import PREVIOUS_RELEASE

PATH: Final = "/v1/client"
PROTOCOL: Final = "quorate.2"
"""The WebSocket subprotocol, in which a message is a MessagePack list of frames."""

BODY_BYTES_MAX: Final = 33 << 20
"""Room for the largest arguments or result of a call."""
BATCH_FRAMES_MAX: Final = 256
BATCH_BYTES: Final = 64 << 10
"""A message takes no further frame once it has this size."""
MESSAGE_BYTES_MAX: Final = BODY_BYTES_MAX + 3 * BATCH_BYTES
CALLS_MAX: Final = 50_000
"""The most calls that one client has open on its host, where each takes a few kilobytes."""
CALLS_BYTES_MAX: Final = 64 << 20
"""The maximum total size of the arguments of those calls."""
WINDOW_BYTES: Final = 256 << 10
"""The flow control window: the unread items of one call can exceed this by one item at most."""
PIECE_BYTES: Final = 4096
"""The fixed cost of an item in the window, so that 64 small items fill it."""
CARRIED_BYTES_MAX: Final = 16 << 10
FENCE_BYTES_MAX: Final = 1 << 20
NAME_CHARS_MAX: Final = 64

CALL, CANCEL, READ = 1, 2, 3
PIECE, ANSWER, ERROR, DROPPED = 4, 5, 6, 7
"""DROPPED: the call was cancelled, and nothing is known of its outcome."""
HOSTS, LEAVING = 8, 9
"""Notices, which answer no call. HOSTS: (route, the admin address of each other member, or "").
LEAVING: the seconds for which the member still answers; further calls should go elsewhere."""
HEARTBEAT = 10
"""A notice that the host can serve. It spares an idle client its next pulse."""
CLIENT_HEADER: Final = "Quorate-Client"
"""The client's release, a space, and its percent-encoded name."""
ABOUT = 11
"""The first frame to a client: a map with the host's `release`, the names of its `calls`, its
`calls_max`, its `commands` version, and whether its group is `deliberate`. More keys may follow."""
TOLD = 12
"""A notice with the numbers of calls whose tells the client can forget. It follows for each tell
that was answered with True, which a client of the previous release never is. A pair of a
call's number and the host's number for its tell passes that tell on: see `PassedTell`."""
PROPOSE: Final = "group.propose"
UNTAGGED_CALLS: Final = (PROPOSE, "group.read")
"""The calls whose arguments are untagged (see `values.py`). So is the answer to a proposal."""
PATIENT_OPTION: Final = "stream"
"""The option whose presence makes a client's ask `PATIENT`. Its value is `WAIT_S` in
milliseconds."""

Number = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]


class Request(Struct, array_like=True, gc=False):
    """A frame from the client."""

    kind: Annotated[int, Meta(ge=CALL, le=READ)]
    id: Number
    amount: Number = 0
    """For CALL, the milliseconds until the deadline. For READ, the window bytes that were freed."""
    name: Annotated[str, Meta(max_length=NAME_CHARS_MAX)] = ""
    body: bytes = b""
    carried: Annotated[bytes, Meta(max_length=CARRIED_BYTES_MAX)] = b""
    """For CALL, the trace context (see `core/telemetry/tracing.py`)."""
    fence: Annotated[bytes, Meta(max_length=FENCE_BYTES_MAX)] = b""
    """For CALL, the claims on which its writes depend (see `core/system/fence.py`)."""


class Reply(Struct, array_like=True, gc=False):
    """A frame from the host, which includes the host's revision and applied index."""

    kind: Annotated[int, Meta(ge=PIECE, le=TOLD)]
    id: Number
    revision: Number
    applied_index: Number
    body: bytes


def _reader[F: (Request, Reply)](kind: type[F]) -> Callable[[Any], list[F]]:
    """Return a function from a message to its frames. It raises `Malformed`."""
    batch: Any = Annotated[list[kind], Meta(max_length=BATCH_FRAMES_MAX)]
    decode = msgspec.msgpack.Decoder[list[F]](batch).decode

    def read(data: Any) -> list[F]:
        try:
            return decode(data)
        except (msgspec.DecodeError, TypeError, ValueError, RecursionError) as error:
            raise Malformed(f"this is not a message of {PROTOCOL}: {error}") from error

    return read


_read_requests: Final = _reader(Request)
read_replies: Final = _reader(Reply)


def read_requests(data: Any) -> list[Request]:
    """Decode a client's message. Raises `Malformed`."""
    batch = _read_requests(data)
    # Each body has its own limit on items, so many large ones would stall the host together.
    if len(data) > BATCH_BYTES and sum(len(frame.body) for frame in batch[:-1]) > BATCH_BYTES:
        raise Malformed(f"a message has a further frame after {BATCH_BYTES} bytes")
    return batch


def write(batch: Sequence[Request] | Sequence[Reply]) -> bytes:
    """Encode a message with `BATCH_FRAMES_MAX` frames at most."""
    return msgspec.msgpack.encode(batch)


def is_supported(release: str) -> bool:
    """Return whether an announced release is `PREVIOUS_RELEASE` or later."""
    return _numbers(release) >= _numbers(PREVIOUS_RELEASE)


class PassedTell(NamedTuple):
    """A tell that another host still had when the client's host stopped."""

    origin: str
    """The host that stopped."""
    number: int
    """That host's number for the tell."""


@lru_cache(maxsize=16)
def keeps_tells(release: str) -> bool:
    """Return whether a client of this release understands `TOLD`."""
    return _numbers(release) >= [0, 6]


@lru_cache(maxsize=16)
def checks_pool_size(release: str) -> bool:
    """Return whether a host of this release accepts the option `POOL_SIZE`."""
    return _numbers(release) >= [0, 6]


def _numbers(release: str) -> list[int]:
    match = re.match(r"([0-9]{1,9})\.([0-9]{1,9})", release)
    return [int(number) for number in match.groups()] if match else []


def route_of(client: Any, member: Any) -> list[Any]:
    """Describe a connection by its socket addresses. Both ends agree unless a proxy is between."""
    return [*(client or ())[:2], *(member or ())[:2]]
