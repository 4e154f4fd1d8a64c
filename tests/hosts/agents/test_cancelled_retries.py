"""What happens to a waiting call when its caller cancels it or stops waiting."""

import asyncio
from itertools import permutations

import pytest

import quorate

pytestmark = pytest.mark.slow


class Till(quorate.Agent):
    mailbox_messages_max = 1
    paid = False

    async def work(self):
        await asyncio.sleep(0.4)  # tidy-ok: virtual time

    @quorate.options(timeout=120)
    async def count_stock(self):
        await asyncio.sleep(60)  # tidy-ok: virtual time
        return 7

    async def pay(self):
        self.paid = True

    @quorate.options(on_cancel="stop", timeout=60)
    async def pay_slowly(self):
        await asyncio.sleep(3)  # tidy-ok: virtual time
        self.paid = True

    async def is_paid(self):
        return self.paid


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize("after_s", [0, 0.1])
@pytest.mark.quorate(hosts=3, agents=[Till], virtual=True, seeds=1)
async def test_a_refused_call_is_not_retried_once_it_is_cancelled(quorate_cluster, at, after_s):
    till = await quorate_cluster.hosts["a"].agents.start(Till, "till", hints={"host": at})
    assert not await till.is_paid()
    till.tell.work()
    await asyncio.sleep(0.1)  # tidy-ok: virtual time
    till.tell.work()
    retry = quorate.Retry(20, delay=2, delay_max=2)
    pending = till.options(retry=retry, on_cancel="stop").ask.pay()
    await asyncio.sleep(after_s)  # tidy-ok: virtual time
    assert pending.cancel()
    with pytest.raises(quorate.Cancelled):
        await asyncio.wait_for(pending, 0.2)
    await asyncio.sleep(5)  # tidy-ok: virtual time
    assert not await till.is_paid()


@pytest.mark.quorate(hosts=1, agents=[Till], virtual=True, seeds=1)
async def test_an_ordinary_ask_is_handled_although_its_wait_timed_out(quorate_cluster):
    till = await quorate_cluster.hosts["a"].agents.start(Till, "till")
    till.tell.work()
    await asyncio.sleep(0.1)  # tidy-ok: virtual time
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(till.ask.pay(), 0.05)
    await asyncio.sleep(1)  # tidy-ok: virtual time
    assert await till.is_paid()


@pytest.mark.quorate(hosts=3, virtual=True, seeds=1)
async def test_a_caller_that_runs_no_agents_waits_as_long_as_the_method_declares(quorate_cluster):
    await quorate_cluster.hosts["a"].agents.start(Till, "till")
    assert await quorate_cluster.hosts["b"].agents.get("till").count_stock() == 7


@pytest.mark.parametrize("on_cancel", [None, "stop"])
@pytest.mark.quorate(hosts=3, agents=[Till], virtual=True, seeds=2)
async def test_a_cancelled_call_is_not_resent_when_a_host_returns_it(quorate_cluster, on_cancel):
    for caller, home in permutations(quorate_cluster.hosts, 2):
        agents = quorate_cluster.hosts[caller].agents
        # The agent's host may not know yet that it has the agent.
        till = await agents.start(Till, caller + home, hints={"host": home})
        pending = till.options(on_cancel=on_cancel).ask.pay_slowly()
        assert pending.cancel()
        with pytest.raises(quorate.Cancelled):
            await pending
        assert not await till.is_paid()
