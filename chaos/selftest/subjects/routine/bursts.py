"""Bursts that fit their timeouts, and of which no call may therefore fail."""

import asyncio
from typing import Any

import quorate
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.client import frames
from quorate.hosts.client.values import pack, unpack
from quorate.hosts.server.rpc.connection import CallHandler

BURSTS = ("asks", "tells", "client's asks", "writes")
SERVICES_S = (*[0.3] * 5, *[0.0] * 1200)
"""The duration of each call of a burst. Its slow start must not be taken for overload."""


async def send_burst(host: quorate.Host, agent: str, kind: str, names: list[str]) -> None:
    """Make one call for each name, all at once.

    Args:
        host: The host that makes the calls, or that receives them from a client.
        agent: The agent whose method `serve` is called.
        kind: One of `BURSTS`.
        names: The names of the pieces of work, or the keys to write.

    Raises:
        QuorateError: A call failed.
    """
    proxy: Any = host.agents.get(agent)
    calls = list(zip(names, SERVICES_S, strict=True))
    match kind:
        case "asks":
            await asyncio.gather(*(proxy.serve(*args) for args in calls))
        case "tells":
            for args in calls[:-1]:
                proxy.tell.serve(*args)
            await proxy.serve(*calls[-1])
        case "writes":
            await asyncio.gather(*(host.kv.put(name, 0) for name in names))
        case _:
            await _ask_as_client(host, agent, calls)


def _skip_audit(*_: object) -> None:
    return None


async def _ask_as_client(host: quorate.Host, agent: str, calls: list[tuple[str, float]]) -> None:
    """Send a client's frames to the host's end of a connection, because there are no sockets."""
    handler = CallHandler(host, "admin", _skip_audit)
    timeout_ms = int(1000 * host.settings.timeout_s)
    for id_, args in enumerate(calls, 1):
        body = pack(((agent, "serve", encode_call(args, {}, ""), dict[str, Any](), None),), "")
        request = frames.Request(frames.CALL, id_, timeout_ms, "agents.ask", body)
        handler.on_message(frames.write([request]))
    answered = 0
    while answered < len(calls):
        for reply in frames.read_replies(await handler.next_message()):
            answered += 1
            if reply.kind == frames.ERROR:
                raise unpack(reply.body)
