"""/v1/client: the WebSocket endpoint for `quorate.connect`.

It passes through the same middleware as every operation, and counts towards the connection limit
for watches. A client that stays silent or sends a malformed frame is disconnected, and its state is
released. A client of a release before `PREVIOUS_RELEASE` is refused.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, cast
from urllib.parse import unquote

from aiohttp import WSMsgType, web

from quorate.core.errors import (
    ConfigError,
    Forbidden,
    Overloaded,
    QuorateError,
    Stopped,
    UsageError,
)
from quorate.core.system.tasks import start_task
from quorate.core.version import PREVIOUS_RELEASE, VERSION
from quorate.core.wire.address import join
from quorate.core.wire.dialler import prepare
from quorate.hosts.client import frames
from quorate.hosts.client.values import pack
from quorate.hosts.node.health.client_registry import ConnectedClient
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import Empty
from quorate.hosts.server.audit import TRACE
from quorate.hosts.server.middleware import CLIENT_CONNECTIONS
from quorate.hosts.server.request import Request
from quorate.hosts.server.rpc.connection import CallHandler
from quorate.hosts.server.rpc.heartbeats import Heartbeats
from quorate.hosts.server.streams import OF_A_CLIENT, OPEN

SILENT_S: Final = 60.0
REFUSAL_S: Final = 5.0
"""How long a client that is too old gets to make its first call and to read the refusal."""
FRAMES_AT_ONCE: Final = 64
"""Yield to the event loop after this many frames."""
NAME_CHARS_MAX: Final = 300

Redirect = Callable[[float], None]
CLIENTS: web.AppKey[dict[asyncio.Task[Any], Redirect]] = web.AppKey("clients")
"""Maps each client's task to a function that redirects the client, given a grace period."""
HEARTBEATS: Final = web.AppKey("heartbeats", Heartbeats)


async def serve(request: Request, call: Call, _: Empty) -> web.StreamResponse:
    ws = web.WebSocketResponse(
        protocols=(frames.PROTOCOL,),
        max_msg_size=frames.MESSAGE_BYTES_MAX,
        compress=False,
    )
    if ws.can_prepare(request).protocol is None:
        release = request.headers.get(frames.CLIENT_HEADER, "").partition(" ")[0]
        if ws.can_prepare(request).ok and not frames.is_supported(
            release
        ):  # its user sees only the status
            request.app[TRACE].refused(request, str(_too_old(release, call.host.id)))
        raise UsageError(
            "this endpoint is for quorate.connect(): it needs a WebSocket with the "
            f"subprotocol {frames.PROTOCOL}"
        )
    streams, trace = request.app[OPEN], request.app[TRACE]
    if request.app[CLIENT_CONNECTIONS].is_closing:
        raise Stopped("this host is stopping: connect to another")
    if len(streams) >= request.app[CLIENT_CONNECTIONS].watches_max:
        raise Overloaded(f"{len(streams)} clients and watches are already connected to this host")

    with_token = f" with {request.token}" if request.token and request.token.secret else ""

    def audit(name: str, target: Sequence[str], end: str) -> None:
        if end == Forbidden.__name__:
            trace.refused(request, " ".join(("a client's", name, *target)) + with_token)
        elif trace.count(name):
            trace.log_write(request, " ".join(("a client's", name, *target)) + with_token, end)

    request_handler = CallHandler(call.host, call.role, audit)
    task = cast("asyncio.Task[Any]", asyncio.current_task())
    loop = asyncio.get_running_loop()
    sender = start_task(loop, _send_frames(ws, request_handler), name="client writer")
    helpers = [sender, start_task(loop, _drop_when_silent(request, request_handler))]
    leaving: list[asyncio.Task[None]] = []

    def redirect(grace_s: float) -> None:
        if not leaving:
            leaving.append(start_task(loop, _send_away(request, request_handler, grace_s)))

    task.set_name(OF_A_CLIENT)
    streams.add(task)
    request.app[CLIENTS][task] = redirect
    is_open = False
    try:
        with suppress(OSError):
            await request.add_headers(ws).prepare(request)
            is_open = True
            if request.transport is not None:  # replies then wait where they can be measured
                prepare(request.transport.get_extra_info("socket"))
            _identify(request_handler.client, request)
            if not frames.is_supported(release := request_handler.client.release):
                refusal = _too_old(release, call.host.id)
                trace.refused(request, str(refusal))
                await _refuse_first_call(ws, refusal)
                return ws
            request_handler.announce(_route_of(request))
            call.host.survey.clients.on_connected(request_handler.client)
            request.app[HEARTBEATS].add(request_handler)
            await _receive_frames(ws, request_handler)
    except QuorateError as error:
        trace.refused(request, str(error))
    finally:
        streams.discard(task)
        call.host.survey.clients.on_disconnected(request_handler.client)
        del request.app[CLIENTS][task]
        request.app[HEARTBEATS].discard(request_handler)
        for helper in helpers + leaving:
            helper.cancel()
        if request.transport is not None:
            request.transport.abort()  # close() would wait for a client that does not read.
        await request_handler.close()
    # If the client left before the handshake, aiohttp cannot close the unopened WebSocket.
    return ws if is_open else web.Response(status=400)


