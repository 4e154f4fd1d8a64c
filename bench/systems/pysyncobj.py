"""Plain PySyncObj 0.3.17 on three processes, with its own transport, journal and dump.

The setup follows its documentation. PySyncObj never syncs its journal, so tables label it
"unsynced". Two configurations are measured, because neither is best for both latency and
throughput. The default waits up to 100 ms to fill a batch, and `appendEntriesUseBatch=False` does
not.
"""

import asyncio
from importlib.metadata import version
from typing import Any, ClassVar

from quorate.bench.systems.base import LEADER_POLL_S, START_TIMEOUT_S, LibrarySystem
from quorate.bench.systems.processes import HOSTS
from quorate.chaos.process.child import python_command


class PySyncObj(LibrarySystem):
    """The default configuration."""

    name = "pysyncobj"
    durable = "journal and dump on disk, never synced"
    synced = False
    conf: ClassVar[dict[str, Any]] = {}

    @classmethod
    def configuration(cls) -> dict[str, Any]:
        return {
            "version": version("pysyncobj"),
            "hosts": "three processes on 127.0.0.1, TCPTransport, autoTick thread",
            "settings": {"journalFile": "…", "fullDumpFile": "…", **cls.conf},
            "load": "inside the processes, next operation from the completion callback",
        }

    async def _start(self) -> None:
        self.peers = self._free_addresses()
        await asyncio.gather(*(self._start_host(host) for host in HOSTS))
        async with asyncio.timeout(START_TIMEOUT_S):
            await self._wait_ready()

    async def _start_host(self, host: str) -> None:
        own_folder = self.folder / host
        own_folder.mkdir(parents=True)
        settings = {
            "own": self.peers[host],
            "others": [address for other, address in self.peers.items() if other != host],
            "folder": str(own_folder),
            "conf": self.conf,
        }
        await self._start_worker(
            host, python_command("quorate.bench.peers.pysyncobj_host", settings)
        )

    async def _wait_ready(self) -> None:
        for host in HOSTS:
            while not (await self.status(host))["ready"]:  # noqa: ASYNC110 - a process is asked
                await asyncio.sleep(LEADER_POLL_S)


class PySyncObjUnbatched(PySyncObj):
    """One message per command, sent at once."""

    name = "pysyncobj-unbatched"
    conf: ClassVar[dict[str, Any]] = {"appendEntriesUseBatch": False}
