"""The interface between the agent benchmarks and a system under test.

All systems get the same load from the same generator. Features in `lacks` are skipped and listed in
the report. Each system limits its number of agents, since some need a process per agent.
"""

from __future__ import annotations

from abc import abstractmethod
from pathlib import Path
from typing import Any, ClassVar

from quorate.bench.load.closed_loop import Load, together
from quorate.bench.systems import peer_python
from quorate.bench.systems.processes import Processes, load_timeout_s, shares
from quorate.bench.workers.usage import cpu_s, memory_mb

TELLS = ("tell_at_most_once", "tell_at_least_once", "tell_exactly_once")
RUNS = ("put", "steps", "writing_steps", "orders")


class AgentSystem(Processes):
    """Three hosts with agents."""

    ops: ClassVar[tuple[str, ...]] = ("ask",)
    """The members of `OPS` that the system supports."""
    moves: ClassVar[bool] = False
    """Whether an agent can be moved to another host on request."""
    slow: ClassVar[bool] = False
    """Whether the system takes half a minute to start. See `Plan.slow_peers`."""
    drains: ClassVar[bool] = False
    agents_per_host: ClassVar[int] = 200
    watched_max_agents: ClassVar[int] = 1_000_000
    """The maximum number of agents on one host in the failover benchmark."""
    named_max_agents: ClassVar[int] = 1_000_000
    lacks: ClassVar[dict[str, str]] = {}
    """Maps each unsupported feature to the reason."""

    @classmethod
    @abstractmethod
    def agent_configuration(cls) -> dict[str, Any]:
        """Version and settings, as printed in the report."""

    async def renew_host(self, host: str) -> None:
        """Bring a host back after a kill or a drain, and wait until it accepts agents."""
        raise NotImplementedError

    async def victim(self, number: int) -> str:
        """Choose the host to kill in round `number`."""
        del number
        return self.hosts[-1]

    # --- commands ---------------------------------------------------------------------------------

    async def load_agents(
        self, op: str, names: dict[str, list[str]], in_flight: int, window: dict[str, float]
    ) -> Load:
        """Have each host in `names` call its listed agents. The hosts share `in_flight`."""
        parts = zip(names, shares(in_flight, len(names)), strict=True)
        work = {host: {"names": names[host], "in_flight": share} for host, share in parts if share}
        rows = await self.each(
            "agent_load", work, op=op, timeout_s=load_timeout_s(window), **window
        )
        return together([Load.from_json(row) for row in rows])

    async def make(self, prefix: str, per_host: int | None = None) -> dict[str, list[str]]:
        """Agents on every host: host -> their names."""
        count = per_host or self.agents_per_host
        made = await self.all("make", prefix=prefix, count=count, timeout_s=300.0)
        return dict(zip(self.hosts, made, strict=True))

    async def forget(self, host: str, prefix: str) -> None:
        """Stop the agents whose names start with `prefix`, if the system supports that."""
        del host, prefix

    # --- resource use -----------------------------------------------------------------------------

    async def processes(self, host: str) -> list[int]:
        """The processes of one host."""
        return [self.children[host].pid]

    async def memory(self, host: str) -> dict[str, float]:
        """Resident and anonymous MB of one host."""
        rows = [memory_mb(pid) for pid in await self.processes(host)]
        return {key: sum(row[key] for row in rows) for key in ("rss", "anonymous")}

    async def cpu(self) -> float:
        """Processor seconds of all hosts so far."""
        found = [await self.processes(host) for host in self.hosts]
        return sum(cpu_s(pid) for pids in found for pid in pids)


class PythonPeer(AgentSystem):
    """A system that is installed in a virtual environment of its own."""

    peer: ClassVar[peer_python.Peer]

    @classmethod
    def check(cls) -> None:
        peer_python.interpreter(cls.peer)

    async def _start_peer(self, host: str, *arguments: str, **options: Any) -> None:
        """Start `bench/peers/<name>_worker.py` in that environment."""
        worker = Path(__file__).parent.parent / "peers" / f"{self.peer.name}_worker.py"
        command = [str(peer_python.interpreter(self.peer)), str(worker), *arguments]
        await self._start_worker(host, command, **options)
