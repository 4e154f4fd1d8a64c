"""Builds the admin API's JSON responses from plain values."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from typing import Any

from aiohttp import web

from quorate.hosts.operations.problems import CONTENT_TYPE, RETRY_AFTER_S


def encoded(value: Any) -> bytes:
    """Encode one line of JSON. Lone surrogates, which a client may send, are escaped."""
    text = json.dumps(value, ensure_ascii=False) + "\n"
    return text.encode("utf-8", "backslashreplace")


def ok(value: Any, *, status: int = 200, headers: Mapping[str, str] | None = None) -> web.Response:
    """Return `value` as a JSON response. It ends in a newline, for use in a terminal."""
    return web.Response(
        body=encoded(value),
        charset="utf-8",
        status=status,
        headers=headers,
        content_type="application/json",
    )


async def name_server(request: web.Request, response: web.StreamResponse) -> None:
    """Add the common headers. `Server` tells the command that request IDs are supported."""
    response.headers["Server"] = "quorate"
    response.headers.setdefault("Cache-Control", "no-cache")
    response.headers["X-Content-Type-Options"] = "nosniff"


def refuse(problem: Mapping[str, Any], headers: Mapping[str, str] | None = None) -> web.Response:
    """Return a problem object as a response."""
    more = dict(headers or {})
    if problem["status"] == 503:
        more.setdefault("Retry-After", str(math.ceil(problem.get("retry_after") or RETRY_AFTER_S)))
    response = ok(problem, status=problem["status"], headers=more)
    response.content_type = CONTENT_TYPE
    return response
