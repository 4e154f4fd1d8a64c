"""Parses requests into plain values, with errors that name the invalid parameter.

Parsing in one place keeps the errors consistent. An unknown query parameter is an error.
"""

from __future__ import annotations

import asyncio
import re
import zlib
from collections.abc import Collection
from contextlib import nullcontext

from aiohttp import web

from quorate.core.errors import LimitExceeded, UsageError
from quorate.hosts.node.host import Host
from quorate.hosts.operations.operation import BINARY, EVENTS
from quorate.hosts.server.etag_preconditions import Tags, tags_of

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
BODY: web.RequestKey[bytes] = web.RequestKey("body")
SPENT_S: web.RequestKey[float] = web.RequestKey("spent_s")
"""How much of the request's timeout was used before its handler started."""
OPERATION_TIMEOUT_S: web.RequestKey[float | None] = web.RequestKey("operation_timeout_s")


def timeout_s(request: web.Request) -> float:
    """Return the request's timeout in seconds, from `?timeout=` or `Request-Timeout`."""
    text = request.query.get("timeout") or request.headers.get("Request-Timeout")
    if text is None:
        text = str(request.get(OPERATION_TIMEOUT_S) or TIMEOUT_DEFAULT_S)
    try:
        seconds = float(text)
    except ValueError:
        seconds = 0.0
    if not 0 < seconds <= TIMEOUT_MAX_S:
        raise UsageError(
            f"timeout={text!r}: expected seconds, more than 0 and at most {TIMEOUT_MAX_S:g}"
        )
    return max(seconds - request.get(SPENT_S, 0.0), seconds / 10)


def wants_events(request: web.Request) -> bool:
    """Whether the client asked for server-sent events."""
    accepted = ",".join(request.headers.getall("Accept", ())).lower().replace(" ", "").split(",")
    return any(one.startswith(EVENTS) and not re.search(r";q=0\.?0*$", one) for one in accepted)


def is_raw(request: web.Request) -> bool:
    """Whether the body is declared as bytes. A body without a Content-Type is JSON."""
    return request.headers.get("Content-Type", "").lower().startswith(BINARY)


def is_number(text: str) -> bool:
    """Whether `text` is a non-negative integer that is short enough for 64 bits."""
    return text.isascii() and text.isdigit() and len(text) <= 18


def integer(request: web.Request, name: str, *, least: int = 0) -> int | None:
    """Return the query parameter `name` as an integer, or None if it is absent."""
    text = request.query.get(name)
    if text is None:
        return None
    if not is_number(text) or int(text) < least:
        raise UsageError(f"{name}={text!r}: expected a whole number, at least {least}")
    return int(text)


def flag(request: web.Request, name: str) -> bool:
    """Return the query parameter `name`, which is present, as a boolean."""
    text = request.query[name]
    if text not in ("true", "false"):
        raise UsageError(f"{name}={text!r}: expected one of true, false")
    return text == "true"


def request_id(request: web.Request) -> str | None:
    """Return the `Idempotency-Key` header without any quotes, or None if it is absent."""
    text = request.headers.get("Idempotency-Key")
    if text is None:
        return None
    return text[1:-1] if len(text) > 1 and text[0] == text[-1] == '"' else text


def tags(request: web.Request, header: str) -> Tags | None:
    """Return the tags in `If-Match` or `If-None-Match`, or None if the header is absent."""
    return tags_of(header, request.headers.getall(header, ()))


def only(request: web.Request, *names: str, repeated: Collection[str] = ()) -> None:
    """Reject query parameters other than `names` and `timeout`, so that typos are noticed.

    Only those in `repeated` may have several values.
    """
    unknown = sorted(set(request.query) - {*names, "timeout"})
    if unknown:
        known = ", ".join((*names, "timeout"))
        raise UsageError(f"unknown query parameter {unknown[0]!r}: this resource takes {known}")
    for name in request.query:
        if name not in repeated and len(set(request.query.getall(name))) > 1:
            raise UsageError(f"the query parameter {name!r} has two values: give one")


def coding(request: web.Request) -> str:
    return ",".join(request.headers.getall("Content-Encoding", ())).lower() or "identity"


def _unpacked(data: bytes, coding: str) -> bytes:
    unpacker = zlib.decompressobj(WINDOW_BITS[coding])
    plain = unpacker.decompress(data, BODY_BYTES_MAX + 1)
    if len(plain) > BODY_BYTES_MAX:
        raise web.HTTPRequestEntityTooLarge(BODY_BYTES_MAX, len(plain))
    if not unpacker.eof or unpacker.unused_data:
        raise zlib.error("not exactly one complete stream")
    return plain


async def body(request: web.Request) -> bytes:
    """Return the decompressed request body, which may have at most `BODY_BYTES_MAX` bytes."""
    try:
        if BODY not in request:  # The request's own cache could not be cleared afterwards.
            size_bytes = request.content_length
            is_large = request.body_exists and (size_bytes is None or size_bytes > SMALL_BODY_BYTES)
            async with request.app[UPLOADS] if is_large else nullcontext():
                request[BODY] = await request.clone().read()
        data = request[BODY]
        return _unpacked(data, coding(request)) if data and coding(request) != "identity" else data
    except web.HTTPRequestEntityTooLarge as error:
        raise LimitExceeded(f"the request body is over {BODY_BYTES_MAX} bytes") from error
    except (web.RequestPayloadError, ConnectionError, zlib.error) as error:
        raise UsageError("the body is truncated, or does not match its Content-Encoding") from error
