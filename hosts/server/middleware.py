"""The middleware for every request: authentication, authorization, deadlines and error responses.

Invariants: If tokens are configured, every operation that is not `open` needs a token with a
sufficient role. Cross-origin browser requests are refused. Every request except a stream ends by
its deadline. An exception becomes a problem with an `outcome`, which is `unknown` for an unexpected
error in a write. Writes and refusals are logged through `AuditLog`.
"""

import asyncio
import logging
from collections.abc import Mapping
from functools import lru_cache, partial
from typing import Any, cast
from urllib.parse import unquote

from aiohttp import web

from quorate.core.errors import (
    Forbidden,
    OutcomeUnknown,
    QuorateError,
    Stopped,
    Timeout,
    Unavailable,
)
from quorate.core.group.deadlines import Deadlines
from quorate.core.system.clock import SystemClock
from quorate.core.wire.address import is_loopback
from quorate.hosts.node.host import Host
from quorate.hosts.operations.cluster import admin_address_of
from quorate.hosts.operations.operation import Operation
from quorate.hosts.operations.problems import plain, problem
from quorate.hosts.server import idempotency
from quorate.hosts.server.audit import TRACE, AuditLog
from quorate.hosts.server.connections import ClientConnections
from quorate.hosts.server.listener import visit_of
from quorate.hosts.server.parsing import (
    CODINGS,
    HOST,
    coding,
    request_id,
    timeout_s,
    wants_events,
)
from quorate.hosts.server.request import Request
from quorate.hosts.server.response_budget import RESPONSES
from quorate.hosts.server.responses import refuse
from quorate.hosts.server.tokens import Tokens
from quorate.hosts.server.trace_context import Handle, traced
from quorate.hosts.settings.roles import Token, demand

log = logging.getLogger("quorate.admin")

CLIENT_CONNECTIONS: web.AppKey[ClientConnections] = web.AppKey("guests")
ANYONE = Token(b"", "admin")
SAFE = frozenset({"GET", "HEAD", "OPTIONS"})
GRACE_S = 0.5
"""The middleware's deadline is this much later than the host's, which gives a better error."""


def without_port(host: str) -> str:
    """`[::1]:7501` -> `::1`. Never raises, because the input is untrusted."""
    name, colon, port = host.rpartition(":")
    return (name if colon and port.isdigit() else host).strip("[]")


@lru_cache(maxsize=16)
def _is_local(host: str) -> bool:
    """Parsing an address costs more than all other checks, and callers repeat the same few."""
    return is_loopback(without_port(host))


class Middleware:
    """Routes and checks every request of `app`, and turns errors into responses.

    It stands in for the application's own dispatch, which takes a tenth of a request's time.
    """

    def __init__(self, app: web.Application, tokens: Tokens, operations: Mapping[str, Operation]):
        """`operations` is keyed by route name."""
        self._app, self._router, self._tokens = app, app.router, tokens
        self._operations = {route: operations[route.name or ""] for route in app.router.routes()}
        self._connections, self._responses = app[CLIENT_CONNECTIONS], app[RESPONSES]
        self._trace = app[TRACE]
        self._deadlines = Deadlines(SystemClock(), asyncio.get_running_loop())

    async def handle(self, request: Any) -> web.StreamResponse:
        """Return the response to a `Request`."""
        request.app = self._app
        found = request.match_info = await self._router.resolve(request)
        if request.headers.get("Expect"):
            try:
                await found.expect_handler(request)
            except web.HTTPException as error:
                return request.add_headers(_http_problem(error))
        operation, connections = self._operations.get(found.route), self._connections
        if visit := visit_of(request):  # There is none if the client has already disconnected.
            connections.begin(visit)
        try:
            response = (
                _stranger(request, self._tokens, operation, self._trace)
                or _unclear(request)
                or (operation and _not_heeded(request, operation))
                or await traced(request, partial(self._answer, operation))
            )
        finally:
            if visit:
                connections.end(visit, known=request.token is not None)
            request.body, request.fields = b"", {}  # An idle connection keeps its last request.
        if connections.is_closing:
            response.force_close()
        request.add_headers(response)
        return await self._responses.send(request, visit, response) if visit else response

    async def _answer(self, operation: Operation | None, request: Request) -> web.StreamResponse:
        response: web.StreamResponse | None = None
        handle: Any = request.match_info.handler
        try:
            if operation is None:
                return await handle(request)
            if operation.compares_requests and (key := request_id(request)) is not None:
                handle = partial(idempotency.checked, operation, handle, key)
            request.timeout_s = timeout_s(request, operation)
            if operation.stream or (operation.events and wants_events(request)):
                assert request.token is not None
                with self._tokens.streaming(request.token, partial(_disconnect, request)):
                    response = await handle(request)
            else:
                response = await self._in_time(operation, request, handle)
        except Exception as error:
            response = _refusal(request, error)
        finally:
            if operation and operation.is_audited and self._trace.count(operation.name):
                end = "no answer was given" if response is None else response.status
                self._trace.log_write(request, _who(request, self._tokens), end)
        assert response is not None
        return response

    async def _in_time(
        self, operation: Operation, request: Request, handle: Handle
    ) -> web.StreamResponse:
        """Run a handler until its deadline. All requests share one timer."""
        request.handler_task = task = cast("asyncio.Task[Any]", asyncio.current_task())
        deadline = self._deadlines.clock.monotonic() + request.timeout_s + GRACE_S
        waiting = self._deadlines.add(deadline, request)
        try:
            if request.method in SAFE:
                return await self._responses.admit(partial(handle, request), request.timeout_s)
            path = request.match_info
            target = path.get("name") or path.get("store")
            target = target or (request.query.get("namespace") if request.query_string else None)
            self._connections.begin_write(operation.name, target)
            try:
                return await handle(request)
            finally:
                self._connections.end_write(operation.name, target)
        except asyncio.CancelledError:
            if request.is_late and not task.uncancel():
                raise TimeoutError from None
            raise
        finally:
            waiting.pop(request, None)


