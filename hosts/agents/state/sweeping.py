"""Periodically scans for state that dead agents left behind.

A scope is garbage if its incarnation began before the scan and no live agent has that number.
Incarnation numbers are Raft revisions, so they are never reused. Scopes that belong to names are
never swept. The leader scans the strong plane, and the first reachable owner of each partition
scans the local plane. Scans run in small steps.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from quorate.consistency.ring.placement import PARTITIONS
from quorate.hosts.agents.state.deduplication import forget_old
from quorate.hosts.agents.state.keys import NAMESPACE, STORE, life_of
from quorate.hosts.agents.state.shared import SharedState

if TYPE_CHECKING:
    from quorate.hosts.model.context import AgentWorld

SWEEP_S: Final = 600.0
PAGE_AGENTS: Final = 512
SCOPES_A_STEP: Final = 64
PAUSE_S: Final = 0.01
_AFTER_SLASH: Final = "0"


class Sweeping:
    """One host's sweeper. `on_beat(now)` starts due sweeps, and `found(scope)` reports garbage."""

    def __init__(
        self, shared: SharedState, world: AgentWorld, found: Callable[[str], None]
    ) -> None:
        self._shared = shared
        self._found = found
        self._world = world
        self._next = world.group.clock.monotonic() + SWEEP_S * (0.5 + world.group.rng.random())
        self._task: asyncio.Task[int] | None = None
        self._counts = dict.fromkeys(("sweeps", "found"), 0)

    def on_beat(self, now: float) -> None:
        if now >= self._next and self._task is None:
            self._next = now + SWEEP_S * (0.5 + self._world.group.rng.random())
            self._task = self._world.loop.create_task(self._run(), name="agent state sweep")

    async def _run(self) -> int:
        try:
            what = "the search for state that stopped agents left behind"
            with self._world.group.lasting.attempt(what, every_s=1.5 * SWEEP_S):
                return await self.sweep()
            return 0
        finally:
            self._task = None

    async def sweep(self) -> int:
        """Scan everything once, and return the number of scopes to delete."""
        self._counts["sweeps"] += 1
        group = self._world.group
        before = group.machine.revision
        alive = await self._alive()
        dead: set[str] = set()
        if group.leads:
            await self._look_at_strong(before, alive, dead)
            await forget_old(group, group.time.now_ms())
        await self._look_at_local(before, alive, dead)
        for scope in dead:
            self._found(scope)
        self._counts["found"] += len(dead)
        return len(dead)

    async def _alive(self) -> set[int]:
        """Return the incarnation numbers of all live agents."""
        lives: set[int] = set()
        after = ""
        while True:
            page = self._world.group.machine.agents(after=after, limit=PAGE_AGENTS)
            lives.update(record.life for record in page)
            if len(page) < PAGE_AGENTS:
                return lives
            after = page[-1].name
            await asyncio.sleep(PAUSE_S)

    async def _look_at_strong(self, before: int, alive: set[int], dead: set[str]) -> None:
        """Scan the strong plane, reading one key of each scope."""
        start, looked = "", 0
        while page := self._world.group.machine.kv_range(start=start, ns=NAMESPACE, limit=1):
            scope = page[0].key.partition("/")[0]
            if is_left(scope, before, alive):
                dead.add(scope)
            start = scope + _AFTER_SLASH
            looked += 1
            if looked % SCOPES_A_STEP == 0:
                await asyncio.sleep(PAUSE_S)

    async def _look_at_local(self, before: int, alive: set[int], dead: set[str]) -> None:
        core = self._shared.core
        replica, plane = core.plane.replica, core.plane
        for partition in range(PARTITIONS):
            homes = plane.homes(partition, core.definition.replicas)
            here = [h for h in homes if h == plane.host_id or plane.world.is_up(h)]
            if here[:1] != [plane.host_id]:
                continue
            for key in replica.keys(STORE, partition):
                scope = key.partition("/")[0]
                if scope not in dead and is_left(scope, before, alive):
                    state = replica.read(STORE, key)
                    if state is not None and not state.is_dead:
                        dead.add(scope)
            await asyncio.sleep(PAUSE_S)

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def wait_stopped(self) -> None:
        if self._task is not None:
            await asyncio.gather(self._task, return_exceptions=True)

    def statistics(self) -> dict[str, object]:
        return {f"{name}_total": count for name, count in self._counts.items()}


def is_left(scope: str, before: int, alive: set[int]) -> bool:
    """Return whether a scope's incarnation has ended. The scan began at revision `before`."""
    life = life_of(scope)
    return life is not None and life <= before and life not in alive
