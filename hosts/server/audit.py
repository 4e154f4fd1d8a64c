"""The admin API's audit log and counters: every administrative change, and every refusal.

A log line gives the name and role of the token, the source address and the operation, and never a
secret, a value or an argument.

Lines that an unauthenticated client can cause are rate-limited, followed by a count of
the suppressed ones.
"""

import asyncio
import logging
import re
from collections.abc import Callable, Iterable, Mapping
from functools import cache
from typing import Any, Final

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from quorate.core.telemetry.error_logging import WINDOW_S, LogThrottle
from quorate.core.wire.address import join
from quorate.hosts.server.request import Request

log = logging.getLogger("quorate.admin")
audit_log = logging.getLogger("quorate.admin.orders")
"""The audit log. It defaults to INFO, so it is kept even if the application logs only warnings."""

TRACE: web.AppKey[AuditLog] = web.AppKey("trace")
LOGGED_FIELDS: Final = (
    *("id", "address", "role", "to", "host", "strategy", "undo"),
    *("class", "name", "method", "text", "key", "ttl", "bytes", "seconds"),
)
"""The body fields that identify a write's target. Arguments and values are never logged."""

DATA_WRITES: Final = re.compile(
    r"""(api\.)?( kv\.(put|delete) | leases\.\w+ | group\.propose | stores?\.(put|delete|change)
    | agents\.(start|stop|call|ask|tell|stream|update_meta|keep_dead|keep_dead_tell)
    | (jobs|queues|topics?)\.(put|put_many|publish|take|exchange|report|settle)
    | (queues|topics)\.(done|fail|extend|release) | runs?\.(start|start_keyed|send) )""",
    re.VERBOSE,
)
"""The operations that an application calls in its ordinary work. All others are administrative."""
_is_data_write: Final = cache(DATA_WRITES.fullmatch)

TEXT_CHARS_MAX: Final = 300


def _sometimes(what: str) -> LogThrottle[str]:
    return LogThrottle(
        lambda text: log.warning("%s: %s", what, text),
        lambda count, _: f"{count} more of these within {WINDOW_S:g} s",
        lambda seconds, then: asyncio.get_running_loop().call_later(seconds, then),
    )


class AuditLog:
    """The audit log and counters of one admin server. `logs_data` includes the `DATA_WRITES`."""

    def __init__(self, *, logs_data: bool = False) -> None:
        self._logs_data = logs_data
        if audit_log.level == logging.NOTSET:
            audit_log.setLevel(logging.INFO)
        self._refusals = _sometimes("refused")
        self._broken = _sometimes("not understood")
        self._changes = self._refused = self._not_understood = 0
        self.http = logging.Logger("quorate.admin.http", logging.ERROR)
        """The HTTP server's logger, which gets a traceback for each malformed request."""
        self.http.addHandler(_ServerLogHandler(self.not_understood))

    def count(self, operation: str) -> bool:
        """Count a write request, and return whether to pass it to `log_write`."""
        self._changes += 1
        return self._logs_data or not _is_data_write(operation)

    def log_write(self, request: Request, who: str, end: object) -> None:
        """Log a write request. `who` describes the token, and `end` the result."""
        audit_log.info("%s from %s, %s: %s", _what(request), address_of(request), who, end)

    def refused(self, request: Request, why: str) -> None:
        """Log a request that was not authorized."""
        self._refused += 1
        self._refusals.line(f"{_what(request)} from {address_of(request)}: {why}")

    def turned_away(self, peer: Any, why: str) -> None:
        """Log a rejected connection. `peer` is the socket's remote address."""
        self._refused += 1
        self._refusals.line(f"a connection from {join(peer[0], peer[1])}: {why}")

    def not_understood(self, text: str) -> None:
        """Log a client that did not speak valid HTTP or TLS."""
        self._not_understood += 1
        self._broken.line(text[:TEXT_CHARS_MAX])

    def close(self) -> None:
        """Flush the pending summaries of suppressed lines."""
        self._refusals.flush()
        self._broken.flush()

    def statistics(self) -> dict[str, int]:
        return {
            "orders_total": self._changes,
            "refused_total": self._refused,
            "not_understood_total": self._not_understood,
        }


class _ServerLogHandler(logging.Handler):
    """Reduces client-caused errors to one line. Other errors are bugs and keep their traceback."""

    def __init__(self, write: Callable[[str], None]) -> None:
        super().__init__()
        self._write_line = write

    def emit(self, record: logging.LogRecord) -> None:
        error = record.exc_info[1] if record.exc_info else None
        text = record.getMessage()
        if isinstance(error, HttpProcessingError | ConnectionError):
            self._write_line(f"{text}: {type(error).__name__}")
        else:
            log.error(text, exc_info=record.exc_info)


def address_of(request: Request) -> str:
    """Return the client's address and port, for correlation with other logs."""
    peer: Any = request.get_extra_info("peername")
    return join(peer[0], peer[1]) if peer else "a disconnected client"


def _what(request: Request) -> str:
    """Describe a request by its method, raw path and identifying body fields."""
    path = request.rel_url.raw_path[:TEXT_CHARS_MAX]
    return " ".join((request.method, path, *target_of(request.fields, LOGGED_FIELDS)))


def target_of(fields: Mapping[str, Any], names: Iterable[str]) -> list[str]:
    """Return `name=value` for each of the identifying fields `names` that is given."""
    return [f"{name}={fields[name]!r:.100}" for name in names if fields.get(name) is not None]
