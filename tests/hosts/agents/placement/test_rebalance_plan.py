"""Rebalancing moves few agents, only improves the balance, and terminates."""

from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from quorate.hosts.agents.placement.counts import Counts
from quorate.hosts.agents.placement.host_views import HostView, Load
from quorate.hosts.agents.placement.rebalance_plan import (
    MovableAgent,
    Move,
    donors,
    levelled,
    rebalance,
)
from quorate.hosts.agents.placement.requirements import Requirements, demand
from quorate.hosts.agents.placement.selection import HostPool
from tests.amounts import amount
from tests.hosts.agents.placement.scenes import (
    ANY,
    check_quotas,
    demands,
    host,
    hosts,
    names,
    place_all,
)

pytestmark = pytest.mark.slow

HOT = Load(cpu=0.97, memory=0.5)


class Place:
    """Hosts with agents on them, and the moves that were made."""

    def __init__(self, views: list[HostView]) -> None:
        self.pool = HostPool(views)
        self.counts = Counts()
        self.agents: dict[str, dict[str, Requirements]] = {view.id: {} for view in views}
        self.moves: list[Move] = []
        self.levelled: frozenset[str] = frozenset()

    def put(self, host_id: str, name: str, what: Requirements = ANY) -> None:
        self.counts.take(self.pool.by_id[host_id].lease, what)
        self.agents[host_id][name] = what

    def fill(self, host_id: str, number: int, what: Requirements = ANY) -> None:
        for name in names(number, f"{host_id}-{len(self.agents[host_id])}"):
            self.put(host_id, name, what)

    def spread(self, number: int) -> None:
        for name, view in place_all(names(number), self.pool, Counts()).items():
            self.put(view.id, name)

    def change(self, views: list[HostView]) -> None:
        """Other hosts, or the same ones that look different; what was on those that left is
        gone."""
        for one in set(self.agents) - {view.id for view in views}:
            self.counts.agents.pop(self.pool.by_id[one].lease, None)
            self.counts.reserved.pop(self.pool.by_id[one].lease, None)
            del self.agents[one]
        self.pool = HostPool(views)
        for view in views:
            self.agents.setdefault(view.id, {})

    def where(self, name: str) -> str:
        return next((host for host, agents in self.agents.items() if name in agents), "")

    def step(self, moves_max: int = 8, **how: Any) -> list[Move]:
        movable = {
            host: [MovableAgent(name, what) for name, what in agents.items()]
            for host, agents in self.agents.items()
        }
        moves = rebalance(
            self.pool,
            self.counts,
            movable,
            moves_max=moves_max,
            former=self.levelled,
            where=self.where,
            **how,
        )
        self.levelled = levelled(self.pool, self.counts, self.levelled)
        for move in moves:
            self.carry_out(move)
        self.moves += moves
        return moves

    def carry_out(self, move: Move) -> None:
        what = self.agents[move.source].pop(move.name)
        self.counts.give(self.pool.by_id[move.source].lease, what)
        self.counts.take(self.pool.by_id[move.target].lease, what)
        self.agents[move.target][move.name] = what

    def settle(self, steps: int = 200) -> list[Move]:
        """Until nothing moves any more."""
        begin = len(self.moves)
        for _ in range(steps):
            if not self.step():
                return self.moves[begin:]
        raise AssertionError("it never comes to rest")

    def numbers(self) -> dict[str, int]:
        return {host: len(agents) for host, agents in self.agents.items()}


# --- scenarios ------------------------------------------------------------------------------------


def test_well_placed_agents_are_not_moved() -> None:
    place = Place(hosts(5))
    place.spread(200)
    assert place.step() == []


def test_a_host_that_joins_gets_its_part_and_nothing_else_moves() -> None:
    place = Place(hosts(4))
    place.spread(200)
    place.change([*hosts(4), host("new")])
    moves = place.settle()
    assert {move.target for move in moves} == {"new"} and {move.why for move in moves} == {"uneven"}
    assert 32 <= len(moves) <= 40, "about a fifth of all agents, and none of them twice"
    assert len({move.name for move in moves}) == len(moves)


def test_a_host_that_drains_gives_everything_and_the_others_keep_theirs() -> None:
    place = Place(hosts(4))
    place.spread(100)
    had = set(place.agents["h0"])
    place.change([host("h0", draining=True), *hosts(4)[1:]])
    moves = place.settle()
    assert {move.name for move in moves} == had
    assert {move.why for move in moves} == {"draining"}
    assert not place.agents["h0"]


def test_a_host_that_dies_moves_nobody_else() -> None:
    """Its agents are placed again. The remaining imbalance does not cause other moves."""
    place = Place(hosts(5))
    place.spread(300)
    lost = list(place.agents["h0"])
    place.change(hosts(5)[1:])
    for name, view in place_all(lost, place.pool, place.counts.copy()).items():
        place.put(view.id, name)
    assert place.step() == []


