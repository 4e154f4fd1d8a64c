"""etcd as a Python program reaches it without a gRPC client: its JSON gateway, via aiohttp.

The members are the same as in `etcd`. The results mostly reflect the client and the gateway, which
translates HTTP to gRPC. They supplement those of the Go client and do not replace them.
"""

from __future__ import annotations

import shutil
from importlib.metadata import version
from typing import Any

from quorate.bench.load.closed_loop import Load
from quorate.bench.peers.etcd_http_load import CONNECTIONS_MAX
from quorate.bench.systems.base import Missing, Work
from quorate.bench.systems.etcd import Etcd, etcd_version
from quorate.bench.systems.processes import run_load
from quorate.chaos.process.errors import ChildFailed


class EtcdPython(Etcd):
    """Three etcd members and one Python client."""

    name = "etcd-python"

    @classmethod
    def check(cls) -> None:
        if shutil.which("etcd") is None:
            raise Missing("etcd is not on PATH: apt-get install etcd-server")

    @classmethod
    def configuration(cls) -> dict[str, Any]:
        return {
            "version": etcd_version(),
            "hosts": "as etcd",
            "load": f"from outside: one Python process, aiohttp {version('aiohttp')}, etcd's JSON "
            f"gateway /v3/kv/put, connections kept alive, one for each in flight, "
            f"{CONNECTIONS_MAX} at most",
        }

    async def start_client(self) -> None:
        await self._start_client("etcd_http_load")

    async def _leaders(self) -> list[str]:
        found: list[str] = []
        for host, url in self.peers.items():
            status = await self.client.call(
                "post", url=url, path="/v3/maintenance/status", body={}, timeout_s=15.0
            )
            if not isinstance(status.get("header"), dict):
                raise ChildFailed(f"etcd {host} gave no status: {status}")
            if status.get("leader", "0") == status["header"].get("member_id"):
                found.append(host)
        return found

    async def _load_at(self, hosts: list[str], work: Work) -> Load:
        urls = [self.peers[host] for host in hosts]
        return await run_load(self.client, "load", urls=urls, **work.fields())
