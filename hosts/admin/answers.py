"""Answers: plain values as JSON responses. Knows aiohttp's response and nothing of the host."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from aiohttp import web

from quorate.hosts.admin.problems import CONTENT_TYPE, RETRY_AFTER_S
from quorate.hosts.admin.values import to_json


def encoded(value: Any) -> bytes:
    """One line of JSON; half a surrogate pair, which a stranger may send, as an escape."""
    text = json.dumps(value, ensure_ascii=False) + "\n"
    return text.encode("utf-8", "backslashreplace")


def ok(value: Any, *, status: int = 200, headers: Mapping[str, str] | None = None) -> web.Response:
    """`value` as JSON, one line that ends in a newline so that a terminal stays tidy."""
    return web.Response(
        body=encoded(value),
        charset="utf-8",
        status=status,
        headers=headers,
        content_type="application/json",
    )


def page(name: str, items: Sequence[Any], after: str | None) -> web.Response:
    """A part of a list. `after`: where the next begins; None: this is the last."""
    return ok({name: items, "more": bool(after), "after": after or None})


def first_of(name: str, found: Sequence[Any], limit: int) -> web.Response:
    """The page of who asked for one more than `limit`: texts, or rows with a name."""
    last: Any = found[limit - 1] if len(found) > limit else ""
    return page(name, to_json(found[:limit]), last if isinstance(last, str) else last["name"])


async def name_server(request: web.Request, response: web.StreamResponse) -> None:
    """Before the headers leave. By `Server` a command knows that request ids are understood."""
    response.headers["Server"] = "quorate"
    response.headers.setdefault("Cache-Control", "no-cache")
    response.headers["X-Content-Type-Options"] = "nosniff"


def refuse(problem: Mapping[str, Any], headers: Mapping[str, str] | None = None) -> web.Response:
    """A problem object as a response."""
    more = dict(headers or {})
    if problem["status"] == 503:
        more.setdefault("Retry-After", str(RETRY_AFTER_S))
    return web.Response(
        body=encoded(problem),
        charset="utf-8",
        status=problem["status"],
        headers=more,
        content_type=CONTENT_TYPE,
    )
