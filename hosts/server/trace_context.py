"""Propagates the trace context and correlation ID of a request.

Each request uses only its own headers, regardless of earlier requests on the connection, and the
response reports the IDs. A malformed header is ignored.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from aiohttp import web

from quorate.core.telemetry import tracing
from quorate.hosts.server.request import Request

Handle = Callable[[Request], Awaitable[web.StreamResponse]]
WITHOUT_SPAN: Final = ("", "/livez", "/readyz", "/metrics", "/v1/client")


def traced(request: Request, handle: Handle) -> Awaitable[web.StreamResponse]:
    """Handle an admitted request within its trace context."""
    headers = request.headers
    is_given = "traceparent" in headers or tracing.ID_HEADER in headers
    carried = tracing.from_headers(headers) if is_given else None
    if carried is None and not tracing.in_use():
        return handle(request)
    return _in_span(request, handle, carried)


async def _in_span(request: Request, handle: Handle, carried: object) -> web.StreamResponse:
    resource = request.match_info.route.resource
    route = "" if resource is None else resource.canonical
    name = "" if route in WITHOUT_SPAN else f"{request.method} {route}"
    about = {"http.request.method": request.method, "http.route": route}
    with tracing.handling(carried, name, "server", about.copy) as span:
        request.trace_headers = tracing.trace_headers()
        response = await handle(request)
        if span is not None:
            span.answered(response.status)
        return response
