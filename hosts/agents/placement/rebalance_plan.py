"""Decides which agents should move when hosts join, leave or are overloaded. It does no I/O.

Each move is an improvement by itself, even if the others fail. There are four reasons:

* draining: the host is being emptied. The target is the one that a start would choose.
* quota: the host's reservations exceed its capacity, and the target has room.
* hot: the host is overloaded, and the target is clearly less busy.
* uneven: after the move, the source still has at least as many agents as the target.

Levelling has hysteresis: it starts at a clear imbalance, and continues until the host is nearly
even. The caller remembers which hosts are being levelled. Requirements outrank hints, and hints
outrank evenness. Idle agents move first, and among them those that rank the target highest, so that
later rebalancing leaves them there.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from quorate.hosts.agents.placement.counts import Counts
from quorate.hosts.agents.placement.host_views import point
from quorate.hosts.agents.placement.requirements import SLOTS, Requirements
from quorate.hosts.agents.placement.selection import (
    BOUND,
    HostPool,
    PoolHost,
    Where,
    nowhere,
    rank,
    short_of,
)

BEGIN_OVER: Final = BOUND
BEGIN_UNDER: Final = 0.5
BEGIN_SLACK_AGENTS: Final = 2
"""Levelling starts above 1.25 fair shares plus 2, or below half a share minus 1."""
END_OVER: Final = 1.1
END_UNDER: Final = 0.9
HOT_SHARE: Final = 0.05
"""The fraction of an overloaded host's agents that move in one step."""
COOLER_BY: Final = 0.25
"""How much less busy than an overloaded host the target must be."""


class MovableAgent(NamedTuple):
    """An agent that could move."""

    name: str
    demand: Requirements
    is_idle: bool = True
    """False if it has a run in progress, which a move would delay."""


class Move(NamedTuple):
    name: str
    source: str
    target: str
    why: str
    """draining, quota, hot or uneven."""


class _Plan:
    """A plan in progress. Its counts include the moves that were already chosen."""

    def __init__(
        self,
        pool: HostPool,
        counts: Counts,
        movable: Mapping[str, Sequence[MovableAgent]],
        moves_max: int,
        where: Where,
        cooling: Collection[str],
        former: Collection[str],
    ) -> None:
        self.pool = pool
        self.counts = counts.copy()
        self.movable = {
            host: sorted(agents, key=lambda agent: not agent.is_idle)
            for host, agents in movable.items()
        }
        self.moves_max = moves_max
        self.where = where
        self.cooling = cooling
        self.levelled = frozenset(former)
        self.hubs = {one.demand.near for rows in movable.values() for one in rows}
        """Agents that others want to be near. They stay, so that those hints remain satisfied."""
        self.moves: list[Move] = []

    @property
    def full(self) -> bool:
        return len(self.moves) >= self.moves_max

    def agents(self, one: PoolHost) -> int:
        return self.counts.agents[one.lease]

    def move(self, agent: MovableAgent, source: PoolHost, target: PoolHost, why: str) -> None:
        self.counts.give(source.lease, agent.demand)
        self.counts.take(target.lease, agent.demand)
        self.movable[source.id].remove(agent)
        self.moves.append(Move(agent.name, source.id, target.id, why))

    def target(self, agent: MovableAgent, source: PoolHost) -> PoolHost | None:
        """Return the host that a start would choose, excluding the agent's own."""
        view = self.pool.find(
            agent.name,
            agent.demand,
            self.counts,
            where=self.where,
            without=(source.id, *self.cooling),
        )
        return None if view is None else self.pool.by_id[view.id]

    def may_go(self, agent: MovableAgent, source: PoolHost, target: PoolHost) -> bool:
        """Return whether the target can take the agent without breaking a hint."""
        if agent.name in self.hubs or target not in self.pool.able(agent.demand):
            return False
        if short_of(target.view, agent.demand, self.counts):
            return False
        return not self._loses(agent, source, target)

    def _loses(self, agent: MovableAgent, source: PoolHost, target: PoolHost) -> bool:
        demand = agent.demand
        for host in (demand.host, demand.near and self.where(demand.near)):
            if host and target.id != host:
                return source.id == host or host in self.pool.by_id
        if demand.avoid:
            avoided = {*demand.avoid, *map(self.where, demand.avoid)}
            if target.id in avoided:
                return True
        if demand.spread:
            group = self.counts.groups.get(demand.spread, {})
            return group.get(target.lease, 0) >= group.get(source.lease, 0)
        return False


def rebalance(
    pool: HostPool,
    counts: Counts,
    movable: Mapping[str, Sequence[MovableAgent]],
    *,
    moves_max: int = 8,
    former: Collection[str] = (),
    where: Where = nowhere,
    cooling: Collection[str] = (),
) -> list[Move]:
    """Return the next moves, at most `moves_max`.

    `movable` has a sample of movable agents for each host. `former` is the previous result of
    `levelled`. `cooling` lists recently overloaded hosts, which receive no agents.
    """
    plan = _Plan(pool, counts, movable, moves_max, where, cooling, former)
    _off_draining(plan)
    _off_quota(plan)
    _off_hot(plan)
    _level(plan)
    return plan.moves


def levelled(pool: HostPool, counts: Counts, former: Collection[str] = ()) -> frozenset[str]:
    """Return the clearly unbalanced hosts, and those in `former` that are not yet nearly even."""
    share = _fair_share(pool, counts)
    found: set[str] = set()
    for one in _takers(pool):
        number = counts.agents[one.lease]
        if one.id in former:
            even = END_UNDER * share - 1 <= number <= END_OVER * share + 1
        else:
            even = BEGIN_UNDER * share - 1 <= number <= BEGIN_OVER * share + BEGIN_SLACK_AGENTS
        if not even:
            found.add(one.id)
    return frozenset(found)


