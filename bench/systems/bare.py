"""The bare cluster, whose rates show what Python, the sockets and the disk allow."""

from typing import Any

from quorate.bench.systems.base import System
from quorate.chaos.process.child import python_command


class BareCluster(System):
    """Three processes of `peers/bare_host.py`, and one that calls their leader."""

    name = "bare"
    durable = "synced to disk by a majority, and never read again"
    synced = True
    only_for = ("client_calls",)

    @classmethod
    def configuration(cls) -> dict[str, Any]:
        return {"hosts": "three processes on 127.0.0.1", "load": "from outside: one Python process"}

    async def leader(self) -> str:
        return self.hosts[-1]

    async def _start(self) -> None:
        *followers, leader = self._free_addresses().values()
        arguments = [*([follower] for follower in followers), [leader, *followers]]
        program = python_command("quorate.bench.peers.bare_host")
        for host, addresses in zip(self.hosts, arguments, strict=True):
            await self._start_worker(host, [*program, str(self.folder / host), *addresses])
        program = python_command("quorate.bench.peers.bare_clients")
        await self._start_client("bare_clients", [*program, leader])
