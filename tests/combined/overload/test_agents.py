"""An overloaded agent answers as many calls as it can, and refuses the others."""

import asyncio
from itertools import count

import pytest

import quorate
from quorate.chaos.virtual.cluster import run
from quorate.core.calls.admission import Admission
from quorate.hosts.agents.messaging.breakers import Breakers
from tests.combined.overload.load import (
    Worker,
    at_once,
    cluster_of,
    counted,
    offer,
    outcome,
    slowest_s,
)


def with_agent(scenario, hosts=3, **conditions):
    """Run `scenario(agent, host)` on host a, with the agent on another host if there is one."""

    async def main():
        async with cluster_of(hosts, **conditions) as cluster:
            host, hints = cluster.hosts["a"], {"host": "b" if hosts > 1 else "a"}
            return await scenario(await host.agents.start(Worker, "worker", hints=hints), cluster)

    return run(main())


pytestmark = [pytest.mark.slow, pytest.mark.runner(run=with_agent)]


def sustained(factor, turn_s=0.05, seconds=10):
    async def scenario(agent, cluster):
        def call():
            return agent.work(turn_s)

        burst = await offer(call, factor / turn_s, seconds)
        await offer(call, 0.7 / turn_s, 3)
        after = await offer(call, 0.7 / turn_s, 5)
        return counted(await burst), counted(await after)

    return scenario


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.heavy_combinations
@pytest.mark.parametrize("hosts", [1, 3, 5])
@pytest.mark.parametrize("factor", [2, 10])
def test_goodput_holds_and_calls_succeed_after_the_burst(hosts, factor):
    burst, after = with_agent(sustained(factor), hosts)
    assert burst["ok"] >= 0.95 * 200
    assert burst["Overloaded"] >= 0.97 * (burst.total() - burst["ok"])
    assert after.keys() == {"ok"}


def test_injected_bug_without_refusals_the_agent_answers_nobody(monkeypatch):
    for event in ("on_arrival", "on_start", "on_expired"):
        monkeypatch.setattr(Admission, event, lambda *_: None)
    monkeypatch.setattr(Breakers, "check", lambda *_: None)
    burst, _ = with_agent(sustained(10))
    assert burst["ok"] < 0.6 * 200


def test_turns_that_take_most_of_the_timeout_are_still_answered():
    burst, _ = with_agent(sustained(3, turn_s=3, seconds=90))
    assert burst["ok"] >= 0.8 * 30


@pytest.mark.parametrize("hosts", [1, 3])
def test_a_burst_that_fits_its_deadline_is_not_refused(hosts):
    outcomes = with_agent(lambda agent, _: at_once(agent.work, 95), hosts)
    assert counted(outcomes) == {"ok": 95}


@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.runner(run=with_agent, forward=["hosts"])
async def test_the_excess_of_a_sudden_burst_is_refused_in_time_and_never_runs(
    agent, cluster, /, hosts
):
    tags = count()
    outcomes = await at_once(lambda: agent.work(tag=next(tags)), 500)
    await asyncio.sleep(1)  # tidy-ok: virtual time
    seen = await agent.tags()
    assert counted(outcomes)["ok"] >= 94
    assert counted(outcomes)["Overloaded"] >= 398
    assert seen == [tag for tag, (name, _) in enumerate(outcomes) if name != "Overloaded"]


@pytest.mark.parametrize("slow_calls", [[1, 1, 1], [3]], ids=["another method", "one stall"])
async def test_slow_turns_do_not_cause_quick_calls_to_be_refused(agent, cluster, /, slow_calls):
    quick = agent.quick if len(slow_calls) > 1 else lambda: agent.work(0.002)
    first = [outcome(lambda one=one: agent.work(one)) for one in slow_calls]
    outcomes = await asyncio.gather(*first, *(outcome(quick) for _ in range(300)))
    assert counted(outcomes).keys() == {"ok"}


