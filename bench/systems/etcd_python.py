"""etcd as a Python program reaches it: through aetcd (gRPC), or its JSON gateway and aiohttp.

The members are the same as in `etcd`. The clients run in a virtual environment of their own.
"""

import asyncio
import json
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

from quorate.bench.systems import peer_python
from quorate.bench.systems.etcd import Etcd, check_server, etcd_version
from quorate.chaos.process.errors import ChildFailed

PEER = peer_python.Peer("aetcd", ("aetcd==1.0.0", "aiohttp>=3.14,<4", "uvloop>=0.24,<1"), ("3.15",))
PROGRAM = Path(__file__).parent.parent / "peers" / "etcd_clients.py"
STATUS_TIMEOUT_S = 5.0


class EtcdPython(Etcd):
    """Three etcd members, and one Python process that calls their leader."""

    name = "etcd-python"
    only_for = ("client_calls",)

    @classmethod
    def check(cls) -> None:
        check_server()
        peer_python.interpreter(PEER)

    @classmethod
    def configuration(cls) -> dict[str, Any]:
        return {
            "version": etcd_version(),
            "hosts": "three processes on 127.0.0.1, default settings, logging errors only",
            "load": f"from outside: one process, aiohttp or aetcd {peer_python.versions(PEER)}",
        }

    async def start_client(self) -> None:
        address = self.peers[await self.leader()].removeprefix("http://")
        python = peer_python.interpreter(PEER)
        await self._start_client("etcd_clients", [str(python), str(PROGRAM), address])

    async def _leaders(self) -> list[str]:
        return [host for host, url in self.peers.items() if await asyncio.to_thread(_leads, url)]


def _leads(url: str) -> bool:
    direct = build_opener(ProxyHandler({}))
    try:
        with direct.open(f"{url}/v3/maintenance/status", b"{}", STATUS_TIMEOUT_S) as response:
            status = json.load(response)
    except OSError as error:
        raise ChildFailed(f"etcd at {url} gave no status: {error}") from error
    return status.get("leader") == status["header"]["member_id"]
