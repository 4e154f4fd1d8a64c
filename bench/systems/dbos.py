"""DBOS for the benchmark `realistic`: three processes on one PostgreSQL server.

DBOS and PostgreSQL use their defaults, so a step is synced to one disk and not replicated. The
benchmark starts its own PostgreSQL server, which listens only on a socket in its private folder.
"""

from typing import Any

from quorate.bench.systems import peer_python, postgres
from quorate.bench.systems.agent_system import PythonPeer

START_TIMEOUT_S = 120.0


class DbosPostgres(postgres.OnPostgres, PythonPeer):
    """Three processes, as quorate has, and the server."""

    name = "dbos-postgres"
    peer = peer_python.Peer("dbos", ("dbos==3.9.0", "pydantic>=2,<3", "uvloop>=0.21,<1"), ("3.15",))
    synced = True
    slow = True
    ops = ("orders",)

    @classmethod
    def agent_configuration(cls) -> dict[str, Any]:
        return {
            "version": peer_python.versions(cls.peer),
            "load": f"async workflows, called directly; processes: {len(cls.hosts)}",
        }

    async def _start(self) -> None:
        url = await self._start_database()
        for host in self.hosts:  # sequentially, because the first host creates the tables
            await self._start_peer(host, host, url, timeout_s=START_TIMEOUT_S)