@pytest.mark.parametrize(("slow_calls", "timeout"), [([0.2] * 5, 5), ([1] * 3, 60)])
async def test_slow_first_calls_do_not_get_their_batch_refused(
    agent, cluster, /, slow_calls, timeout
):
    work, seconds = agent.options(timeout=timeout).work, iter([*slow_calls, *[0.005] * 300])
    outcomes = await at_once(lambda: work(next(seconds)), len(slow_calls) + 300)
    assert counted(outcomes).keys() == {"ok"}


async def test_patient_callers_priorities_and_messages_pass_an_overloaded_mailbox(
    agent, cluster, /
):
    load = asyncio.create_task(offer(agent.work, 100, 12))
    await asyncio.sleep(5)  # tidy-ok: virtual time
    for number in range(10):
        agent.tell.work(tag=f"tell {number}")
    for number in range(3):
        agent.options(delivery="exactly_once").tell.work(tag=f"guaranteed {number}")
    patient = await at_once(agent.options(timeout=60).work, 20)
    urgent = await at_once(agent.options(priority="high", timeout=1).work, 3)
    await (await load)
    await asyncio.sleep(10)  # tidy-ok: virtual time
    answers = counted(patient + urgent)
    tags = [tag for tag in await agent.tags() if tag]
    assert answers == {"ok": 23}
    assert [tag for tag in tags if "tell" in tag] == [f"tell {number}" for number in range(10)]
    assert [tag for tag in tags if "tell" not in tag] == [f"guaranteed {n}" for n in range(3)]


async def test_retries_hardly_add_to_the_load(agent, cluster, /):
    outcomes = await (await offer(agent.options(retry=10).work, 100, 10))
    statistics = cluster.hosts["b"].statistics()
    outcomes = counted(outcomes)
    refusals = statistics["overload"]["lines"]["mailboxes"]["refused_total"]
    assert outcomes["ok"] >= 190
    assert outcomes["Overloaded"] <= refusals <= 3.5 * outcomes["Overloaded"]


async def test_a_job_that_calls_an_overloaded_agent_uses_no_attempt(agent, cluster, /):
    queue = cluster.hosts["a"].queue("q", retry=quorate.Retry(1))
    load = asyncio.create_task(offer(agent.work, 200, 8))
    await asyncio.sleep(3)  # tidy-ok: virtual time
    starts = []

    async def handle(job):
        starts.append(job)
        await agent.options(timeout=1).work()

    worker = asyncio.create_task(queue.work(handle))
    await (await queue.put("x"))
    worker.cancel()
    await (await load)
    assert 1 < len(starts) < 12


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("direction", ["arguments", "results"])
@pytest.mark.parametrize("factor", [2, 10])
@pytest.mark.runner(run=with_agent, bytes_per_s=1000000.0, seed=1)
async def test_large_calls_on_a_narrow_link_leave_room_for_other_work(
    agent, cluster, /, direction, factor
):
    def call():
        return agent.quick(bytes(50_000)) if direction == "arguments" else agent.download(50_000)

    host = cluster.hosts["a"]
    term = host.runtime.group.term
    other = await host.agents.start(Worker, "other", hints={"host": "b"})
    calls = asyncio.create_task(offer(lambda: other.work(0), 2, 10))
    writes = [
        asyncio.create_task(offer(lambda one=one: one.kv.put("key", 1), 2, 10))
        for one in cluster.hosts.values()
    ]
    burst = await offer(call, factor * 20, 10)
    await offer(call, 14, 3)
    after = await offer(call, 14, 3)
    for task in writes:
        written = await (await task)
        assert counted(written).keys() == {"ok"} and slowest_s(written, "ok") < 1.5
    assert counted(await (await calls))["ok"] >= 18
    assert host.runtime.group.term == term
    burst = counted(await burst)
    after = counted(await after)
    assert burst["ok"] >= 0.9 * 200
    assert burst["Overloaded"] >= 0.9 * (burst.total() - burst["ok"])
    assert after.keys() == {"ok"}


async def hanging(agent, cluster):
    blocker = asyncio.create_task(outcome(lambda: agent.options(timeout=30).work(14)))
    await asyncio.sleep(0.1)  # tidy-ok: virtual time
    load = asyncio.create_task(offer(agent.quick, 20, 17))
    await asyncio.sleep(9)  # tidy-ok: virtual time
    assert await agent.options(timeout=20).quick() == 0, "a more patient caller is still let in"
    await blocker
    return await (await load)


