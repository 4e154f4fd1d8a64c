"""The interface between the key-value benchmarks and a system under test.

Every system gets the same `Work`. The leader is looked up before each load, so "on the leader"
stays true after an election.
"""

import asyncio
import time
from abc import abstractmethod
from dataclasses import asdict, dataclass
from typing import Any, ClassVar, Literal

from quorate.bench.load.closed_loop import Load, together
from quorate.bench.systems.processes import HOSTS, Processes
from quorate.chaos.process.errors import ChildFailed

Where = Literal["leader", "elsewhere", "spread"]
LEADER_POLL_S = 0.05
START_TIMEOUT_S = 30.0


class Missing(Exception):
    """A system is not installed. The message says how to install it."""


@dataclass(frozen=True, slots=True)
class Work:
    """One load. `op` is "put", quorate's linearizable "get", or Redis's "publish" or "job"."""

    op: Literal["put", "get", "publish", "job"]
    in_flight: int
    where: Where
    seconds: float
    warmup_s: float
    keys: int = 10_000
    value_bytes: int = 100

    @property
    def name(self) -> str:
        return f"{self.op}, {self.in_flight} in flight, {self.where}"

    def fields(self) -> dict[str, Any]:
        """Return the fields of the `load` command."""
        row = asdict(self)
        del row["where"]
        return row


class System(Processes):
    """A key-value system on three hosts."""

    only_for: ClassVar[tuple[str, ...]] = ()
    """If the system has no keys, the benchmarks that it takes part in."""
    marks: ClassVar[dict[str, str]] = {}
    """Labels for the results whose guarantee is weaker than elsewhere."""

    @classmethod
    @abstractmethod
    def configuration(cls) -> dict[str, Any]:
        """Version and settings, as printed in the report."""

    @abstractmethod
    async def leader(self) -> str:
        """The host that leads. Raises `ChildFailed`, `TimeoutError`."""

    def offers(self, work: Work) -> bool:
        """Return whether the system supports this load. Unsupported loads are skipped."""
        del work
        return True

    async def load(self, work: Work) -> Load:
        """Run one load on the hosts that `work.where` selects."""
        leader = await self.leader()
        others = [host for host in HOSTS if host != leader]
        places: dict[str, list[str]] = {
            "leader": [leader],
            "elsewhere": others[:1],
            "spread": list(HOSTS),
        }
        return await self._load_at(places[work.where], work)

    async def _load_at(self, hosts: list[str], work: Work) -> Load:
        """Run the load at these hosts together, by default embedded in their processes."""
        return together(await self._shared_load("load", hosts, work.fields()))


class LibrarySystem(System):
    """A system that runs as a library in each host's worker process."""

    async def status(self, host: str) -> dict[str, Any]:
        """Return the worker's status, which includes its Raft `role`."""
        return await self.children[host].call("status", timeout_s=10.0)

    async def leader(self) -> str:
        until = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < until:
            for host in self.children:
                if (await self.status(host))["role"] == "leader":
                    return host
            await asyncio.sleep(LEADER_POLL_S)
        raise ChildFailed(f"no host leads after {START_TIMEOUT_S:g} s")
