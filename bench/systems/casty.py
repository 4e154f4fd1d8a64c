"""casty on three loopback processes, with an embedded load and a separate Python.

casty runs with its defaults, on uvloop like quorate. State is in the memory of three nodes.
"""

import asyncio
import json
from typing import Any

from quorate.bench.systems import peer_python
from quorate.bench.systems.agent_system import PythonPeer

START_TIMEOUT_S = 30.0


class Casty(PythonPeer):
    """Three nodes."""

    name = "casty"
    durable = "states in the memory of a majority of three nodes"
    peer = peer_python.Peer("casty", ("casty==0.30.2", "uvloop>=0.21,<1"), ("3.15",))
    synced = False
    drains = True

    @classmethod
    def agent_configuration(cls) -> dict[str, Any]:
        python = peer_python.interpreter(cls.peer)
        return {
            "version": f"{peer_python.installed_version(python, 'casty')} (Rust core), "
            f"{peer_python.python_version(python)}, "
            f"uvloop {peer_python.installed_version(python, 'uvloop')}",
            "hosts": "three processes on 127.0.0.1, ActorSystem and Cluster with their defaults",
            "load": "inside the processes, Ref.ask; the same generator as ours",
            "strong state": "state.set: in memory of a majority of three, nothing on a disk",
            "drain": "an orderly end of the ActorSystem: it has no other",
        }

    async def _start(self) -> None:
        self.peers = self._free_addresses()
        await asyncio.gather(*(self._start_host(host) for host in self.hosts))
        await self._ready()

    async def _start_host(self, host: str) -> None:
        settings = {"id": host, "listen": self.peers[host], "peers": self.peers}
        await self._start_peer(host, json.dumps(settings), timeout_s=START_TIMEOUT_S)

    async def _ready(self) -> None:
        hosts = tuple(self.children)
        await self.all("ready", hosts, within_s=START_TIMEOUT_S, timeout_s=START_TIMEOUT_S + 5)

    async def renew_host(self, host: str) -> None:
        if host in self.children:  # a drained node's process is still running
            await self.kill_host(host)
        await self._start_host(host)
        await self._ready()
