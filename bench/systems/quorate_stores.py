"""quorate stores on three host processes, with default settings and an embedded load.

For network partitions, links go through relays in the harness process. Other benchmarks use no
relays.
"""

import time
from collections.abc import Callable, Mapping
from typing import Any, ClassVar

from quorate.bench.load.closed_loop import Load, together
from quorate.bench.systems.processes import HOSTS
from quorate.bench.systems.quorate_kv import QuorateGroup
from quorate.bench.workers.usage import cpu_s
from quorate.chaos.live.cluster.links import Condition, Links

COVER_WITHIN_S = 60.0
LinkFactory = Callable[[Mapping[str, str]], Links]


class StoreGroup(QuorateGroup):
    """Hosts with stores. `links` creates the relays or proxies between their addresses."""

    command_set: ClassVar[str] = "stores:StoreCommands"

    def __init__(self, hosts: tuple[str, ...] = HOSTS, *, links: LinkFactory | None = None) -> None:
        super().__init__(hosts)
        self.links: Links | None = None
        self._create_links = links

    async def _start(self) -> None:
        if self._create_links is not None:
            self.peers = self._free_addresses()
            self.links = self._create_links(self.peers)
            await self.links.open()
        await super()._start()

    def more_settings(self, host: str) -> dict[str, Any]:
        return {} if self.links is None else {"dial": self.links.dial(host)}

    async def set_links(self, condition: Condition) -> None:
        """Put every link into the same condition."""
        assert self.links is not None
        await self.links.apply(dict.fromkeys(self.links.pairs, condition))

    async def stop(self) -> None:
        await super().stop()
        if self.links is not None:
            await self.links.close()

    # --- commands ---------------------------------------------------------------------------------

    async def open(self, keys: int, value_bytes: int, replicas: int | None = None) -> None:
        """Define the stores, have each host write its share of keys, and wait for convergence."""
        parts = len(self.hosts)
        fields = {"keys": keys, "value_bytes": value_bytes, "parts": parts, "replicas": replicas}
        for part, host in enumerate(self.hosts):
            await self.call(host, "open", part=part, **fields)
        await self.even()

    async def load_levels(self, work: dict[str, Any], hosts: tuple[str, ...]) -> Load:
        """Run a load on these hosts, which share the operations in flight."""
        loads = await self._shared_load("store_load", hosts, work)
        if work["in_flight"] == 0:  # bursts end at different times, so normalize their windows
            seconds = work["seconds"]
            for load in loads:
                load.ops = round(load.ops * seconds / load.window_s) if load.window_s else 0
                load.window_s = seconds
        return together(loads)

    async def load_topics(self, work: dict[str, Any], hosts: tuple[str, ...]) -> Load:
        """Like `load_levels`, for publishes or jobs. The hosts need the commands for topics."""
        if work["level"] == "job":
            await self.all("start_worker")
            return together(await self._shared_load("job_load", hosts, work))
        load = together(await self._shared_load("publish_load", hosts, work))
        load.window_s += max(await self.all("placed"))
        return load

    # --- replication progress ---------------------------------------------------------------------

    async def positions(self) -> dict[str, int]:
        """Return each actor's highest sequence number that is durable on any host."""
        joined: dict[str, int] = {}
        for row in await self.all("positions"):
            for actor, seq in row.items():
                joined[actor] = max(seq, joined.get(actor, 0))
        return joined

    async def even(
        self, since_ns: int | None = None, vector: dict[str, int] | None = None
    ) -> float:
        """Wait until every host has `vector`, by default everything that any host has.

        Return the seconds since `since_ns`, which defaults to now.
        """
        if vector is None:
            vector = await self.positions()
        since = time.monotonic_ns() if since_ns is None else since_ns
        rows = await self.all(
            "wait_covers", vector=vector, within_s=COVER_WITHIN_S, timeout_s=COVER_WITHIN_S + 5
        )
        return max(0, max(row["at_ns"] for row in rows) - since) / 1e9

    def cpu(self) -> float:
        """Processor seconds of all hosts so far."""
        return sum(cpu_s(child.pid) for child in self.children.values())


class ProbeGroup(StoreGroup):
    """Hosts that also time individual calls, and run a user's mix."""

    command_set: ClassVar[str] = "mix:MixCommands"
