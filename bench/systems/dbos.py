"""DBOS for the benchmark of durable runs: one process on SQLite, or three on PostgreSQL.

DBOS and its databases use their defaults, so a step is synced to one disk and not replicated. The
benchmark starts its own PostgreSQL server, which listens only on a socket in its private folder.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from quorate.bench.systems import peer_python, postgres
from quorate.bench.systems.agent_system import AgentSystem

PEER = peer_python.Peer("dbos", ("dbos==3.9.0", "uvloop>=0.21,<1"), ("3.11", "3.12", "3.13"))
WORKER = Path(__file__).parent.parent / "peers" / "dbos_worker.py"
START_TIMEOUT_S = 120.0


class Dbos(AgentSystem):
    """The code shared by both databases."""

    synced = True
    slow = True
    ops = ("steps",)

    @classmethod
    def check(cls) -> None:
        peer_python.interpreter(PEER)

    @classmethod
    def agent_configuration(cls) -> dict[str, Any]:
        python = peer_python.interpreter(PEER)
        return {
            "version": f"{peer_python.installed_version(python, 'dbos')}, "
            f"{peer_python.python_version(python)}",
            "load": f"async workflows, called directly; processes: {len(cls.hosts)}",
        }

    async def _start_hosts(self, url: str) -> None:
        for host in self.hosts:  # sequentially, because the first host creates the tables
            command = [str(peer_python.interpreter(PEER)), str(WORKER), host, url]
            await self._start_worker(host, command, timeout_s=START_TIMEOUT_S)


class DbosSqlite(Dbos):
    """One process: SQLite has one writer at a time."""

    name = "dbos-sqlite"
    durable = "synced to one SQLite file, not replicated"
    hosts = ("a",)

    async def _start(self) -> None:
        await self._start_hosts(f"sqlite:///{self.folder / 'dbos.sqlite'}")


class DbosPostgres(Dbos):
    """Three processes, as quorate has, and the server."""

    name = "dbos-postgres"
    durable = postgres.DURABLE

    def __init__(self) -> None:
        super().__init__()
        self._server = postgres.Postgres()

    @classmethod
    def check(cls) -> None:
        postgres.postgres_folder()
        super().check()

    @classmethod
    def agent_configuration(cls) -> dict[str, Any]:
        return {**super().agent_configuration(), "database": postgres.description()}

    async def _start(self) -> None:
        await self._start_hosts(await self._server.start(self.folder))

    async def cpu(self) -> float:
        return await super().cpu() + self._server.cpu_s()

    async def stop(self) -> None:
        await super().stop()
        await self._server.stop()
