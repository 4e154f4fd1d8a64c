"""One process that runs LangGraph graphs, with each checkpointer. All use the same interpreter."""

import asyncio
import json
from dataclasses import replace
from typing import Any, ClassVar

from quorate.bench.load.closed_loop import Load
from quorate.bench.systems import peer_python, postgres
from quorate.bench.systems.agent_system import PythonPeer
from quorate.bench.systems.quorate_kv import QuorateGroup
from quorate.bench.workers.usage import cpu_s

START_TIMEOUT_S = 120.0


class LangGraph(PythonPeer):
    """The code shared by all checkpointers."""

    peer = peer_python.Peer(
        "langgraph",
        (
            "langgraph==1.3.7",
            "langgraph-checkpoint-postgres==3.3.0",
            "langgraph-checkpoint-sqlite==3.2.0",
            *("psycopg[binary]", "uvloop>=0.21,<1"),
            # quorate's own dependencies
            *("pysyncobj==0.3.17", "lmdb>=3.1,<4", "cbor2>=6.4,<7", "msgspec>=0.23,<1"),
            *("xxhash>=4.1", "zlib-ng>=1.1", "aiohappyeyeballs>=2.7,<3", "aiohttp>=3.14.3,<4"),
            *("prometheus-client>=0.27", "psutil>=7.2", "cronsim>=2.9,<3", "cryptography>=51.0"),
            "tzdata",
        ),
        ("3.15",),
    )
    synced = True
    slow = True
    ops = ("graph",)
    hosts = ("graph",)
    title: ClassVar[str]

    def __init__(self) -> None:
        super().__init__()
        self._runs_graphs = "graph"

    @classmethod
    def agent_configuration(cls) -> dict[str, Any]:
        return {
            "version": peer_python.versions(cls.peer),
            "load": 'ainvoke(durability="sync") in one process',
        }

    async def _start_process(self, name: str, **settings: Any) -> None:
        await self._start_peer(name, json.dumps(settings), timeout_s=START_TIMEOUT_S)

    async def load_graphs(self, threads: int, seconds: float, *, blocking: bool = False) -> Load:
        """Run this many graphs at a time. With `blocking`, a client uses the synchronous API."""
        before = await self.cpu()
        answer = await self.call(
            self._runs_graphs,
            "graph_load",
            threads=threads,
            seconds=seconds,
            blocking=blocking,
            timeout_s=seconds + self.command_timeout_s,
        )
        return replace(Load.from_json(answer), cpu_s=await self.cpu() - before)

    async def cpu(self) -> float:
        return sum(cpu_s(child.pid) for child in self.children.values())


class LangGraphEmbedded(LangGraph):
    """Three hosts. The leader runs the graphs."""

    name = "langgraph-embedded"
    title = "quorate, on the leader of three hosts"
    durable = QuorateGroup.durable
    hosts = QuorateGroup.hosts
    leader = ""

    async def _start_hosts(self) -> str:
        """Start the hosts, and return the leader's admin address."""
        peers, admins = self._free_addresses(), self._free_addresses()

        async def start(host: str) -> None:
            own = {"data": str(self.folder / host), "listen": peers[host], "admin": admins[host]}
            await self._start_process(host, host={"id": host, "peers": peers, **own})

        await asyncio.gather(*map(start, self.hosts))
        self.leader = self._runs_graphs = (await self.all("leader"))[0]
        return admins[self.leader]

    async def _start(self) -> None:
        await self._start_hosts()


class LangGraphClient(LangGraphEmbedded):
    """Three hosts, and a client of their leader that runs the graphs."""

    name = "langgraph-client"
    title = "quorate, as a client of that leader"

    async def _start(self) -> None:
        await self._start_process("graph", connect=await self._start_hosts())
        self._runs_graphs = "graph"


class LangGraphSqlite(LangGraph):
    """`AsyncSqliteSaver`, with its write-ahead log and `synchronous=FULL`."""

    name = "langgraph-sqlite"
    title = "SQLite, one file"
    durable = "synced to one SQLite file, not replicated"

    async def _start(self) -> None:
        await self._start_process("graph", sqlite=str(self.folder / "langgraph.sqlite"))


class LangGraphPostgres(postgres.OnPostgres, LangGraph):
    """`AsyncPostgresSaver`, with a pool of connections."""

    name = "langgraph-postgres"
    title = "PostgreSQL, one server"

    async def _start(self) -> None:
        await self._start_process("graph", postgres=await self._start_database())


KINDS = (LangGraphEmbedded, LangGraphClient, LangGraphPostgres, LangGraphSqlite)
