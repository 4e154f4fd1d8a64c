"""Rebalances agents gradually, on the leader. `rebalance_plan.py` decides which agents move.

The balancer checks every `EVERY_S`. It does nothing while an agent is unplaced, while the set of
hosts changes, or while its own moves are running. A failed move is not retried for a while. A host
that was overloaded receives no agents until it has had time to cool down.

With many agents, most may be dormant, and their numbers then say nothing about the work. The
balancer therefore first evens out the agents that are in use, which it asks their hosts for.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import KW_ONLY, dataclass
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import QuorateError, Timeout
from quorate.core.group.group import Group
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.core.structures.dicts import totals
from quorate.core.system.clock import NO_TIMER
from quorate.core.system.tasks import answers_of
from quorate.core.values import codec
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
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.core.group.rpc import Reply
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.placement.failover import FailoverPlacer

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
IN_USE: Final = "agent.in_use"
IN_USE_S: Final = 30.0
"""An agent is in use for this long after a turn."""
IN_USE_AGENTS_MIN: Final = 8
"""With fewer in use for each host, their numbers differ by chance."""

MoveAgent = Callable[[str, str], Awaitable[Any]]
"""Moves an agent (name) to a host without interrupting its work; raises `QuorateError`."""


@dataclass(eq=False, repr=False)
class Balancer(TaskOwner):
    """Schedules and executes rebalancing moves."""

    group: Group
    candidates: Candidates
    failover: FailoverPlacer
    live: Mapping[str, Activation]
    _: KW_ONLY
    move: MoveAgent

    def __post_init__(self) -> None:
        super().__init__(self.group, "balancer")
        self._timer = NO_TIMER
        self._hosts: frozenset[tuple[str, int, bool]] = frozenset()
        self._calm_since: float | None = None
        self._levelled: frozenset[str] = frozenset()
        """The hosts that gain or lose agents until they are nearly balanced."""
        self._levelled_in_use: frozenset[str] = frozenset()
        self._hot: dict[str, int] = {}
        """Host -> the number of consecutive checks that found it overloaded."""
        self._cooling: dict[str, float] = {}
        """Host -> the time until which it receives no agents."""
        self._left_alone: dict[str, float] = {}
        """Agent -> the time until which it is not moved."""
        self._after: dict[int, str] = {}
        """Lease -> the last agent that was considered."""
        self._counts: dict[str, int] = dict.fromkeys(("looks", "moved", "failed"), 0)
        self._why: Counter[str] = Counter()
        self.group.requests.handle(IN_USE, self._on_in_use)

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

    # --- scheduling -------------------------------------------------------------------------------

    @property
    def calm(self) -> bool:
        """Whether this host leads, and has seen the same hosts for long enough."""
        hosts = frozenset(
            (view.id, view.lease, view.draining) for view in self.candidates.pool().views
        )
        if not self.group.leads or not (self.failover.idle or self.failover.backlogs):
            self._calm_since = None
            return False
        now = self._now()
        if hosts != self._hosts or self._calm_since is None:
            self._hosts = hosts
            self._calm_since = now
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
        hosts = self.candidates.pool().hosts
        if self.group.machine.agents_count() > SAMPLE_AGENTS * len(hosts):
            self._tasks.spawn(self._step_by_use())
        elif not self.failover.backlogs and (moves := self.step()):
            self._tasks.spawn(self._go(moves))

    def _on_in_use(self, peer: str, args: list[Any], reply: Reply) -> None:
        since = self._now() - IN_USE_S
        agents = self.live.values()
        names = [
            agent.name for agent in agents if agent.last_active > since and not agent.anonymous
        ]
        reply([len(names), self.group.rng.sample(names, min(len(names), SAMPLE_AGENTS))])

    async def _step_by_use(self) -> None:
        hosts = self.candidates.pool().hosts
        ask = self.group.requests.ask
        reports = await answers_of(hosts, lambda host: ask(host.id, IN_USE, [], EVERY_S))
        in_use = {host.lease: report for host, report in reports.items()}
        if self.calm:
            await self._go(self.step(in_use if len(reports) == len(hosts) else {}))

    def step(self, in_use: Mapping[int, tuple[int, list[str]]] | None = None) -> list[Move]:
        """Return the moves to make now.

        Args:
            in_use: For each lease, the number of agents in use, and some of their names.
        """
        self._counts["looks"] += 1
        pool, counts = self.candidates.snapshot()
        now = self._now()
        for kept in (self._cooling, self._left_alone):
            for name in [name for name, until in kept.items() if until <= now]:
                del kept[name]
        pool = self._patient(pool)
        busy: set[str] = set()
        is_busy_known = True
        if in_use and sum(n for n, _ in in_use.values()) >= IN_USE_AGENTS_MIN * len(pool.hosts):

            def sample(lease: int) -> Iterable[AgentRecord]:
                records = map(self.group.machine.agent, in_use.get(lease, (0, []))[1])
                return (record for record in records if record and record.lease == lease)

            used = counts.with_agent_counts({lease: count for lease, (count, _) in in_use.items()})
            moves, self._levelled_in_use = self._moves(pool, used, self._levelled_in_use, sample)
            if moves:
                return moves
            # Moving these for the sake of the numbers would undo that balance.
            busy = {name for _, names in in_use.values() for name in names}
            is_busy_known = len(busy) >= sum(count for count, _ in in_use.values())
        if self.failover.backlogs:  # it evens out the numbers by itself
            return []

        def others(lease: int) -> Iterable[AgentRecord]:
            return (record for record in self._sample(lease) if record.name not in busy)

        moves, self._levelled = self._moves(pool, counts, self._levelled, others)
        return [move for move in moves if is_busy_known or move.why != "uneven"]

    def _moves(
        self,
        pool: HostPool,
        counts: Counts,
        former: frozenset[str],
        sample: Callable[[int], Iterable[AgentRecord]],
    ) -> tuple[list[Move], frozenset[str]]:
        """Return moves among a sample of each host's agents, and the hosts that are levelled."""
        movable = {
            host: [
                MovableAgent(record.name, demand_of(record), self._is_idle(record.name))
                for record in sample(pool.by_id[host].lease)
                if record.status == "placed" and record.name not in self._left_alone
            ]
            for host in donors(pool, counts, former)
        }
        moves = rebalance(
            pool,
            counts,
            movable,
            moves_max=MOVES_MAX,
            former=former,
            where=self.candidates.where,
            cooling=tuple(self._cooling),
        )
        return moves, levelled(pool, counts, former)

    def _patient(self, pool: HostPool) -> HostPool:
        """Return the pool without the load of hosts that have been overloaded only briefly."""
        patient = self._hot
        self._hot = {view.id: patient.get(view.id, 0) + 1 for view in pool.views if view.overloaded}
        early = {host for host, checks in self._hot.items() if checks < HOT_CHECKS}
        return pool.without_load(early) if early else pool

    def _is_idle(self, name: str) -> bool:
        """Return whether the agent's first open runs, if it has any, all wait for a later time."""
        runs = self.group.machine.kv_range(prefix=f"{name}*", ns=OPEN_RUNS, limit=SAMPLE_RUNS)
        return all(codec.loads(run.value) > self.group.time.now_ms() for run in runs)

    def _sample(self, lease: int) -> list[AgentRecord]:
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
            self._why[move.why] += 1

    def statistics(self) -> dict[str, Any]:
        return {
            "levelled": sorted(self._levelled),
            "cooling": sorted(self._cooling),
            "sulking": len(self._left_alone),
            "moved": dict(self._why),
            **totals(self._counts),
        }