def donors(pool: HostPool, counts: Counts, former: Collection[str] = ()) -> list[str]:
    """Return the hosts for which `rebalance` needs a list of movable agents."""
    share = _fair_share(pool, counts)
    level = bool(levelled(pool, counts, former))
    return [
        one.id
        for one in pool.hosts
        if counts.agents[one.lease]
        and (
            one.view.draining
            or one.view.overloaded
            or _over_quota(one, counts)
            or (level and counts.agents[one.lease] > share)
        )
    ]


def _takers(pool: HostPool) -> list[PoolHost]:
    """Return the hosts that can receive agents."""
    return [
        one
        for one in pool.hosts
        if one.view.classes and one.view.reachable and not one.view.draining
    ]


def _fair_share(pool: HostPool, counts: Counts) -> float:
    """Return the mean number of agents on the hosts that can receive agents."""
    takers = _takers(pool)
    return sum(counts.agents[one.lease] for one in takers) / len(takers) if takers else 0.0


# --- the reasons ----------------------------------------------------------------------------------


def _off_draining(plan: _Plan) -> None:
    for source in plan.pool.hosts:
        if not source.view.draining:
            continue
        for agent in list(plan.movable.get(source.id, ())):
            if plan.full:
                return
            if (target := plan.target(agent, source)) is not None:
                plan.move(agent, source, target, "draining")


def _over_quota(one: PoolHost, counts: Counts) -> str:
    """Return the first resource whose reservations exceed the capacity, or ""."""
    for name, total in sorted(one.view.capacity.items()):
        if counts.used(one.lease, name) > total + 1e-9:
            return name
    return ""


def _amount(agent: MovableAgent, name: str) -> float:
    return dict(agent.demand.resources).get(name, 1.0 if name == SLOTS else 0.0)


def _off_quota(plan: _Plan) -> None:
    """Move the agents with the largest reservations first, which needs the fewest moves."""
    for source in plan.pool.hosts:
        while not plan.full and (name := _over_quota(source, plan.counts)):
            rows = sorted(
                (one for one in plan.movable.get(source.id, ()) if _amount(one, name) > 0),
                key=lambda agent: (not agent.is_idle, -_amount(agent, name), agent.name),
            )
            for agent in rows:
                target = plan.target(agent, source)
                if target is not None:
                    plan.move(agent, source, target, "quota")
                    break
            else:
                break


def _off_hot(plan: _Plan) -> None:
    """Move only a few agents at a time, because the effect shows only in later load reports."""
    for source in plan.pool.hosts:
        if not source.view.overloaded or plan.agents(source) < 2:
            continue
        left = max(1, int(plan.agents(source) * HOT_SHARE))
        for agent in list(plan.movable.get(source.id, ())):
            if not left or plan.full:
                break
            target = plan.target(agent, source)
            if target is not None and _cooler(plan, agent, source, target):
                plan.move(agent, source, target, "hot")
                left -= 1


def _cooler(plan: _Plan, agent: MovableAgent, source: PoolHost, target: PoolHost) -> bool:
    return (
        target.view.is_known
        and not target.view.overloaded
        and target.view.pressure <= source.view.pressure - COOLER_BY
        and plan.may_go(agent, source, target)
    )


def _level(plan: _Plan) -> None:
    """Move agents from fuller hosts to emptier ones until they are nearly even."""
    closed: set[tuple[str, str]] = set()
    while not plan.full:
        plan.levelled = levelled(plan.pool, plan.counts, plan.levelled)
        if not plan.levelled or not _level_once(plan, closed):
            return


def _level_once(plan: _Plan, closed: set[tuple[str, str]]) -> bool:
    """Move one agent from a host above the fair share to the emptiest possible host below it."""
    takers = _takers(plan.pool)
    share = _fair_share(plan.pool, plan.counts)
    low = sorted(
        (one for one in takers if plan.agents(one) < share and one.id not in plan.cooling),
        key=lambda one: (plan.agents(one), one.id),
    )
    high = sorted(
        (one for one in takers if plan.agents(one) > share),
        key=lambda one: (-plan.agents(one), one.id),
    )
    for target in low:
        for source in high:
            if not {source.id, target.id} & plan.levelled:
                continue
            if (source.id, target.id) in closed or _no_gain(plan, source, target):
                continue
            agent = _best_to_go(plan, source, target)
            if agent is not None:
                plan.move(agent, source, target, "uneven")
                return True
            closed.add((source.id, target.id))
    return False


def _no_gain(plan: _Plan, source: PoolHost, target: PoolHost) -> bool:
    if plan.agents(source) - plan.agents(target) < 2 or target.view.overloaded:
        return True
    busier = target.view.pressure - source.view.pressure
    return source.view.is_known and target.view.is_known and busier > COOLER_BY


def _best_to_go(plan: _Plan, source: PoolHost, target: PoolHost) -> MovableAgent | None:
    """Return the eligible agent that ranks the target highest, and an idle one if there is any."""
    agents = plan.movable.get(source.id, ())
    return max(
        (agent for agent in agents if plan.may_go(agent, source, target)),
        key=lambda agent: (agent.is_idle, rank(point(agent.name), target), agent.name),
        default=None,
    )
