"""A request with an ID is handled once, whatever happens to its caller, link or agent."""

from functools import partial
from typing import Any

import pytest

from quorate import Host, Retry
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.errors import AgentError, OutcomeUnknown, UsageError
from quorate.hosts.agents.state import deduplication
from quorate.hosts.node.engine.call_owners import is_unfinished
from tests.hosts.agents.conftest import AgentCluster, until
from tests.hosts.agents.sample_agents import Keeper, Scribe, Shop
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.runner(fixture="harness")


async def start(harness: AgentCluster, cls: Any, at: str) -> Any:
    """A proxy on the first host of a new agent on host `at`."""
    name = harness.name()
    await harness.hosts[0].agents.start(cls, name, hints={"host": at})
    return harness.hosts[0].agents.get(name)


@pytest.mark.parametrize("at", ["a", "b"])
async def test_a_repeated_request_gets_the_first_answer_on_every_host(
    harness: AgentCluster, at: str
) -> None:
    shop = await start(harness, Shop, at)
    assert await shop.options(request_id="order-7").sell(3) == 3
    assert await shop.sell(1) == 4
    for host in harness.hosts:
        again = host.agents.get(shop.name).options(request_id="order-7")
        assert await again.sell(3) == 3
    for to in "cab":
        await harness.hosts[0].agents.move(shop.name, to)
        assert await shop.options(request_id="order-7").sell(3) == 3
    assert await shop.options(request_id="order-8").sell(1) == 5
    assert (await shop.report())["sold"] == 5
    with pytest.raises(UsageError, match="'order-7' was already used for 'sell', not 'look'"):
        await shop.options(request_id="order-7").look()


async def test_requests_that_wait_together_are_one(harness: AgentCluster) -> None:
    shop = await start(harness, Shop, "b")
    asks = [
        host.agents.get(shop.name).options(request_id="once").ask.sell()
        for host in harness.hosts
        for _ in range(5)
    ]
    assert [await ask for ask in asks] == [1] * len(asks)


async def test_a_request_that_raised_left_nothing_and_runs_again(harness: AgentCluster) -> None:
    scribe = await start(harness, Scribe, "b")
    for _ in range(2):
        with pytest.raises(AgentError, match="LookupError"):
            await scribe.options(request_id="r").raise_error("which page?")
    assert await scribe.options(request_id="r").note("fine") == 1


async def test_an_agent_without_a_name_remembers_in_memory(harness: AgentCluster) -> None:
    scribe = await harness.hosts[0].agents.spawn(Scribe)
    for host in harness.hosts:
        note = host.agents.get(scribe.name).options(request_id="r").note
        assert await note("once") == 1


async def test_a_call_whose_answer_was_lost_is_repeated_and_handled_once(
    harness: AgentCluster,
) -> None:
    shop = await start(harness, Shop, "b")
    calls = harness.hosts[0].runtime.agents.parts.calls
    for number in range(1, 6):
        asked = shop.options(retry=Retry(5, delay=0.01)).ask.sell()
        await until(lambda: any(m.target == shop.name for m in calls.router.pending.values()))
        calls.on_peer_down("b")  # whatever was sent there may have been handled
        assert await asked == number
    with pytest.raises(OutcomeUnknown) as raised:
        asked = shop.options(request_id="mine").ask.sell()
        await until(lambda: any(m.target == shop.name for m in calls.router.pending.values()))
        calls.on_peer_down("b")
        await asked
    assert raised.value.request_id == "mine"
    assert await shop.options(request_id=raised.value.request_id).sell() == 6


@pytest.mark.runner(run=run_scenario)
async def test_answers_are_forgotten_after_an_hour() -> None:
    async def on_host(host: Host) -> None:
        keeper: Any = await host.agents.start(Keeper, "keeper")
        group = host.runtime.group
        await keeper.options(request_id="old").echo("x" * 1000)
        await keeper.options(retry=2, timeout=5).echo("made here")

        def kept() -> int:
            return len(group.machine.kv_range(ns=deduplication.NAMESPACE))

        before, now = kept(), group.time.now_ms()
        assert before >= 2
        forget_old = partial(
            deduplication.forget_old, group, revision=0, is_unfinished=is_unfinished
        )
        assert await forget_old(now) == 0
        gone = await forget_old(now + 70_000)
        assert 0 < gone < before, "an id that was made for a call is not needed after it"
        await until(lambda: kept() == before - gone)  # this host hears of it a moment later
        assert await forget_old(now + 1000 * (deduplication.KEPT_S + 1)) == before - gone
        await until(lambda: kept() == 0)
        with pytest.raises(UsageError, match="a call with a request ID can store at most"):
            await keeper.options(request_id="large").echo(
                "x" * (deduplication.ANSWER_BYTES_MAX + 1)
            )

    async with VirtualCluster.local(1, **FAST) as cluster:
        await on_host(cluster.hosts["a"])
