"""The interface between the agent benchmarks and a system under test.

All systems get the same load from the same generator. Each system limits its number of agents,
since some need a process per agent.
"""

from abc import abstractmethod
from pathlib import Path
from typing import Any, ClassVar

from quorate.bench.systems import peer_python
from quorate.bench.systems.processes import Processes
from quorate.bench.workers.usage import cpu_s


class AgentSystem(Processes):
    """Three hosts with agents."""

    ops: ClassVar[tuple[str, ...]] = ("ask",)
    """The operations in `cases.AGENT_OPS` that the system supports."""
    slow: ClassVar[bool] = False
    """Whether the system takes half a minute to start. See `Plan.slow_peers`."""
    drains: ClassVar[bool] = False
    watched_max_agents: ClassVar[int] = 1_000_000
    """The maximum number of agents on one host in the failover benchmark."""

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

    async def forget(self, host: str, prefix: str) -> None:
        """Stop the agents whose names start with `prefix`, if the system supports that."""
        del host, prefix

    # --- resource use -----------------------------------------------------------------------------

    async def processes(self, host: str) -> list[int]:
        """The processes of one host."""
        return [self.children[host].pid]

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
