"""Hosts and demands as plain values, and the invariants of every placement decision."""

from collections.abc import Iterable
from typing import Any

from hypothesis import strategies as st

from quorate.hosts.agents.placement.counts import Counts
from quorate.hosts.agents.placement.host_views import HostView, Load
from quorate.hosts.agents.placement.requirements import Requirements, demand
from quorate.hosts.agents.placement.selection import BOUND, HostPool

ANY = demand("shop")
"""The demand of an agent that requires only its class."""


def host(name: str, **what: Any) -> HostView:
    """An idle host that runs shops, with a unique lease ID."""
    lease = int.from_bytes(name.encode(), "big")
    given: dict[str, Any] = {"classes": {"shop": 1}, "load": Load(), **what}
    return HostView(name, lease, **given)


def hosts(number: int, **what: Any) -> list[HostView]:
    return [host(f"h{at}", **what) for at in range(number)]


def names(number: int, kind: str = "agent") -> list[str]:
    return [f"{kind}:{at}" for at in range(number)]


def place_all(
    wanted: Iterable[str],
    pool: HostPool,
    counts: Counts,
    what: Requirements = ANY,
) -> dict[str, HostView]:
    """Place the agents in order. Each placement counts towards the next decision."""
    placed: dict[str, HostView] = {}
    for name in wanted:
        found = pool.find(name, what, counts)
        assert found is not None, f"no room for {name}"
        counts.take(found.lease, what)
        placed[name] = found
    return placed


def check_bound(pool: HostPool, counts: Counts) -> None:
    """Check that no host exceeds its bounded share of all agents."""
    total = sum(counts.agents.values())
    weight = sum(one.weight for one in pool.hosts)
    for one in pool.hosts:
        share = BOUND * total * one.weight / weight
        assert counts.agents.get(one.lease, 0) <= share + 1, f"{one.id} has more than its share"


def check_quotas(pool: HostPool, counts: Counts) -> None:
    """Check that no host has allocated more than its capacity."""
    for one in pool.hosts:
        for name, total in one.view.capacity.items():
            used = counts.used(one.lease, name)
            assert used <= total + 1e-6, f"{one.id} gave out {used} of {total} {name}"


# --- arbitrary inputs -----------------------------------------------------------------------------

ratios = st.floats(0, 1)
loads = st.none() | st.builds(
    Load, cpu=ratios, memory=ratios, lag_s=st.floats(0, 1), age_s=st.floats(0, 10)
)


@st.composite
def views(draw: st.DrawFn, name: str, *, always: bool = False) -> HostView:
    """An arbitrary host. With `always`, the host can run shops."""
    return host(
        name,
        load=draw(loads),
        labels=draw(st.sampled_from([{}, {"zone": "east"}, {"zone": "west"}])),
        capacity=draw(st.sampled_from([{}, {"memory_mb": 4000}, {"slots": 40}, {"gpu": 2}])),
        classes={"shop": 1} if always else draw(st.sampled_from([{}, {"shop": 1}, {"shop": 2}])),
        draining=False if always else draw(st.booleans()),
        reachable=True if always else draw(st.sampled_from([True, True, False])),
        rtt_s=draw(st.none() | st.floats(0, 0.5)),
    )


@st.composite
def pools(draw: st.DrawFn, *, most: int = 8, always: bool = False) -> HostPool:
    number = draw(st.integers(1, most))
    return HostPool([draw(views(f"h{at}", always=always)) for at in range(number)])


@st.composite
def demands(draw: st.DrawFn) -> Requirements:
    return demand(
        "shop",
        draw(st.integers(1, 2)),
        resources=draw(
            st.sampled_from([{}, {"memory_mb": 100}, {"slots": 3}, {"gpu": 1}, {"slots": 0}])
        ),
        hints=draw(
            st.sampled_from(
                [
                    {},
                    {"host": "h0"},
                    {"near": "friend"},
                    {"avoid": ["h0", "friend"]},
                    {"spread": "group"},
                    {"avoid": "h1", "spread": "group"},
                ]
            )
        ),
        needs=draw(st.sampled_from([{}, {"zone": "east"}, {"host": "h1"}])),
    )
