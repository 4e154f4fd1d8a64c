"""Answers: plain values as JSON responses. Knows aiohttp's response and nothing of the host."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypeVar

from aiohttp import web

from quorate.core.pages import cut
from quorate.hosts.admin.problems import CONTENT_TYPE, RETRY_AFTER_S
from quorate.hosts.admin.values import to_json

LIST_BYTES_MAX = 4 << 20
"""The rows of one page, before they are written as JSON."""

T = TypeVar("T")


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


def fitting(rows: Iterable[T], limit: int) -> tuple[list[T], bool]:
    """Return the rows that fit into one answer, and whether some were left out."""
    return cut(rows, limit, LIST_BYTES_MAX)


def first_of(
    name: str, found: Iterable[Any], limit: int, *, key: str = "name", more: bool = False
) -> web.Response:
    """Answer with as many of `found` as fit into a page.

    Args:
        name: The field that holds the rows.
        found: Strings, or rows with the field `key`. One more than `limit` shows that more follow.
        limit: The most rows.
        key: The field by which the next page starts.
        more: Whether rows follow after all of `found`.
    """
    rows, is_cut = fitting(found, limit)
    last: Any = rows[-1] if rows and (more or is_cut) else ""
    return page(name, to_json(rows), last if isinstance(last, str) else last[key])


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
