"""Parses requests into plain values, with errors that name the invalid parameter.

Parsing in one place keeps the errors consistent. An unknown query parameter is an error.
"""

import asyncio
import re
import zlib
from collections.abc import Mapping
from contextlib import nullcontext

from aiohttp import web

from quorate.core.errors import LimitExceeded, UsageError
from quorate.hosts.node.host import Host
from quorate.hosts.operations.fields import Field
from quorate.hosts.operations.operation import BINARY, EVENTS, Operation
from quorate.hosts.server.request import Request

TIMEOUT_DEFAULT_S = 5
TIMEOUT_MAX_S = 3600.0
BODY_BYTES_MAX = 4 << 20
WINDOW_BITS = {
    "gzip": 16 + zlib.MAX_WBITS,
    "x-gzip": 16 + zlib.MAX_WBITS,
    "deflate": zlib.MAX_WBITS,
}
"""How zlib is told the format of each Content-Encoding."""
UPLOADS_MAX = 32
SMALL_BODY_BYTES = 128 << 10
CODINGS = ("identity", *WINDOW_BITS)

HOST: web.AppKey[Host] = web.AppKey("host")
UPLOADS: web.AppKey[asyncio.Semaphore] = web.AppKey("uploads")
"""Limits how many large bodies are read at once, or slow senders would exhaust the memory."""


def timeout_s(request: Request, operation: Operation) -> float:
    """Return the request's timeout in seconds, from `?timeout=` or `Request-Timeout`."""
    in_query = request.query_string and request.query.get("timeout")
    text = in_query or request.headers.get("Request-Timeout")
    if text is None or not operation.reads_timeout:
        return float(operation.timeout_s or TIMEOUT_DEFAULT_S)
    try:
        seconds = float(text)
    except ValueError:
        seconds = 0.0
    if not 0 < seconds <= TIMEOUT_MAX_S:
        raise UsageError(
            f"timeout={text!r}: expected seconds, more than 0 and at most {TIMEOUT_MAX_S:g}"
        )
    return seconds


def wants_events(request: Request) -> bool:
    """Whether the client asked for server-sent events."""
    accepted = ",".join(request.headers.getall("Accept", ())).lower().replace(" ", "").split(",")
    return any(one.startswith(EVENTS) and not re.search(r";q=0\.?0*$", one) for one in accepted)


def is_raw(request: Request) -> bool:
    """Whether the body is declared as bytes. A body without a Content-Type is JSON."""
    return request.headers.get("Content-Type", "").lower().startswith(BINARY)


def is_number(text: str) -> bool:
    """Whether `text` is a non-negative integer that is short enough for 64 bits."""
    return text.isascii() and text.isdigit() and len(text) <= 18


def request_id(request: Request) -> str | None:
    """Return the `Idempotency-Key` header without any quotes, or None if it is absent."""
    text = request.headers.get("Idempotency-Key")
    if text is None:
        return None
    return text[1:-1] if len(text) > 1 and text[0] == text[-1] == '"' else text


def only(request: Request, fields: Mapping[str, Field]) -> None:
    """Reject query parameters other than `fields` and `timeout`, so that typos are noticed.

    Only a list may have several values.
    """
    known = (*fields, "timeout")
    if unknown := set(request.query).difference(known):
        takes = ", ".join(known)
        raise UsageError(f"unknown query parameter {min(unknown)!r}: this resource takes {takes}")
    for name in request.query:
        is_repeated = len(set(request.query.getall(name))) > 1
        if is_repeated and (name not in fields or fields[name].kind != list[str]):
            raise UsageError(f"the query parameter {name!r} has two values: give one")


def coding(request: Request) -> str:
    return ",".join(request.headers.getall("Content-Encoding", ())).lower() or "identity"


def _check_size(data: bytes | bytearray) -> None:
    if len(data) > BODY_BYTES_MAX:
        raise LimitExceeded(f"the request body is over {BODY_BYTES_MAX} bytes")


def _unpacked(data: bytes, coding: str) -> bytes:
    if not data or coding == "identity":
        return data
    unpacker = zlib.decompressobj(WINDOW_BITS[coding])
    plain = unpacker.decompress(data, BODY_BYTES_MAX + 1)
    _check_size(plain)
    if not unpacker.eof or unpacker.unused_data:
        raise zlib.error("not exactly one complete stream")
    return plain


async def _upload(request: Request) -> bytes:
    is_large = request.content_length is None or request.content_length > SMALL_BODY_BYTES
    data = bytearray()
    async with request.app[UPLOADS] if is_large else nullcontext():
        while chunk := await request.content.readany():
            data += chunk
            _check_size(data)
    return data.take_bytes()


async def body(request: Request) -> bytes:
    """Return the decompressed request body, which may have at most `BODY_BYTES_MAX` bytes."""
    try:
        if request.body is None:  # The request's own cache could not be cleared afterwards.
            content = request.content
            # Most bodies arrive with their headers.
            request.body = content.read_nowait() if content.is_eof() else await _upload(request)
            _check_size(request.body)
        return _unpacked(request.body, coding(request))
    except (web.RequestPayloadError, ConnectionError, zlib.error) as error:
        raise UsageError("the body is truncated, or does not match its Content-Encoding") from error
