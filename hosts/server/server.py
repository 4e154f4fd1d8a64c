"""The admin HTTP server of one host, which serves the operations of all resources.

The server refuses to listen beyond loopback without a token and TLS. `close` ends open watches
first, so that the host stops promptly. Call `drain` before it to let requests finish.
"""

import asyncio
import logging
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import cast

from aiohttp import web

from quorate.core.errors import ConfigError
from quorate.core.system.clock import SystemClock
from quorate.core.system.tasks import cancel_and_wait, resolve
from quorate.core.version import VERSION
from quorate.core.wire.address import is_loopback, join
from quorate.core.wire.auth import ServerTls
from quorate.core.wire.certificates import Certificates
from quorate.hosts.node.host import Host
from quorate.hosts.operations import table
from quorate.hosts.server import metrics, openapi, parsing, streams
from quorate.hosts.server.announcement import announce
from quorate.hosts.server.audit import TRACE, AuditLog
from quorate.hosts.server.connections import ClientConnections
from quorate.hosts.server.idempotency import FINGERPRINTS, Fingerprints
from quorate.hosts.server.listener import Listener, bind, descriptors_for
from quorate.hosts.server.middleware import CLIENT_CONNECTIONS, Middleware
from quorate.hosts.server.request import Request
from quorate.hosts.server.response_budget import RESPONSES, ResponseBudget
from quorate.hosts.server.responses import ok
from quorate.hosts.server.routes import handler_of, pattern_of
from quorate.hosts.server.rpc import endpoint
from quorate.hosts.server.rpc.heartbeats import Heartbeats
from quorate.hosts.server.tokens import Tokens
from quorate.hosts.settings.roles import tokens_by_role

log = logging.getLogger("quorate.admin")

OPERATIONS = tuple(table.operations().values())
CONNECTIONS_MAX = 1024
TICK_S = 10.0
TOKENS_TICK_S = 0.5
SHUTDOWN_S = 1.0
LAST_REPORTS_S = 0.3
"""A drained server waits this long for its clients, which is a few polls of `TellReports`."""
LINGER_S = 0.25
"""A draining server waits this long for one more request on the connections that are idle."""
DRAIN_POLL_S = 0.01
"""A drain polls, because a transport does not report that its write buffer has become empty."""
KEEPALIVE_S = 75.0
HEADER_BYTES_MAX = 16 << 10


async def page(request: Request, *_: object) -> web.Response:
    """Return the OpenAPI document, generated from the same list as the routes."""
    return ok(openapi.document(OPERATIONS, VERSION))


def application(
    host: Host,
    connections_max: int = CONNECTIONS_MAX,
    certificates: Certificates | None = None,
) -> web.Application:
    """Build the application with all routes and shared objects. `Middleware` serves it."""
    app = web.Application()
    app[parsing.HOST] = host
    app[RESPONSES] = ResponseBudget()
    app[parsing.UPLOADS] = asyncio.Semaphore(parsing.UPLOADS_MAX)
    app[FINGERPRINTS] = Fingerprints(lambda: host.runtime.group)
    trace = app[TRACE] = AuditLog(logs_data=host.settings.audit_data_writes)
    client_connections = app[CLIENT_CONNECTIONS] = ClientConnections(connections_max, monotonic)
    app[metrics.COUNTS] = lambda: {
        **client_connections.statistics(),
        **trace.statistics(),
        **({} if certificates is None else {"certificates": certificates.status()}),
    }
    app[metrics.HEALTH] = metrics.HealthSampler(host)
    app[streams.OPEN] = set()
    app[streams.WATCHES] = set()
    app[endpoint.CLIENTS] = {}
    app[endpoint.HEARTBEATS] = Heartbeats(host)
    for operation in OPERATIONS:
        handler, pattern = handler_of(host, operation), pattern_of(operation)
        route = app.router.add_route(operation.method, pattern, handler, name=operation.identifier)
        if operation.method == "GET":
            cast("web.Resource", route.resource).add_route("HEAD", handler)
    return app