def _route_of(request: Request) -> list[Any]:
    return frames.route_of(request.get_extra_info("peername"), request.get_extra_info("sockname"))


def _too_old(release: str, host_id: str) -> ConfigError:
    return ConfigError(
        f"a client of quorate {release or '?':.40} is too old for host {host_id!r}, which runs "
        f"{VERSION}: upgrade the client to {PREVIOUS_RELEASE} or later"
    )


async def _refuse_first_call(ws: web.WebSocketResponse, refusal: ConfigError) -> None:
    """Send `refusal` as the answer to the pulse with which every client begins.

    A client shows the text of this error and stops connecting. Of an HTTP error, it would show
    only the status.
    """
    async with asyncio.timeout(REFUSAL_S):
        body = pack(refusal, "a refusal")
        for pulse in frames.read_requests((await ws.receive()).data):
            reply = frames.Reply(frames.ERROR, pulse.id, 0, 0, body)
            await ws.send_bytes(frames.write([reply]))
        await ws.receive()  # the client hangs up when it has read the refusal


def _identify(client: ConnectedClient, request: Request) -> None:
    client_header = request.headers.get(frames.CLIENT_HEADER, "")[:NAME_CHARS_MAX]
    client.release, _, name = client_header.encode(errors="replace").decode().partition(" ")
    client.name = unquote(name)
    peer = request.transport and request.transport.get_extra_info("peername")
    client.address = join(*peer[:2]) if peer else ""


async def _send_away(request: Request, request_handler: CallHandler, grace_s: float) -> None:
    await request_handler.send_away(grace_s)
    if request.transport is not None:
        request.transport.close()  # Sends the buffered data first.


async def _drop_when_silent(request: Request, request_handler: CallHandler) -> None:
    """Stands in for aiohttp's receive timeout, which sets a timer for each message."""
    left_s = SILENT_S
    while left_s > 0:
        await asyncio.sleep(left_s)
        left_s = request_handler.client.heard_at + SILENT_S - request_handler.now()
    if request.transport is not None:
        request.transport.abort()


async def _receive_frames(ws: web.WebSocketResponse, request_handler: CallHandler) -> None:
    while True:
        handled = 0
        while handled < FRAMES_AT_ONCE:
            message = await ws.receive()
            if message.type not in (WSMsgType.BINARY, WSMsgType.TEXT):
                return
            handled += request_handler.on_message(message.data) or 1
        await asyncio.sleep(0)


async def _send_frames(ws: web.WebSocketResponse, request_handler: CallHandler) -> None:
    with suppress(OSError):
        while True:
            await ws.send_bytes(await request_handler.next_message())
