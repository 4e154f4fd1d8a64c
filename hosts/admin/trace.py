"""What the log and the counters say of those who ask: every order, and who was refused.

The law of this file: a line says who, from where and what, and never a token, a value or an
argument. What a stranger can cause is said a few times a minute, and then how often it happened.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Any, Final

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from quorate.core.sparing import WINDOW_S, Sometimes
from quorate.core.wire.address import join

log = logging.getLogger("quorate.admin")
orders = logging.getLogger("quorate.admin.orders")
"""Its own level, so that orders are kept where else only warnings are; a program may change it."""

TRACE: web.AppKey[Trace] = web.AppKey("trace")
FIELDS: web.RequestKey[dict[str, Any]] = web.RequestKey("fields")
"""Where a request keeps the fields of its body."""
TOLD: Final = (
    *("id", "address", "role", "to", "host", "strategy", "undo"),
    *("class", "name", "method", "text", "key", "ttl"),
)
"""The fields that say what an order is about; arguments and values are nobody's business."""

TEXT_CHARS_MAX: Final = 300


def _sometimes(what: str) -> Sometimes[str]:
    return Sometimes(
        lambda text: log.warning("%s: %s", what, text),
        lambda count, _: f"{count} more of these within {WINDOW_S:g} s",
        lambda seconds, then: asyncio.get_running_loop().call_later(seconds, then),
    )


class Trace:
    """Of one admin server."""

    def __init__(self) -> None:
        if orders.level == logging.NOTSET:
            orders.setLevel(logging.INFO)
        self._refusals = _sometimes("refused")
        self._broken = _sometimes("not understood")
        self._orders = self._refused = self._not_understood = 0
        self.http = logging.Logger("quorate.admin.http", logging.ERROR)
        """For the HTTP server, which has a traceback for each request that is none."""
        self.http.addHandler(_Into(self.not_understood))

    def order(self, request: web.Request, who: str, end: object) -> None:
        """Something was to be changed. `who`: by which token; `end`: how it ended."""
        self._orders += 1
        if orders.isEnabledFor(logging.INFO):
            where = address_of(request)
            orders.info("%s from %s, %s: %s", _what(request), where, who, end)

    def refused(self, request: web.Request, why: str) -> None:
        """Somebody may not ask."""
        self._refused += 1
        self._refusals.line(f"{_what(request)} from {address_of(request)}: {why}")

    def turned_away(self, peer: Any, why: str) -> None:
        """Somebody was not let in. `peer`: the address of the socket."""
        self._refused += 1
        self._refusals.line(f"a connection from {join(peer[0], peer[1])}: {why}")

    def not_understood(self, text: str) -> None:
        """Somebody speaks something else than HTTP, or no TLS."""
        self._not_understood += 1
        self._broken.line(text[:TEXT_CHARS_MAX])

    def close(self) -> None:
        """Say what was not said yet."""
        self._refusals.flush()
        self._broken.flush()

    def statistics(self) -> dict[str, int]:
        return {
            "orders_total": self._orders,
            "refused_total": self._refused,
            "not_understood_total": self._not_understood,
        }


class _Into(logging.Handler):
    """What a stranger caused becomes one line; anything else is our bug, and told whole."""

    def __init__(self, say: Callable[[str], None]) -> None:
        super().__init__()
        self._say = say

    def emit(self, record: logging.LogRecord) -> None:
        error = record.exc_info[1] if record.exc_info else None
        text = record.getMessage()
        if isinstance(error, HttpProcessingError | ConnectionError):
            self._say(f"{text}: {type(error).__name__}")
        else:
            log.error(text, exc_info=record.exc_info)


def address_of(request: web.Request) -> str:
    """Where a request comes from: the address, and the port, by which other logs know it."""
    transport = request.transport
    peer: Any = None if transport is None else transport.get_extra_info("peername")
    return join(peer[0], peer[1]) if peer else "somebody who has gone"


def _what(request: web.Request) -> str:
    """`PUT /v1/kv/x`, as it was written, and the fields of the body that say what is meant."""
    fields: dict[str, Any] = request.get(FIELDS) or {}
    shown = [f"{name}={fields[name]!r:.100}" for name in TOLD if fields.get(name) is not None]
    return " ".join((request.method, request.rel_url.raw_path[:TEXT_CHARS_MAX], *shown))