@dataclass(eq=False, repr=False)
class AdminServer:
    """A running admin API. `address` has the bound port, and starts with "https://" under TLS."""

    host: Host
    runner: web.ServerRunner
    app: web.Application
    listener: Listener
    address: str
    certificates: Certificates | None
    tokens: Tokens

    def __post_init__(self) -> None:
        self._ticking = asyncio.get_running_loop().call_soon(self._tick)
        self._reloading = asyncio.get_running_loop().call_soon(self._reload_tokens)
        self.host.survey.admin_certificates = lambda: self.statistics().get("certificates")
        self.host.survey.token_problems = self.tokens.problems
        self.host.members.clients.redirect = self.redirect_clients
        self._announcing = asyncio.ensure_future(announce(self.host, self.address))

    def _reload_tokens(self) -> None:
        if self.tokens.files:
            loop = asyncio.get_running_loop()
            self._reloading = loop.call_later(TOKENS_TICK_S, self._reload_tokens)
            self.tokens.on_tick()

    def reload_files(self) -> None:
        """Apply changed token files and certificates now, instead of at the next ticks."""
        for _ in range(2):  # a token file counts after two equal reads
            self.tokens.on_tick()
        if self.certificates is not None:
            self.certificates.on_tick()

    def _tick(self) -> None:
        if self.certificates is not None:
            self.certificates.on_tick()
            self._ticking = asyncio.get_running_loop().call_later(TICK_S, self._tick)

    async def redirect_clients(self, grace_s: float) -> None:
        """Redirect each client of `quorate.connect` to another host, waiting up to `grace_s`."""
        clients = self.app[endpoint.CLIENTS]
        for redirect in clients.values():
            redirect(grace_s)
        if clients:
            await asyncio.wait(clients, timeout=grace_s)

    async def drain(self, grace_s: float) -> None:
        """Stop listening, redirect clients, and give accepted requests `grace_s` to finish."""
        client_connections, began = self.app[CLIENT_CONNECTIONS], monotonic()
        client_connections.is_closing = True
        self.listener.stop_listening(accept_waiting=True)
        for redirect in self.app[endpoint.CLIENTS].values():
            redirect(grace_s)
        while len(client_connections) and not (
            client_connections.is_idle and monotonic() - began >= LINGER_S
        ):
            if monotonic() - began >= grace_s:
                log.warning(
                    "client calls are still open after %g s, and are being aborted", grace_s
                )
                return
            for gone in self.app[streams.WATCHES]:
                resolve(gone)
            await asyncio.sleep(DRAIN_POLL_S)

    async def close(self) -> None:
        """Stop listening, end the open watches, and shut down the server."""
        await cancel_and_wait([self._announcing])
        self._ticking.cancel()
        self._reloading.cancel()
        if self.app[CLIENT_CONNECTIONS].is_closing and (clients := self.app[endpoint.CLIENTS]):
            # They have yet to learn of the tells that have just ended or left with their agents.
            await asyncio.wait(clients, timeout=LAST_REPORTS_S)
        await self.listener.close()
        for task in list(self.app[streams.OPEN]):
            task.cancel()
        await self.runner.cleanup()
        await self.app[metrics.HEALTH].close()
        self.app[TRACE].close()

    def statistics(self) -> dict[str, object]:
        return {"watches": len(self.app[streams.OPEN]), **self.app[metrics.COUNTS]()}


def split_address(address: str) -> tuple[str, int]:
    """Split `host:port` or `[v6]:port` into a pair. Raises `ConfigError`."""
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise ConfigError(
            f"admin address {address!r}: expected host:port, for example 127.0.0.1:7501"
        )
    return host.strip("[]"), int(port)


async def start_server(host: Host, address: str) -> AdminServer:
    """Start an admin server.

    Args:
        host: The host to serve. Its settings give the tokens, the TLS files and the connection
            limit, which is lowered if the process has too few file descriptors.
        address: The `host:port` to listen on. Port 0 picks a free port.

    Raises:
        ConfigError: The address or the TLS files cannot be used, or the address is beyond loopback
            and lacks a token or TLS.
    """
    name, number = split_address(address)
    settings, files = host.settings, host.settings.admin_tls
    by_role = tokens_by_role(settings.admin_token, settings.admin_tokens or {})
    tokens = Tokens(by_role, settings.admin_token_files)
    if tokens.is_open and not is_loopback(name):
        raise ConfigError(
            f"admin address {address!r} is not a loopback address and there is no token: "
            "give one (--admin-token-file), or listen on 127.0.0.1"
        )
    if files is None and not settings.admin_tls_proxy and not is_loopback(name):
        raise ConfigError(
            f"admin address {address!r} is not a loopback address, so anyone on the network could "
            "read its tokens from plain HTTP: give it a certificate (--admin-tls-cert, "
            "--admin-tls-key), or set admin_tls_proxy (--admin-tls-proxy) if a proxy provides TLS"
        )
    tls = None if files is None else ServerTls(cert=files.certificate, key=files.key)
    certificates = None if tls is None else Certificates(tls, host_id="", clock=SystemClock())
    app = application(host, descriptors_for(settings.admin_connections_max), certificates)
    server = web.Server(
        Middleware(
            app, tokens, {operation.identifier: operation for operation in OPERATIONS}
        ).handle,
        request_factory=partial(Request, loop=asyncio.get_running_loop()),
        access_log=None,
        auto_decompress=False,  # aiohttp accepts truncated gzip; see `parsing.body`.
        keepalive_timeout=KEEPALIVE_S,
        max_line_size=HEADER_BYTES_MAX,
        max_field_size=HEADER_BYTES_MAX,
        logger=app[TRACE].http,
    )
    try:
        socks = await bind(name, number)
    except (OSError, UnicodeError) as error:
        raise ConfigError(f"admin address {address!r} cannot be used: {error}") from error
    runner = web.ServerRunner(server, shutdown_timeout=SHUTDOWN_S)
    await runner.setup()
    context = None if certificates is None else lambda: certificates.server
    listener = Listener(socks, app[CLIENT_CONNECTIONS], server, app[TRACE].turned_away, context)
    taken, number = socks[0].getsockname()[:2]
    shown = join(taken, number) if certificates is None else f"https://{join(name, number)}"
    return AdminServer(host, runner, app, listener, shown, certificates, tokens)
