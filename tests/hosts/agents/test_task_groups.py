"""Hooks and turns that handle the failure of a `TaskGroup` end normally."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.combined.attempts.support import (
    handle_a_failed_task_group,
    is_cancelled_after_a_task_group,
)
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

STOPS = []


class FailsToStart(quorate.Agent):
    async def on_start(self):
        await is_cancelled_after_a_task_group()


class FailsToStop(quorate.Agent):
    async def activate(self):
        pass

    async def quit(self):
        await self.stop()
        await is_cancelled_after_a_task_group()

    async def on_stop(self, reason):
        STOPS.append(reason)
        await handle_a_failed_task_group()
        await pause(1000)


def on_one_host(scenario):
    async def whole():
        async with VirtualCluster.local(1, **FAST) as cluster:
            host = cluster.hosts["a"]
            host.agents.register(FailsToStart)
            host.agents.register(FailsToStop)
            await host.agents.ready()
            await scenario(host)

    STOPS.clear()
    run_scenario(whole())


pytestmark = pytest.mark.runner(run=on_one_host)


async def test_a_cancelled_on_start_fails_the_start(host, /):
    async with asyncio.timeout(3):
        with pytest.raises(quorate.StartFailed, match="CancelledError"):
            await host.agents.start(FailsToStart, "one")


async def test_on_stop_times_out(host, /):
    await (await host.agents.start(FailsToStop, "one")).activate()
    await host.agents.stop("one")
    await pause(6)
    assert any("on_stop raised TimeoutError" in one for one in host.runtime.stores.problems)


async def test_a_cancelled_turn_does_not_stop_its_agent(host, /):
    agent = await host.agents.start(FailsToStop, "one")
    with pytest.raises(quorate.AgentError, match="CancelledError"):
        await agent.quit()
    await pause(1)
    await agent.activate()
    assert not STOPS
