"""Cancelling a call with `on_cancel="stop"` works alike from every caller and at every moment."""

import asyncio
from itertools import product

import pytest

import quorate
from tests.hosts.client.cluster_support import PATIENT, hosts, ports, scenario, signs

pytestmark = pytest.mark.processes


class Worker(quorate.Agent):
    async def work(self):
        await self.state.put("turns", 1)
        signs["working"].set()
        await signs["never"].wait()

    @quorate.options(on_cancel="stop")
    async def stoppable_work(self):
        await self.work()

    async def committed_turns(self):
        return await self.state.get("turns") or 0


async def cancel_the_call(pending):
    assert pending.cancel()


async def cancel_the_wait(pending):
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await pending


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("cancel", [cancel_the_call, cancel_the_wait])
@pytest.mark.parametrize("caller", ["a", "b", "client"])
@scenario
async def test_a_cancelled_call_is_rolled_back(caller, cancel):
    async with hosts(2) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        await cluster.hosts["b"].agents.start(Worker, "worker", hints={"host": "b"})
        worker = {**cluster.hosts, "client": client}[caller].agents.get(Worker, "worker")
        assert await worker.committed_turns() == 0
        for case in product([None, 5], [None, "stop"], [True, False]):
            retry, on_cancel, has_started = case
            signs["working"].clear()
            ask = worker.options(retry=retry, on_cancel=on_cancel).ask
            pending = ask.work() if on_cancel else ask.stoppable_work()
            if has_started:
                await signs["working"].wait()
            await cancel(pending)
            (outcome,) = await asyncio.gather(pending, return_exceptions=True)
            # A busy host may report the outcome too late.
            assert isinstance(outcome, quorate.Cancelled | quorate.OutcomeUnknown)
            assert await worker.options(timeout=10).committed_turns() == 0, case
