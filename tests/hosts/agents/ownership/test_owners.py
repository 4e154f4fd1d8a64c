"""An agent stops with its last owner, within a time bound and with a reason."""

import asyncio
from typing import Any

import pytest

from quorate.core.errors import LimitExceeded, OwnerDead, UsageError
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.ownership import stop_reasons
from quorate.hosts.agents.ownership.owner_leases import OWNER_LEASE_S
from quorate.hosts.api.agent import Agent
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


async def test_every_kind_of_owner_by_its_name_in_the_group(harness: OwnershipCluster, /) -> None:
    ownership, until = harness.ownership(), harness.a.now() + 5
    await harness.start(Plain, "mum")
    agent = harness.a.activate("mum").agent
    lease = await harness.a.host.leases.grant(10)
    assert await ownership.owners_of(None, until) == ()
    assert await ownership.owners_of("mum", until) == ("agent:mum",)
    assert await ownership.owners_of(proxy("mum"), until) == ("agent:mum",)
    assert await ownership.owners_of(agent, until) == ("agent:mum",)
    assert await ownership.owners_of(lease, until) == (f"lease:{lease.id}",)
    assert await ownership.owners_of([lease, "mum", proxy("mum")], until) == (
        f"lease:{lease.id}",
        "agent:mum",
    )


async def test_a_session_owns_from_its_first_agent_until_it_is_closed(
    harness: OwnershipCluster, /
) -> None:
    async with session() as tab:
        one = await harness.owned(Plain, "cart", tab)
        two = await harness.owned(Plain, "chat", tab)
        assert one.owners == two.owners and len(one.owners) == 1
        await harness.pass_time(10 * OWNER_LEASE_S)
        assert harness.lives("cart", "c") and harness.lives("chat", "c")
    await harness.settle()
    assert not harness.lives("cart") and not harness.lives("chat", "c")
    with pytest.raises(OwnerDead, match="session has ended"):
        await harness.owned(Plain, "cart", tab)
    assert harness.ownership().statistics()["owners"]["owners"] == 0


async def test_closing_one_of_two_sessions_does_not_end_what_both_own(
    harness: OwnershipCluster, /
) -> None:
    one, two = session(), session()
    await harness.owned(Plain, "chat", one)
    await harness.owned(Plain, "chat", two, "b", policy="use_existing")
    await one.close()
    await harness.settle()
    assert harness.lives("chat")
    await two.close()
    await harness.settle()
    assert not harness.lives("chat")


async def test_the_death_of_a_sessions_process_ends_what_it_owns_within_the_bound(
    harness: OwnershipCluster, /
) -> None:
    await harness.owned(Plain, "cart", session(), "c")
    monitor = harness.ownership("b").watch_exit("cart")
    harness.mini.cut("c")
    await harness.pass_time(BOUND_S)
    assert not harness.lives("cart", "b")
    reason = await monitor
    assert reason.startswith("owner lease:") and reason.endswith("ended")


async def test_the_end_of_a_task_ends_what_it_owns_at_once_and_says_how_it_ended(
    harness: OwnershipCluster, /
) -> None:
    go = asyncio.Event()

    async def job() -> None:
        await go.wait()
        raise ValueError("no more paper")

    task = begin(job(), "printer")
    await harness.owned(Plain, "page", task)
    monitor = harness.ownership().watch_exit("page")
    go.set()
    await asyncio.wait([task])
    assert isinstance(task.exception(), ValueError)
    await harness.settle()
    assert not harness.lives("page")
    assert await monitor == ("owner task 'printer' of host 'a' (ValueError: no more paper) ended")


async def test_hosts_that_run_the_agent_know_what_stands_behind_a_lease(
    harness: OwnershipCluster, /
) -> None:
    go = asyncio.Event()
    task = begin(go.wait(), "printer")
    owners = await harness.ownership("a").owners_of(task, harness.a.now() + 5)
    await harness.start(Plain, "page", "b", owners=owners)
    go.set()
    monitor = harness.ownership("b").watch_exit("page")
    assert await monitor == "owner task 'printer' of host 'a' ended"


async def test_a_task_that_has_ended_owns_nothing(harness: OwnershipCluster, /) -> None:
    task = begin(asyncio.sleep(0))
    await asyncio.wait([task])
    with pytest.raises(OwnerDead, match="task 'job' has ended"):
        await harness.owned(Plain, "page", task)
    assert not harness.lives("page")


