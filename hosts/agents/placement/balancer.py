"""Rebalances agents gradually, on the leader. `rebalance_plan.py` decides which agents move.

The balancer checks every `EVERY_S`. It does nothing while an agent is unplaced, while the set of
hosts changes, or while its own moves are running. A failed move is not retried for a while. A host
that was overloaded receives no agents until it has had time to cool down.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Any, Final

from quorate.core import codec
from quorate.core.clock import NO_TIMER
from quorate.core.errors import QuorateError, Timeout
from quorate.core.group.group import Group
from quorate.core.group.task_set import TaskSet
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.hosts.agents.placement.candidates import Candidates
from quorate.hosts.agents.placement.counts import Counts
from quorate.hosts.agents.placement.occupancy import demand_of
from quorate.hosts.agents.placement.rebalance_plan import (
    MovableAgent,
    Move,
    donors,
    levelled,
    rebalance,
)
from quorate.hosts.agents.placement.selection import HostPool

EVERY_S: Final = 2.0
CALM_S: Final = 10.0
"""How long the hosts and the leader must have been stable."""
MOVES_MAX: Final = 16
"""The maximum number of moves in one step."""
HOT_CHECKS: Final = 3
"""The number of consecutive checks that must find a host overloaded before its agents move."""
COOLING_S: Final = 300.0
LEFT_ALONE_S: Final = 60.0
SAMPLE_AGENTS: Final = 256
"""The number of a host's agents that one step considers. The next step continues after them."""
SAMPLE_RUNS: Final = 16

MoveAgent = Callable[[str, str], Awaitable[Any]]
"""Moves an agent (name) to a host without interrupting its work; raises `QuorateError`."""


