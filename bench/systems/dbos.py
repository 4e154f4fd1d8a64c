"""DBOS for the benchmark of durable runs: one process on SQLite, or three on PostgreSQL.

DBOS and its databases use their defaults, so a step is synced to one disk and not replicated. The
benchmark starts its own PostgreSQL server, which listens only on a socket in its private folder.
"""

from __future__ import annotations

from typing import Any

from quorate.bench.systems import peer_python, postgres
from quorate.bench.systems.agent_system import PythonPeer

START_TIMEOUT_S = 120.0


class Dbos(PythonPeer):
    """The code shared by both databases."""

    peer = peer_python.Peer(
        "dbos", ("dbos==3.9.0", "pydantic>=2,<3", "uvloop>=0.21,<1"), ("3.11", "3.12", "3.13")
    )
    synced = True
    slow = True
    ops = ("steps",)

    @classmethod
    def agent_configuration(cls) -> dict[str, Any]:
        return {
            "version": peer_python.versions(cls.peer),
            "load": f"async workflows, called directly; processes: {len(cls.hosts)}",
        }

    async def _start_hosts(self, url: str) -> None:
        for host in self.hosts:  # sequentially, because the first host creates the tables
            await self._start_peer(host, host, url, timeout_s=START_TIMEOUT_S)


class DbosSqlite(Dbos):
    """One process: SQLite has one writer at a time."""

    name = "dbos-sqlite"
    durable = "synced to one SQLite file, not replicated"
    hosts = ("a",)

    async def _start(self) -> None:
        await self._start_hosts(f"sqlite:///{self.folder / 'dbos.sqlite'}")


class DbosPostgres(postgres.OnPostgres, Dbos):
    """Three processes, as quorate has, and the server."""

    name = "dbos-postgres"
    ops = ("steps", "orders")

    async def _start(self) -> None:
        await self._start_hosts(await self._start_database())
