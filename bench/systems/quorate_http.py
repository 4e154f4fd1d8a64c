"""quorate hosts with the admin API enabled, so that clients can connect."""

from typing import Any

from quorate.bench.systems.processes import HOSTS
from quorate.bench.systems.quorate_kv import QuorateGroup
from quorate.chaos.process.child import python_command


class AdminGroup(QuorateGroup):
    """A group whose hosts serve the admin API."""

    def __init__(self, hosts: tuple[str, ...] = HOSTS) -> None:
        super().__init__(hosts)
        self.admins: dict[str, str] = {}

    def more_settings(self, host: str) -> dict[str, Any]:
        return {"admin": self.admins[host]}

    async def _start(self) -> None:
        self.admins = self._free_addresses()
        await super()._start()


class QuorateClients(AdminGroup):
    """Three hosts, and one Python process that calls their leader."""

    name = "quorate-client"
    only_for = ("client_calls",)

    @classmethod
    def configuration(cls) -> dict[str, Any]:
        return super().configuration() | {"load": "from outside: one Python process"}

    async def _start(self) -> None:
        await super()._start()
        program = python_command("quorate.bench.peers.quorate_clients")
        await self._start_client("quorate_clients", [*program, self.admins[await self.leader()]])
