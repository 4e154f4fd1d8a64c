"""The middleware for every request: authentication, authorization, deadlines and error responses.

Invariants: If tokens are configured, every operation that is not `open` needs a token with a
sufficient role. Cross-origin browser requests are refused. Every request except a stream ends by
its deadline. An exception becomes a problem with an `outcome`, which is `unknown` for an unexpected
error in a write. Writes and refusals are logged through `AuditLog`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from functools import lru_cache, partial
from typing import Any
from urllib.parse import unquote

from aiohttp import web
from aiohttp.typedefs import Handler

from quorate.core.errors import Forbidden, OutcomeUnknown, QuorateError, Timeout, Unavailable
from quorate.core.wire.address import is_loopback
from quorate.hosts.node.host import Host
from quorate.hosts.operations.cluster import admin_address_of
from quorate.hosts.operations.operation import Operation
from quorate.hosts.operations.problems import plain, problem
from quorate.hosts.server import idempotency
from quorate.hosts.server.audit import FIELDS, TRACE, AuditLog
from quorate.hosts.server.connections import ClientConnections
from quorate.hosts.server.listener import visit_of
from quorate.hosts.server.parsing import (
    BODY,
    CODINGS,
    HOST,
    TIMEOUT_S,
    coding,
    request_id,
    timeout_s,
    wants_events,
)
from quorate.hosts.server.response_budget import RESPONSES
from quorate.hosts.server.responses import refuse
from quorate.hosts.server.tokens import Tokens
from quorate.hosts.server.trace_context import traced
from quorate.hosts.settings.roles import Token, demand

log = logging.getLogger("quorate.admin")

CLIENT_CONNECTIONS: web.AppKey[ClientConnections] = web.AppKey("guests")
TOKEN: web.RequestKey[Token] = web.RequestKey("token")
"""The caller's token; absent if unauthenticated. An open API gives an empty one of `admin`."""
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


def guard(app: web.Application, tokens: Tokens, operations: Mapping[str, Operation]) -> Any:
    """Return the middleware of `app`. `operations` is keyed by route name."""
    # A lookup through the request takes three calls.
    client_connections, responses, trace = app[CLIENT_CONNECTIONS], app[RESPONSES], app[TRACE]

    @web.middleware
    async def gate(request: web.Request, handler: Handler) -> web.StreamResponse:
        operation = operations.get(request.match_info.route.name or "")
        if visit := visit_of(request):  # There is none if the client has already disconnected.
            client_connections.begin(visit)
        try:
            response = (
                _stranger(request, tokens, operation, trace)
                or _unclear(request)
                or (operation and _not_heeded(request, operation))
                or await traced(request, partial(attend, request, handler, operation))
            )
        finally:
            if visit:
                client_connections.end(visit, known=TOKEN in request)
            if request.body_exists:  # An idle connection keeps its last request.
                request[BODY] = b""
                request[FIELDS] = {}
        if client_connections.is_closing:
            response.force_close()
        return await responses.send(request, visit, response) if visit else response

    async def attend(
        request: web.Request, handler: Handler, operation: Operation | None
    ) -> web.StreamResponse:
        end: object = "no answer was given"
        try:
            response = await answer(request, handler, operation)
            end = response.status
            return response
        finally:
            if operation and operation.is_audited and trace.count(operation.name):
                who = "without a token" if tokens.is_open else f"with {request[TOKEN]}"
                if len(tokens.accepted) == 1 and not request[TOKEN].name:
                    who = "with the token"
                trace.log_write(request, who, end)

    async def answer(
        request: web.Request, handler: Handler, operation: Operation | None
    ) -> web.StreamResponse:
        try:
            if operation is None:
                return await handler(request)
            serve = partial(handler, request)
            if operation.compares_requests and (key := request_id(request)) is not None:
                serve = partial(idempotency.checked, request, operation, handler, key)
            seconds = request[TIMEOUT_S] = timeout_s(request, operation)
            if operation.stream or (operation.events and wants_events(request)):
                with tokens.streaming(request[TOKEN], partial(_disconnect, request)):
                    return await serve()
            async with asyncio.timeout(seconds + GRACE_S):
                if request.method in SAFE:
                    return await responses.admit(serve, seconds)
                path = request.match_info
                target = path.get("name") or path.get("store") or request.query.get("namespace")
                with client_connections.writing(operation.name, target):
                    return await serve()
        except web.HTTPException as error:
            return _http_problem(error)
        except QuorateError as error:
            return refuse(problem(error, _leader_hint(app[HOST], error)))
        except TimeoutError:
            return refuse(problem(_late(request)))
        except Exception:
            log.exception("%s %s failed", request.method, request.path)
            outcome = "not_applied" if request.method in SAFE else "unknown"
            detail = "an unexpected error on this host; see its log"
            return refuse(plain(500, "InternalError", detail, outcome=outcome))

    return gate


def _disconnect(request: web.Request) -> None:
    if request.transport is not None:
        request.app[TRACE].refused(request, f"{request[TOKEN]}, which was removed")
        request.transport.abort()


def _stranger(
    request: web.Request, tokens: Tokens, operation: Operation | None, trace: AuditLog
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
        request[TOKEN] = ANYONE
        return None
    scheme, _, given = request.headers.get("Authorization", "").partition(" ")
    if scheme.lower() == "bearer" and (token := tokens.find(given.strip(" "))):
        request[TOKEN] = token
        return _forbidden(request, operation) if operation and not operation.open else None
    if operation and operation.open:
        return None
    trace.refused(request, "a wrong token" if given else "no token")
    text = "this host requires the header Authorization: Bearer with one of its current tokens"
    return refuse(plain(401, "Unauthorized", text), {"WWW-Authenticate": "Bearer"})


def _forbidden(request: web.Request, operation: Operation) -> web.Response | None:
    """Return a refusal if the caller's role is insufficient (RFC 6750, 3.1), or else None."""
    try:
        demand(operation.needs, request[TOKEN].role, f"{request.method} {request.path:.100}")
    except Forbidden as error:
        request.app[TRACE].refused(request, str(request[TOKEN]))
        challenge = f'Bearer error="insufficient_scope", scope="{operation.needs}"'
        return refuse(problem(error), {"WWW-Authenticate": challenge})
    return None


def _unclear(request: web.Request) -> web.Response | None:
    """Return a refusal if the URL is ambiguous, or else None."""
    if "#" in request.raw_path:
        return _bad_request("the URL contains a '#': write it as %23")
    try:
        unquote(request.raw_path, errors="strict").encode()
    except UnicodeError:
        return _bad_request("the URL is not UTF-8 after percent-decoding")
    return None


def _not_heeded(request: web.Request, operation: Operation) -> web.Response | None:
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


def _late(request: web.Request) -> QuorateError:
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