@pytest.mark.parametrize("hosts", [1, 3])
def test_calls_to_a_hanging_agent_fail_fast_until_a_probe_is_answered(hosts):
    outcomes = with_agent(hanging, hosts)
    assert counted(outcomes[20 * 7 : 20 * 13])["BreakerOpen"] >= 0.85 * 120
    assert slowest_s(outcomes, "BreakerOpen") < 0.001
    assert counted(outcomes[20 * 14 :]).keys() == {"ok"}


def test_injected_bug_a_breaker_that_ignores_answers_stays_open(monkeypatch):
    monkeypatch.setattr(Breakers, "on_answer", lambda *_: None)
    assert "BreakerOpen" in counted(with_agent(hanging)[20 * 14 :])


async def test_a_caller_that_makes_one_call_at_a_time_never_meets_the_breaker(agent, cluster, /):
    agent.tell.work(10)
    outcomes = [await outcome(agent.options(timeout=0.3).quick) for _ in range(20)]
    assert "BreakerOpen" not in counted(outcomes)


async def test_long_polls_of_a_shared_method_never_meet_the_breaker(agent, cluster, /):
    outcomes = await (await offer(lambda: agent.options(timeout=0.5).poll(2), 20, 4))
    assert "BreakerOpen" not in counted(outcomes)


@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.runner(run=with_agent, forward=["hosts"])
async def test_a_refusal_yields_to_the_event_loop(agent, cluster, /, hosts):
    load = asyncio.create_task(offer(agent.work, 200, 3))
    await asyncio.sleep(2)  # tidy-ok: virtual time
    ran = []
    asyncio.get_running_loop().call_soon(ran.append, True)
    name, _ = await outcome(agent.options(timeout=0.1).work)
    result = name, list(ran)
    await (await load)
    assert result == ("Overloaded", [True])


async def test_an_idle_agent_has_forgotten_its_slow_turns(agent, cluster, /):
    await at_once(lambda: agent.work(1), 4)
    assert counted(await at_once(lambda: agent.work(0.001), 100)) == {"ok": 100}


@pytest.mark.runner(run=with_agent, bytes_per_s=1500000.0)
async def test_the_limit_on_large_calls_ends_although_another_call_stays_open(agent, cluster, /):
    poll = asyncio.create_task(outcome(lambda: agent.options(timeout=60).poll(20)))
    await (await offer(lambda: agent.options(retry=3).quick(bytes(100_000)), 50, 8))
    await asyncio.sleep(2)  # tidy-ok: virtual time
    outcomes = await at_once(lambda: agent.quick(bytes(2000)), 100)
    await poll
    assert counted(outcomes) == {"ok": 100}


class Shop(quorate.Agent):
    @quorate.durable
    async def order(self):
        return await self.agents.get(Worker, "worker").quick()

    @quorate.durable
    async def wait(self):
        await quorate.sleep(100)

    async def work(self, seconds):
        await asyncio.sleep(seconds)  # tidy-ok: virtual time


async def test_the_timeouts_of_other_callers_fail_no_run(agent, cluster, /):
    shop = await cluster.hosts["a"].agents.start(Shop, "shop", hints={"host": "a"})
    agent.tell.work(9)
    load = asyncio.create_task(offer(agent.quick, 20, 8))
    await asyncio.sleep(7)  # tidy-ok: virtual time
    assert await asyncio.gather(*(shop.order() for _ in range(5))) == [0] * 5
    assert "BreakerOpen" in counted(await (await load))


@pytest.mark.parametrize("is_typed", [True, False])
async def test_the_start_of_a_run_counts_towards_its_timeout(agent, cluster, /, is_typed):
    agents = cluster.hosts["a"].agents
    shop = await agents.start(Shop, "shop")
    shop.tell.work(3)
    proxy = shop if is_typed else agents.get("shop")
    name, seconds = await outcome(proxy.options(timeout=4).wait)
    assert name == "RunStarted" and 3.9 < seconds < 4.2
