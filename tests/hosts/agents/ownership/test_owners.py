"""An agent stops with its last owner, within a time bound and with a reason."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from quorate.core.errors import LimitExceeded, OwnerDead, UsageError
from quorate.hosts.agents.api.agent import Agent
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.ownership import reasons
from quorate.hosts.agents.ownership.owner_leases import OWNER_LEASE_S
from tests.hosts.agents.ownership.fake_cluster import OwnershipCluster, begin, run_on_fakes, session

pytestmark = pytest.mark.runner(run=run_on_fakes)

BOUND_S = OWNER_LEASE_S + 1.0
"""A lease expires by the leader's clock, counted from the last keepalive. The expiry is then
proposed.
"""


class Plain(Agent):
    kind = "plain"


def proxy(name: str) -> AgentProxy:
    none: Any = None
    return AgentProxy(none, name, None)


async def test_every_kind_of_owner_by_its_name_in_the_group(world: OwnershipCluster, /) -> None:
    ownership, until = world.ownership(), world.a.now() + 5
    await world.start(Plain, "mum")
    agent = world.a.bring_up("mum").agent
    lease = await world.a.host.leases.grant(10)
    assert await ownership.owners_of(None, until) == ()
    assert await ownership.owners_of("mum", until) == ("agent:mum",)
    assert await ownership.owners_of(proxy("mum"), until) == ("agent:mum",)
    assert await ownership.owners_of(agent, until) == ("agent:mum",)
    assert await ownership.owners_of(lease, until) == (f"lease:{lease.id}",)
    assert await ownership.owners_of([lease, "mum", proxy("mum")], until) == (
        f"lease:{lease.id}",
        "agent:mum",
    )


def test_a_session_owns_from_its_first_agent_until_it_is_closed() -> None:
    async def scenario(world: OwnershipCluster) -> None:
        async with session() as tab:
            one = await world.owned(Plain, "cart", tab)
            two = await world.owned(Plain, "chat", tab)
            assert one.owners == two.owners and len(one.owners) == 1
            await world.pass_time(10 * OWNER_LEASE_S)
            assert world.lives("cart", "c") and world.lives("chat", "c")
        await world.settle()
        assert not world.lives("cart") and not world.lives("chat", "c")
        with pytest.raises(OwnerDead, match="session has ended"):
            await world.owned(Plain, "cart", tab)
        assert world.ownership().statistics()["owners"]["owners"] == 0

    run_on_fakes(scenario)


async def test_closing_one_of_two_sessions_does_not_end_what_both_own(
    world: OwnershipCluster, /
) -> None:
    one, two = session(), session()
    await world.owned(Plain, "chat", one)
    await world.owned(Plain, "chat", two, "b", policy="use_existing")
    await one.close()
    await world.settle()
    assert world.lives("chat")
    await two.close()
    await world.settle()
    assert not world.lives("chat")


async def test_the_death_of_a_sessions_process_ends_what_it_owns_within_the_bound(
    world: OwnershipCluster, /
) -> None:
    await world.owned(Plain, "cart", session(), "c")
    monitor = world.ownership("b").watch_exit("cart")
    world.mini.cut("c")
    await world.pass_time(BOUND_S)
    assert not world.lives("cart", "b")
    reason = await monitor
    assert reason.startswith("owner lease:") and reason.endswith("ended")


async def test_the_end_of_a_task_ends_what_it_owns_at_once_and_says_how_it_ended(
    world: OwnershipCluster, /
) -> None:
    go = asyncio.Event()

    async def job() -> None:
        await go.wait()
        raise ValueError("no more paper")

    task = begin(job(), "printer")
    await world.owned(Plain, "page", task)
    monitor = world.ownership().watch_exit("page")
    go.set()
    await asyncio.wait([task])
    assert isinstance(task.exception(), ValueError)
    await world.settle()
    assert not world.lives("page")
    assert await monitor == ("owner task 'printer' of host 'a' (ValueError: no more paper) ended")


async def test_hosts_that_run_the_agent_know_what_stands_behind_a_lease(
    world: OwnershipCluster, /
) -> None:
    go = asyncio.Event()
    task = begin(go.wait(), "printer")
    owners = await world.ownership("a").owners_of(task, world.a.now() + 5)
    await world.start(Plain, "page", "b", owners=owners)
    go.set()
    monitor = world.ownership("b").watch_exit("page")
    assert await monitor == "owner task 'printer' of host 'a' ended"


async def test_a_task_that_has_ended_owns_nothing(world: OwnershipCluster, /) -> None:
    task = begin(asyncio.sleep(0))
    await asyncio.wait([task])
    with pytest.raises(OwnerDead, match="task 'job' has ended"):
        await world.owned(Plain, "page", task)
    assert not world.lives("page")


def test_an_owner_that_dies_while_the_agent_is_being_started() -> None:
    """At each moment: the start is refused, or what was started dies. Never an orphan."""

    async def scenario(world: OwnershipCluster) -> None:
        refused = started = 0
        for step in range(40):
            go = asyncio.Event()
            task = begin(go.wait())
            name = f"page{step}"
            starting = begin(world.owned(Plain, name, task), "starting")
            world.mini.loop.call_later(step * 0.0003, go.set)
            (ended,) = await asyncio.gather(starting, return_exceptions=True)
            await world.pass_time(0.2)
            assert not world.lives(name), step
            refused += isinstance(ended, OwnerDead)
            started += not isinstance(ended, BaseException)
        assert refused + started == 40 and refused > 5 and started > 5
        assert world.a.group.machine.agents_count() == 0
        assert world.ownership().statistics()["owners"]["owners"] == 0

    run_on_fakes(scenario)


async def test_a_task_of_a_host_that_hears_nothing_still_ends_its_agents(
    world: OwnershipCluster, /
) -> None:
    """No host can release the lease, so it expires."""

    go = asyncio.Event()
    task = begin(go.wait())
    await world.owned(Plain, "page", task, "c")
    world.mini.cut("c")
    go.set()
    await world.pass_time(BOUND_S)
    assert not world.lives("page", "a")
    world.mini.heal("c")


async def test_a_host_that_leaves_in_good_order_takes_what_its_sessions_own_with_it(
    world: OwnershipCluster, /
) -> None:
    await world.owned(Plain, "cart", session(), "c")
    await world.ownership("c").leave(1.0)
    await world.settle()
    assert not world.lives("cart")
    with pytest.raises(OwnerDead):
        await world.owned(Plain, "cart", session(), "c")


async def test_a_lost_session_lease_is_granted_again(world: OwnershipCluster, /) -> None:
    tab = session()
    before = await world.owned(Plain, "cart", tab, "c")
    world.mini.cut("c")
    await world.pass_time(BOUND_S)
    world.mini.heal("c")
    await world.settle()
    after = await world.owned(Plain, "cart", tab, "c")
    assert before.owners != after.owners and world.lives("cart")
    await tab.close()
    await world.settle()
    assert not world.lives("cart")


async def test_orphans_go_by_their_policy(world: OwnershipCluster, /) -> None:
    await world.start(Plain, "grandma")
    tab = session()
    mum = await world.ownership().owners_of([tab, "grandma"], world.a.now() + 5)
    await world.start(Plain, "mum", owners=mum)
    await world.owned(Plain, "stays", "mum", orphan="continue")
    await world.owned(Plain, "goes", "mum", orphan="stop")
    await world.owned(Plain, "adopted", "mum", orphan="adopt")
    await world.a.bindings.stop("mum", reason="tired")
    await world.settle()
    assert [name for name in ("stays", "goes", "adopted") if world.lives(name)] == [
        "stays",
        "adopted",
    ]
    record = world.a.group.machine.agent("adopted")
    assert record is not None and set(record.owners) == set(mum)
    await world.a.bindings.stop("grandma")
    await tab.close()
    await world.settle()
    assert world.lives("stays") and not world.lives("adopted")


async def test_bad_input(world: OwnershipCluster, /) -> None:
    until = world.a.now() + 5
    for bad in (0, True, 7.5, object(), "", "~a/1", proxy("~a/1"), b"x", ["mum", 7.5]):
        with pytest.raises(UsageError):
            await world.ownership().owners_of(bad, until)
    with pytest.raises(LimitExceeded):
        await world.ownership().owners_of([f"o{n}" for n in range(17)], until)
    lease = await world.a.host.leases.grant(10)
    await lease.revoke()
    await world.settle()
    with pytest.raises(OwnerDead):
        await world.owned(Plain, "x", lease)
    with pytest.raises(OwnerDead):
        await world.owned(Plain, "x", "nobody")

    async def owned_by_its_own_task(agent: Any) -> None:
        with pytest.raises(UsageError, match="owner=self"):
            await world.ownership().owners_of(asyncio.current_task(), until)

    await world.start(Plain, "mum")
    await world.turn("mum", owned_by_its_own_task)


def test_reasons_in_words() -> None:
    texts = {7: "task 'job' of host 'a' (done)"}
    assert reasons.explained("owner lease:7 ended", texts.get) == (
        "owner task 'job' of host 'a' (done) ended"
    )
    assert reasons.explained("linked: x: owner lease:8 ended", texts.get) == (
        "linked: x: owner lease:8 ended"
    )
    assert reasons.task_end("task 'x'", None, cancelled=True) == "task 'x' (cancelled)"
