"""quorate hosts with the admin API enabled, so that clients can connect."""

from __future__ import annotations

from typing import Any

from quorate.bench.systems.processes import HOSTS
from quorate.bench.systems.quorate_kv import QuorateGroup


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
