"""quorate hosts with the admin API enabled, and an HTTP client process.

The hosts and the embedded load are those of `QuorateGroup`, plus the `admin` setting. The external
load comes from one aiohttp process, like a service that does not embed quorate.
"""

from __future__ import annotations

from typing import Any

from quorate.bench.load.closed_loop import Load
from quorate.bench.systems.base import Work
from quorate.bench.systems.processes import HOSTS, run_load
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


class HttpGroup(AdminGroup):
    """A group that takes both embedded and HTTP loads."""

    async def _start(self) -> None:
        await super()._start()
        await self._start_client("http_load")

    async def load_outside(self, work: Work) -> Load:
        """The same load over HTTP, at the leader."""
        urls = [f"http://{self.admins[await self.leader()]}"]
        return await run_load(self.client, "load", dialect="admin", urls=urls, **work.fields())
