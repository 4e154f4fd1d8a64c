"""Sends heartbeats to a host's idle clients, so that they need not ask whether it still serves.

One timer and one frame serve all clients. A host that cannot serve sends nothing. Its
clients then send pulses, and learn the reason from the answers.
"""

import asyncio
from contextlib import suppress
from typing import Final

from quorate.core.errors import QuorateError
from quorate.core.system.tasks import start_task
from quorate.hosts.client import frames
from quorate.hosts.client.values import pack
from quorate.hosts.node.host import Host
from quorate.hosts.server.rpc.connection import CallHandler, other_addresses
from quorate.hosts.server.rpc.group import can_serve

HEARTBEAT_S: Final = 0.45
"""Shorter than the time after which a client sends a pulse (`hosts/client/connection.py`)."""
CLIENTS_AT_ONCE: Final = 128
"""Yield to the event loop after this many clients."""
BODY: Final = pack(None, "a heartbeat")


class Heartbeats:
    """The clients of one host. No timer runs while there are none."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._clients: dict[CallHandler, None] = {}
        self._task: asyncio.Task[None] | None = None

    def add(self, client: CallHandler) -> None:
        self._clients[client] = None
        if self._task is None:
            self._task = start_task(
                asyncio.get_running_loop(), self._run(), name="client heartbeats"
            )

    def discard(self, client: CallHandler) -> None:
        self._clients.pop(client, None)
        if not self._clients and self._task is not None:
            self._task.cancel()
            self._task = None

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        began = loop.time()
        while True:
            await asyncio.sleep(began + HEARTBEAT_S - loop.time())
            began = loop.time()
            with suppress(QuorateError):  # the host has failed or is stopping
                await self._send_all()

    async def _send_all(self) -> None:
        host, clients = self._host, list(self._clients)
        for start in range(0, len(clients), CLIENTS_AT_ONCE):
            host.check()
            if not can_serve(host):
                return
            machine, addresses = host.runtime.group.machine, other_addresses(host)
            reply = frames.Reply(frames.HEARTBEAT, 0, machine.revision, machine.applied_index, BODY)
            for client in clients[start : start + CLIENTS_AT_ONCE]:
                client.send_heartbeat(reply, addresses)
            await asyncio.sleep(0)
