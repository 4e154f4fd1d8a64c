"""Redis with a primary and two replicas on loopback, syncing the append-only file on each write.

Redis has no quorum, so the report labels its guarantees. With `redis`, an acknowledged write is on
the primary's disk and a failover can lose it. With `redis-wait` (`WAIT 1`), it is also in one
replica's memory, which makes loss less likely but still possible. Reads come from the primary's
memory. Replicas get no load, because they reject writes and serve stale reads.
"""

import asyncio
import contextlib
import shutil
import subprocess
from importlib.util import find_spec
from typing import Any, ClassVar

from quorate.bench.load.closed_loop import Load
from quorate.bench.systems.base import LEADER_POLL_S, START_TIMEOUT_S, Missing, System, Work
from quorate.bench.systems.processes import HOSTS, run_load
from quorate.chaos.process.errors import ChildFailed

PRIMARY, REPLICAS = HOSTS[0], HOSTS[1:]


class Redis(System):
    """Writes are acknowledged by the primary alone."""

    name = "redis"
    durable = "synced to the primary's disk; replicated afterwards, lost by a failover before that"
    synced = True
    marks: ClassVar[dict[str, str]] = {"put": "asynchronous"}
    replicas_waited: ClassVar[int] = 0

    @classmethod
    def check(cls) -> None:
        if shutil.which("redis-server") is None:
            raise Missing("redis-server is not on PATH: apt-get install redis-server")
        if find_spec("hiredis") is None:
            raise Missing(
                'hiredis is missing: in a checkout of quorate, run pip install ".[bench]"'
            )

    @classmethod
    def configuration(cls) -> dict[str, Any]:
        out = subprocess.run(
            ["redis-server", "--version"], check=True, capture_output=True, text=True, timeout=10
        ).stdout
        found = [word for word in out.split() if word.startswith("v=")]
        return {
            "version": found[0].removeprefix("v=") if found else out.strip(),
            "hosts": "three processes on 127.0.0.1, one primary and two replicas",
            "settings": " ".join(f"{key} {value or 'off'}" for key, value in SETTINGS.items()),
            "writes": cls.durable,
            "load": "from outside: one Python process, hiredis on asyncio, at most "
            "8 connections with many commands in flight each, all to the primary",
        }

    def offers(self, work: Work) -> bool:
        return work.where == "leader"

    async def _start(self) -> None:
        self.peers = self._free_addresses()
        for host in HOSTS:
            await self._start_host(host)
        await self._start_client("redis_load")
        async with asyncio.timeout(START_TIMEOUT_S):
            await self._wait_replicas()

    async def _start_host(self, host: str) -> None:
        own_folder = self.folder / host
        own_folder.mkdir(parents=True)
        address, _, port = self.peers[host].rpartition(":")
        options = {"bind": address, "port": port, "dir": str(own_folder), **SETTINGS}
        words = [word for key, value in options.items() for word in (f"--{key}", value)]
        if host in REPLICAS:
            words += ["--replicaof", *self.peers[PRIMARY].rsplit(":", 1)]
        await self._start_server(host, ["redis-server", *words])

    async def _wait_replicas(self) -> None:
        """Wait until both replicas are online. Raises `ChildFailed` if a server exits."""
        while True:
            for child in self.children.values():
                child.check_alive()
            info: dict[str, str] = {}
            with contextlib.suppress(ChildFailed):  # it may not be listening yet
                info = await self.info(PRIMARY, "replication")
            if all("state=online" in info.get(f"slave{n}", "") for n in range(len(REPLICAS))):
                return
            await asyncio.sleep(LEADER_POLL_S)

    async def info(self, host: str, section: str) -> dict[str, str]:
        """Return one section of a server's `INFO`. Raises `ChildFailed`."""
        fields = {"address": self.peers[host], "section": section}
        return await self.client.call("info", timeout_s=5.0, **fields)

    async def leader(self) -> str:
        return PRIMARY

    async def _load_at(self, hosts: list[str], work: Work) -> Load:
        assert hosts == [PRIMARY]
        address, replicas = self.peers[PRIMARY], self.replicas_waited
        return await run_load(
            self.client, "load", address=address, replicas=replicas, **work.fields()
        )


class RedisWait(Redis):
    """Each write is followed by `WAIT 1`; writes at the same time share one."""

    name = "redis-wait"
    durable = (
        "synced to the primary's disk and in the memory of one replica (WAIT 1): still no quorum, "
        "a failover to the other replica loses it"
    )
    marks: ClassVar[dict[str, str]] = {"put": "one replica's memory"}
    replicas_waited = 1


class RedisWaitAof(Redis):
    """A job waits with `WAITAOF` until a replica has synced it. This needs Redis 7.2."""

    name = "redis-waitaof"
    only_for = ("headline",)
    durable = "synced to the disks of the primary and of one replica (WAITAOF 1 1)"
    replicas_waited = 1


SETTINGS = {
    "appendonly": "yes",
    "appendfsync": "always",
    "save": "",
    "daemonize": "no",
    "logfile": "",
    "repl-diskless-sync-delay": "0",
}
"""Everything else is Redis's default; `save` off: no snapshots beside the append-only file."""