async def test_an_owner_that_dies_while_the_agent_is_being_started(
    harness: OwnershipCluster, /
) -> None:
    """At each moment: the start is refused, or what was started dies. Never an orphan."""
    refused = started = 0
    for step in range(40):
        go = asyncio.Event()
        task = begin(go.wait())
        name = f"page{step}"
        starting = begin(harness.owned(Plain, name, task), "starting")
        harness.mini.loop.call_later(step * 0.0003, go.set)
        (ended,) = await asyncio.gather(starting, return_exceptions=True)
        await harness.pass_time(0.2)
        assert not harness.lives(name), step
        refused += isinstance(ended, OwnerDead)
        started += not isinstance(ended, BaseException)
    assert refused + started == 40 and refused > 5 and started > 5
    assert harness.a.group.machine.agents_count() == 0
    assert harness.ownership().statistics()["owners"]["owners"] == 0


async def test_a_task_of_a_host_that_hears_nothing_still_ends_its_agents(
    harness: OwnershipCluster, /
) -> None:
    """No host can release the lease, so it expires."""

    go = asyncio.Event()
    task = begin(go.wait())
    await harness.owned(Plain, "page", task, "c")
    harness.mini.cut("c")
    go.set()
    await harness.pass_time(BOUND_S)
    assert not harness.lives("page", "a")
    harness.mini.heal("c")


async def test_a_host_that_leaves_in_good_order_takes_what_its_sessions_own_with_it(
    harness: OwnershipCluster, /
) -> None:
    await harness.owned(Plain, "cart", session(), "c")
    await harness.ownership("c").leases.leave(1.0)
    await harness.settle()
    assert not harness.lives("cart")
    with pytest.raises(OwnerDead):
        await harness.owned(Plain, "cart", session(), "c")


async def test_a_lost_session_lease_is_granted_again(harness: OwnershipCluster, /) -> None:
    tab = session()
    before = await harness.owned(Plain, "cart", tab, "c")
    harness.mini.cut("c")
    await harness.pass_time(BOUND_S)
    harness.mini.heal("c")
    await harness.settle()
    after = await harness.owned(Plain, "cart", tab, "c")
    assert before.owners != after.owners and harness.lives("cart")
    await tab.close()
    await harness.settle()
    assert not harness.lives("cart")


async def test_orphans_go_by_their_policy(harness: OwnershipCluster, /) -> None:
    await harness.start(Plain, "grandma")
    tab = session()
    mum = await harness.ownership().owners_of([tab, "grandma"], harness.a.now() + 5)
    await harness.start(Plain, "mum", owners=mum)
    await harness.owned(Plain, "stays", "mum", orphan="continue")
    await harness.owned(Plain, "goes", "mum", orphan="stop")
    await harness.owned(Plain, "adopted", "mum", orphan="adopt")
    await harness.a.bindings.stop("mum", reason="tired")
    await harness.settle()
    assert [name for name in ("stays", "goes", "adopted") if harness.lives(name)] == [
        "stays",
        "adopted",
    ]
    record = harness.a.group.machine.agent("adopted")
    assert record is not None and set(record.owners) == set(mum)
    await harness.a.bindings.stop("grandma")
    await tab.close()
    await harness.settle()
    assert harness.lives("stays") and not harness.lives("adopted")


async def test_invalid_owner_arguments_are_refused(harness: OwnershipCluster, /) -> None:
    until = harness.a.now() + 5
    for bad in (0, True, 7.5, object(), "", "~a/1", proxy("~a/1"), b"x", ["mum", 7.5]):
        with pytest.raises(UsageError):
            await harness.ownership().owners_of(bad, until)
    with pytest.raises(LimitExceeded):
        await harness.ownership().owners_of([f"o{n}" for n in range(17)], until)
    lease = await harness.a.host.leases.grant(10)
    await lease.revoke()
    await harness.settle()
    with pytest.raises(OwnerDead):
        await harness.owned(Plain, "x", lease)
    with pytest.raises(OwnerDead):
        await harness.owned(Plain, "x", "nobody")

    async def owned_by_its_own_task(agent: Any) -> None:
        with pytest.raises(UsageError, match="owner=self"):
            await harness.ownership().owners_of(asyncio.current_task(), until)

    await harness.start(Plain, "mum")
    await harness.turn("mum", owned_by_its_own_task)


def test_a_stop_reason_describes_the_owner_if_it_is_known() -> None:
    texts = {7: "task 'job' of host 'a' (done)"}
    assert stop_reasons.explained("owner lease:7 ended", texts.get) == (
        "owner task 'job' of host 'a' (done) ended"
    )
    assert stop_reasons.explained("linked: x: owner lease:8 ended", texts.get) == (
        "linked: x: owner lease:8 ended"
    )
    assert stop_reasons.task_end("task 'x'", None, cancelled=True) == "task 'x' (cancelled)"