def test_no_more_than_so_many_at_once() -> None:
    place = Place(hosts(2))
    place.fill("h0", 100)
    assert len(place.step(3)) == 3
    assert place.step(0) == []


def test_rebalancing_continues_until_the_load_is_even() -> None:
    """Hysteresis: slightly more than a fair share is tolerated, unless rebalancing has begun."""
    place = Place(hosts(2))
    place.fill("h0", 56)
    place.fill("h1", 44)
    assert place.step() == []
    place.fill("h0", 30)
    place.settle()
    assert not levelled(place.pool, place.counts, ["h0", "h1"])
    assert max(place.numbers().values()) <= 1.1 * 65 + 1


def test_agents_go_to_where_their_own_ranking_has_them() -> None:
    """So that a start of the same name, or the next rebalancing, finds them there."""
    place = Place(hosts(3))
    place.spread(300)
    place.change([*hosts(3), host("new")])
    moved = [move.name for move in place.settle()]
    firsts = [place.pool.find(name, ANY, Counts()) for name in moved]
    assert sum(view is not None and view.id == "new" for view in firsts) > 0.7 * len(moved)


def test_wishes_outweigh_evenness() -> None:
    place = Place(hosts(2))
    place.fill("h0", 40, demand("shop", hints={"host": "h0"}))
    place.put("h0", "hub")
    place.fill("h0", 40, demand("shop", hints={"near": "hub"}))
    place.fill("h0", 40, demand("shop", hints={"avoid": "h1"}))
    assert place.settle() == []


def test_a_group_that_is_apart_stays_apart() -> None:
    place = Place(hosts(3))
    apart = demand("shop", hints={"spread": "quorum"})
    for at in range(3):
        place.put(f"h{at}", f"member:{at}", apart)
    place.fill("h0", 60)
    place.settle()
    assert [sum("member" in one for one in place.agents[f"h{at}"]) for at in range(3)] == [1, 1, 1]


def test_too_much_given_out_is_taken_back_in_the_fewest_moves() -> None:
    full = [host("h0", capacity={"memory_mb": 1000}), host("h1", capacity={"memory_mb": 1000})]
    place = Place(full)
    for at, memory_mb in enumerate((100, 200, 700, 300)):
        place.put("h0", f"a{at}", demand("shop", resources={"memory_mb": memory_mb}))
    assert [(move.name, move.why) for move in place.step()] == [("a2", "quota")]
    check_quotas(place.pool, place.counts)
    assert place.step() == []


def test_an_agent_that_fits_nowhere_else_is_not_moved() -> None:
    full = [host("h0", capacity={"memory_mb": 100}), host("h1", capacity={"memory_mb": 100})]
    place = Place(full)
    place.put("h0", "big", demand("shop", resources={"memory_mb": 500}))
    assert place.step() == []


def test_a_hot_host_gives_a_few_to_one_that_is_clearly_cooler() -> None:
    place = Place([host("h0", load=HOT), host("h1"), host("h2", load=Load(0.8, 0.7))])
    for at in range(3):
        place.fill(f"h{at}", 40)
    moves = place.step()
    assert 1 <= len(moves) <= 2
    assert {(move.source, move.target, move.why) for move in moves} == {("h0", "h1", "hot")}


def test_a_hot_host_keeps_its_only_agent() -> None:
    """Moved, it would make the next host hot."""
    place = Place([host("h0", load=HOT), host("h1")])
    place.put("h0", "busy")
    assert place.step() == []


def test_no_agent_moves_if_all_hosts_are_overloaded() -> None:
    place = Place([host("h0", load=HOT), host("h1", load=HOT)])
    place.fill("h0", 20)
    place.fill("h1", 20)
    assert place.step() == []


def test_a_host_that_cools_down_gets_nothing() -> None:
    place = Place(hosts(3))
    place.fill("h1", 30)
    place.fill("h2", 30)
    assert place.step(cooling=("h0",)) == []
    assert place.step() != []


def test_a_host_that_can_run_nothing_is_no_reason_to_move() -> None:
    place = Place([*hosts(2), host("idle", classes={})])
    place.fill("h0", 30)
    place.fill("h1", 30)
    assert place.step() == []


def test_a_class_that_the_empty_host_lacks_keeps_its_agents_where_they_are() -> None:
    place = Place([*hosts(2), host("other", classes={"depot": 1})])
    place.fill("h0", 30)
    place.fill("h1", 30)
    assert place.settle() == []


# --- properties -----------------------------------------------------------------------------------