def for_caller(request: Request, error: QuorateError) -> QuorateError:
    """Turn the host's own failure into an `Unavailable`, so that the caller tries another host."""
    host = request.app[HOST]
    if error is not host.failure or isinstance(error, Unavailable):
        return error
    kind = Stopped if request.method in SAFE else OutcomeUnknown
    return kind(f"host {host.id!r} has failed: {error}")


def _refusal(request: Request, error: Exception) -> web.Response:
    """Return the problem that describes a handler's error."""
    if isinstance(error, web.HTTPException):
        return _http_problem(error)
    if isinstance(error, QuorateError):
        error = for_caller(request, error)
        return refuse(problem(error, _leader_hint(request.app[HOST], error)))
    if isinstance(error, TimeoutError):
        return refuse(problem(_late(request)))
    log.error("%s %s failed", request.method, request.path, exc_info=error)
    outcome = "not_applied" if request.method in SAFE else "unknown"
    detail = "an unexpected error on this host; see its log"
    return refuse(plain(500, "InternalError", detail, outcome=outcome))


def _who(request: Request, tokens: Tokens) -> str:
    if request.token and not request.token.name and len(tokens.accepted) == 1:
        return "with the token"
    return "without a token" if tokens.is_open else f"with {request.token}"


def _disconnect(request: Request) -> None:
    if request.transport is not None:
        request.app[TRACE].refused(request, f"{request.token}, which was removed")
        request.transport.abort()


def _stranger(
    request: Request, tokens: Tokens, operation: Operation | None, trace: AuditLog
) -> web.Response | None:
    """Check the origin, and the caller's token and role. Return a refusal, or None on success."""
    origin = request.headers.get("Origin")
    if origin is not None and origin.partition("://")[2] != request.host:
        trace.refused(request, f"a page of {origin!r:.100}")
        return refuse(
            plain(403, "ForeignOrigin", f"cross-origin requests from {origin} are refused")
        )
    if tokens.is_open:
        if not _is_local(request.host):
            trace.refused(request, f"the foreign host name {request.host!r:.100}")
            return refuse(
                plain(403, "ForeignHost", "without a token only loopback names are served")
            )
        request.token = ANYONE
        return None
    scheme, _, given = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() == "bearer" and (token := tokens.find(given.strip(" "))):
        request.token = token
        return _forbidden(request, operation, token) if operation and not operation.open else None
    if operation and operation.open:
        return None
    trace.refused(request, "a wrong token" if given else "no token")
    text = "this host requires the header Authorization: Bearer with one of its current tokens"
    return refuse(plain(401, "Unauthorized", text), {"WWW-Authenticate": "Bearer"})


def _forbidden(request: Request, operation: Operation, token: Token) -> web.Response | None:
    """Return a refusal if the caller's role is insufficient (RFC 6750, 3.1), or else None."""
    try:
        demand(operation.needs, token.role, f"{request.method} {request.path:.100}")
    except Forbidden as error:
        request.app[TRACE].refused(request, str(token))
        challenge = f'Bearer error="insufficient_scope", scope="{operation.needs}"'
        return refuse(problem(error), {"WWW-Authenticate": challenge})
    return None


def _unclear(request: Request) -> web.Response | None:
    """Return a refusal if the URL is ambiguous, or else None."""
    if "#" in request.raw_path:
        return _bad_request("the URL contains a '#': write it as %23")
    try:
        unquote(request.raw_path, errors="strict").encode()
    except UnicodeError:
        return _bad_request("the URL is not UTF-8 after percent-decoding")
    return None


def _not_heeded(request: Request, operation: Operation) -> web.Response | None:
    """Return a refusal if an unsupported header would change the request's meaning."""
    headers = request.headers
    if coding(request) not in CODINGS:
        refusal = plain(
            415, "UnsupportedMediaType", "the Content-Encoding must be identity, gzip or deflate"
        )
        return refuse(refusal, {"Accept-Encoding": "gzip, deflate"})
    if request.method == "PUT" and "Content-Range" in headers:
        return _bad_request("partial writes are not supported: omit Content-Range")
    if request.method in SAFE:
        demands = headers.get("If-Match", "*") != "*"
    else:
        demands = "If-Match" in headers or headers.get("If-None-Match") == "*"
    if demands and not operation.conditional:
        text = "only keys of /v1/kv have entity tags; for a key of a store, use ?version="
        return refuse(plain(412, "PreconditionFailed", text))
    return None


def _bad_request(detail: str) -> web.Response:
    return refuse(plain(400, "BadRequest", detail))


def _late(request: Request) -> QuorateError:
    kind = Timeout if request.method in SAFE else OutcomeUnknown
    return kind(f"{request.method} {request.path}: no answer by the deadline")


def _http_problem(error: web.HTTPException) -> web.Response:
    if error.status < 400:
        raise error
    allow = error.headers.get("Allow")
    more = {"Allow": allow} if allow else None
    name = "".join(map(str.capitalize, error.reason.split()))
    detail = f"methods of this resource: {allow}" if allow else f"{error.status}: {error.reason}"
    return refuse(plain(error.status, name, detail), more)


def _leader_hint(host: Host, error: QuorateError) -> dict[str, Any] | None:
    """Return the leader known to this host, with its admin address if that is known too."""
    leader = isinstance(error, Unavailable) and (error.leader or host.status().get("leader"))
    if not leader:
        return None
    admin = admin_address_of(host, leader)
    return {"host": leader, "admin": admin} if admin else {"host": leader}
