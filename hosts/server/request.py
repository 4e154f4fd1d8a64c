"""An HTTP request, with what the server has learned about it."""

import asyncio
from collections.abc import Mapping
from typing import Any, Final

from aiohttp import web

from quorate.hosts.settings.roles import Token

COMMON_HEADERS: Final = {"Server": "quorate", "X-Content-Type-Options": "nosniff"}
"""`Server` tells the command that request IDs work."""


class Request(web.BaseRequest):
    """A request to the admin API. Attributes cost a fraction of aiohttp's keyed storage."""

    app: web.Application
    """Holds the routes, and the objects that all requests share."""
    match_info: web.UrlMappingMatchInfo
    handler_task: asyncio.Task[Any]
    timeout_s: float
    """The seconds that the handler may wait."""
    token: Token | None = None
    """None if the caller is unauthenticated. An open API gives an empty one of `admin`."""
    body: bytes | None = None
    """The body as it was sent, once it has been read."""
    fields: Mapping[str, Any] = {}
    """The parsed fields of the body."""
    trace_headers: Mapping[str, str] = {}
    is_late = False
    __hash__ = object.__hash__  # pyright: ignore[reportAssignmentType]

    def on_deadline(self, now: float) -> None:
        """Interrupt the handler."""
        self.is_late = True
        self.handler_task.cancel()

    def add_headers[R: web.StreamResponse](self, response: R) -> R:
        """Add the common and the trace headers to a response, before it is prepared."""
        headers = response.headers
        headers.update(COMMON_HEADERS)
        headers.setdefault("Cache-Control", "no-cache")
        if self.trace_headers:
            headers.update(self.trace_headers)
        return response