@st.composite
def places(draw: st.DrawFn) -> Place:
    number = draw(st.integers(2, 5))
    views = [
        host(
            f"h{at}",
            draining=draw(st.integers(0, 4)) == 0,
            capacity=draw(st.sampled_from([{}, {}, {"memory_mb": 1000, "gpu": 2}, {"slots": 12}])),
            load=draw(st.sampled_from([Load(), Load(0.3, 0.5), Load(0.7, 0.7), HOT, None])),
            labels=draw(st.sampled_from([{}, {"zone": "east"}])),
        )
        for at in range(number)
    ]
    place = Place(views)
    place.put(views[-1].id, "friend")
    for at in range(number):
        agents = draw(st.lists(demands(), max_size=12))
        for index, what in enumerate(agents):
            place.put(f"h{at}", f"a{at}.{index}", what._replace(version=1))
        place.fill(f"h{at}", draw(st.integers(0, 12)))
    return place


def badness(place: Place) -> tuple[float, float]:
    """The quantities that a step must never increase: agents on draining hosts, and allocations
    beyond capacity.
    """
    draining = sum(len(place.agents[one.id]) for one in place.pool.hosts if one.view.draining)
    over = sum(
        max(0.0, place.counts.used(one.lease, name) - total)
        for one in place.pool.hosts
        for name, total in one.view.capacity.items()
    )
    return draining, over


@given(places(), st.integers(1, 6))
@settings(max_examples=amount(60, soak=150), deadline=None)
def test_every_move_makes_it_better_or_leaves_it_as_good(place: Place, moves_max: int) -> None:
    before = Counts(place.counts.agents)
    was = badness(place)
    hot = {one.id for one in place.pool.hosts if one.view.overloaded}
    moves = rebalance(
        place.pool,
        place.counts,
        {h: [MovableAgent(n, d) for n, d in agents.items()] for h, agents in place.agents.items()},
        moves_max=moves_max,
        where=place.where,
    )
    assert len(moves) <= moves_max
    assert len({move.name for move in moves}) == len(moves)
    assert place.counts.agents == before.agents, "thinking changed something"
    for move in moves:
        source, target = place.pool.by_id[move.source], place.pool.by_id[move.target]
        had, has = place.counts.agents[source.lease], place.counts.agents.get(target.lease, 0)
        assert target in place.pool.able(place.agents[move.source][move.name])
        place.carry_out(move)
        now = badness(place)
        assert now[0] <= was[0] and now[1] <= was[1] + 1e-6
        was = now
        if move.why == "uneven":
            assert had > has + 1, "the fuller one would be the emptier one"
            assert target.id not in hot
        if move.why == "hot":
            assert move.source in hot and target.id not in hot


@given(places())
@settings(max_examples=60, deadline=None)
def test_rebalancing_terminates(place: Place) -> None:
    """Agents do not oscillate. (A host that is always reported as hot gives up all its agents.)"""
    place.change([host(v.id, capacity=v.capacity, labels=v.labels) for v in place.pool.views])
    place.settle()
    assert place.step() == []


@given(st.integers(2, 8), st.integers(20, 300), st.integers(0, 1000))
@settings(max_examples=40, deadline=None)
@example(6, 75, 194)  # one of the old hosts is below the new share, too
def test_one_more_host_moves_no_more_than_its_share(number: int, agents: int, salt: int) -> None:
    place = Place(hosts(number))
    for name, view in place_all(names(agents, str(salt)), place.pool, Counts()).items():
        place.put(view.id, name)
    place.settle()
    place.change([*hosts(number), host("new")])
    share = agents / (number + 1)
    lacks = {one.id: share - place.counts.agents.get(one.lease, 0) for one in place.pool.hosts}
    targets = [move.target for move in place.settle()]
    assert all(targets.count(target) < lacks[target] + 1 for target in targets)
    assert all(targets.count(target) <= targets.count("new") for target in targets)


@given(places())
@settings(max_examples=60, deadline=None)
def test_every_source_of_a_move_is_among_the_donors(place: Place) -> None:
    """The balancer reads only the donors' agents. A move can make a donor for its next round."""
    for _ in range(8):
        known = set(donors(place.pool, place.counts, place.levelled))
        assert {move.source for move in place.step(moves_max=1)} <= known


def test_levelling_begins_late_and_ends_early() -> None:
    pool = HostPool(hosts(2))
    leases = [one.lease for one in pool.hosts]
    for more, less in ((58, 42), (62, 38)):
        counts = Counts({leases[0]: more, leases[1]: less})
        assert not levelled(pool, counts) and levelled(pool, counts, ["h0"]) == {"h0"}
    assert levelled(pool, Counts({leases[0]: 80, leases[1]: 20})) == {"h0", "h1"}
