"""quorate on three host processes, with default settings and an embedded load."""

import asyncio
import json
from pathlib import Path
from typing import Any, ClassVar

from quorate.bench.systems.base import START_TIMEOUT_S, LibrarySystem
from quorate.bench.systems.processes import HOSTS
from quorate.chaos.process.child import Child, python_command
from quorate.core.version import VERSION

CAUGHT_UP_POLL_S = 0.05


class QuorateGroup(LibrarySystem):
    """The quorate group under test. The other quorate groups derive from this class."""

    name = "quorate"
    durable = "synced to disk by a majority"
    synced = True
    command_set: ClassVar[str] = "kv_commands:HostCommands"
    """The class in `bench/workers` whose commands the hosts accept."""

    checkout: Path | None = None
    """Another source tree of quorate, in which the hosts run."""

    def __init__(self, hosts: tuple[str, ...] = HOSTS) -> None:
        super().__init__()
        self.hosts = hosts

    @classmethod
    def configuration(cls) -> dict[str, Any]:
        return {
            "version": VERSION,
            "hosts": "three processes on 127.0.0.1, with default settings",
            "load": "inside the host processes (embedding), host.kv.put / host.kv.get",
        }

    async def _start(self) -> None:
        self.peers = self.peers or self._free_addresses()
        await asyncio.gather(*(self.start_host(host) for host in self.hosts))
        await self.wait_ready()

    async def start_host(self, host: str) -> Child:
        """Start one host in its folder, new or old; returns when it listens."""
        settings = {
            "id": host,
            "data": str(self.folder / host),
            "listen": self.peers[host],
            "peers": self.peers,
            "tune_interpreter": False,  # the workers of an earlier checkout would turn it on
            **self.more_settings(host),
        }
        command = [*python_command("quorate.bench.workers"), self.command_set, json.dumps(settings)]
        timeout_s = 10 * START_TIMEOUT_S
        return await self._start_worker(host, command, timeout_s=timeout_s, checkout=self.checkout)

    def more_settings(self, host: str) -> dict[str, Any]:
        """Return additional settings for a host."""
        return {}

    async def wait_ready(self, timeout_s: float = START_TIMEOUT_S) -> None:
        """Wait until every running host serves."""
        await self.all("ready", self.children, timeout_s=timeout_s + 5, within_s=timeout_s)

    async def wait_caught_up(self, host: str, timeout_s: float) -> None:
        """Wait until `host` has applied the leader's committed entries. Raises `TimeoutError`."""
        async with asyncio.timeout(timeout_s):
            while True:
                leader = await self.status(await self.leader())
                own = await self.status(host)
                if own["applied_index"] >= leader["commit_index"] and own["leader"]:
                    return
                await asyncio.sleep(CAUGHT_UP_POLL_S)