@dataclass(eq=False, repr=False)
class Balancer:
    """Schedules and executes rebalancing moves. `is_quiet()` tells whether every agent is
    placed.
    """

    group: Group
    candidates: Candidates
    _: KW_ONLY
    move: MoveAgent
    is_quiet: Callable[[], bool]

    def __post_init__(self) -> None:
        self._now = self.group.clock.monotonic
        self._timer = NO_TIMER
        self._tasks = TaskSet(self.group.own_loop, "balancer")
        self._hosts: frozenset[tuple[str, int, bool]] = frozenset()
        self._calm_since: float | None = None
        self._levelled: frozenset[str] = frozenset()
        """The hosts that gain or lose agents until they are nearly balanced."""
        self._hot: dict[str, int] = {}
        """Host -> the number of consecutive checks that found it overloaded."""
        self._cooling: dict[str, float] = {}
        """Host -> the time until which it receives no agents."""
        self._left_alone: dict[str, float] = {}
        """Agent -> the time until which it is not moved."""
        self._after: dict[int, str] = {}
        """Lease -> the last agent that was considered."""
        self._counts: dict[str, int] = dict.fromkeys(("looks", "moved", "failed"), 0)
        self._why: dict[str, int] = {}

    # --- lifecycle --------------------------------------------------------------------------------

    def start(self) -> None:
        if self._timer is NO_TIMER:
            self._plan()

    def _plan(self) -> None:
        def on_time() -> None:
            self._plan()
            self.step_if_due()

        self._timer = self.group.scheduler.call_later(EVERY_S, on_time)

    def stop(self) -> None:
        self._timer.cancel()
        self._tasks.cancel()

    async def wait_stopped(self) -> None:
        await asyncio.gather(*self._tasks, return_exceptions=True)

    # --- scheduling -------------------------------------------------------------------------------

    @property
    def calm(self) -> bool:
        """Whether this host leads, and has seen the same hosts for long enough."""
        hosts = frozenset(
            (view.id, view.lease, view.draining) for view in self.candidates.pool().views
        )
        if not self.group.leads or not self.is_quiet():
            self._calm_since = None
            return False
        now = self._now()
        if hosts != self._hosts or self._calm_since is None:
            self._hosts, self._calm_since = hosts, now
            self._hot.clear()
        return now - self._calm_since >= CALM_S

    def leave_alone(self, name: str, duration_s: float) -> None:
        """Keep an agent where it is for a while."""
        if self.group.leads:  # no other host would discard the entry
            self._left_alone[name] = self._now() + duration_s

    def step_if_due(self) -> None:
        """Take the next step, if it is time for one."""
        if not self.calm or self._tasks:
            return
        moves = self.step()
        if moves:
            self._tasks.spawn(self._go(moves))

    def step(self) -> list[Move]:
        """Return the moves to make now."""
        self._counts["looks"] += 1
        pool, counts = self.candidates.snapshot()
        now = self._now()
        for kept in (self._cooling, self._left_alone):
            for name in [name for name, until in kept.items() if until <= now]:
                del kept[name]
        pool = self._patient(pool)
        movable = self._movable(pool, counts)
        moves = rebalance(
            pool,
            counts,
            movable,
            moves_max=MOVES_MAX,
            former=self._levelled,
            where=self.candidates.where,
            cooling=tuple(self._cooling),
        )
        self._levelled = levelled(pool, counts, self._levelled)
        return moves

    def _patient(self, pool: HostPool) -> HostPool:
        """Return the pool without the load of hosts that have been overloaded only briefly."""
        patient = self._hot
        self._hot = {view.id: patient.get(view.id, 0) + 1 for view in pool.views if view.overloaded}
        early = {host for host, checks in self._hot.items() if checks < HOT_CHECKS}
        return pool.without_load(early) if early else pool

    def _movable(self, pool: HostPool, counts: Counts) -> Mapping[str, list[MovableAgent]]:
        """Return a sample of the agents on each host that should lose some."""
        found: dict[str, list[MovableAgent]] = {}
        for host in donors(pool, counts, self._levelled):
            lease = pool.by_id[host].lease
            found[host] = [
                MovableAgent(record.name, demand_of(record), self._is_idle(record.name))
                for record in self._sample(lease)
                if record.status == "placed" and record.name not in self._left_alone
            ]
        return found

    def _is_idle(self, name: str) -> bool:
        """Return whether the agent's first open runs, if it has any, all wait for a later time."""
        runs = self.group.machine.kv_range(prefix=f"{name}*", ns=OPEN_RUNS, limit=SAMPLE_RUNS)
        return all(codec.loads(run.value) > self.group.time.now_ms() for run in runs)

    def _sample(self, lease: int) -> list[Any]:
        machine = self.group.machine
        after = self._after.get(lease, "")
        page = machine.agents_on(lease, after=after, limit=SAMPLE_AGENTS)
        if len(page) < SAMPLE_AGENTS and after:
            have = {record.name for record in page}
            begin = machine.agents_on(lease, limit=SAMPLE_AGENTS - len(page))
            page += [record for record in begin if record.name not in have]
        if len(self._after) > 1024:
            self._after.clear()
        self._after[lease] = page[-1].name if len(page) == SAMPLE_AGENTS else ""
        return page

    # --- moving -----------------------------------------------------------------------------------

    async def _go(self, moves: list[Move]) -> None:
        for move in moves:
            if move.why == "hot":
                self._cooling[move.source] = self._now() + COOLING_S
                self._hot.pop(move.source, None)
        await asyncio.gather(*map(self._one, moves))

    async def _one(self, move: Move) -> None:
        what = f"the rebalancing of agent {move.name!r}"
        try:
            await self.move(move.name, move.target)
        except QuorateError as error:
            if not isinstance(error, Timeout):  # a busy agent stays, and that is no fault
                self.group.error_log.ended(what, error)
            self._counts["failed"] += 1
            self.leave_alone(move.name, LEFT_ALONE_S)
        else:
            self.group.error_log.succeeded(what)
            self._counts["moved"] += 1
            self._why[move.why] = self._why.get(move.why, 0) + 1

    def statistics(self) -> dict[str, Any]:
        return {
            "levelled": sorted(self._levelled),
            "cooling": sorted(self._cooling),
            "sulking": len(self._left_alone),
            "moved": dict(self._why),
            **{f"{name}_total": count for name, count in self._counts.items()},
        }
