"""Code that is shared by the tests of this folder."""

import asyncio
from contextlib import nullcontext

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario


def now():
    return asyncio.get_running_loop().time()


with_and_without_bug = pytest.mark.parametrize("is_injected", [False, True])


def fails_if(is_injected):
    return pytest.raises(AssertionError) if is_injected else nullcontext()


async def roles(cluster):
    leader = await cluster.leader()
    return leader, *(host for host in cluster.hosts.values() if host is not leader)


def on_three_hosts(test):
    """The test gets the cluster, and a function that runs workers beside it."""

    async def scenario():
        tasks = []

        def beside(work):
            tasks.append(asyncio.ensure_future(work))
            return tasks[-1]

        async with VirtualCluster.local(3, **FAST) as cluster:
            try:
                await test(cluster, beside)
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)

    return lambda: run_scenario(scenario())


def run_on_three_hosts(test):
    """`on_three_hosts` as a runner, for tests that also take fixtures."""
    on_three_hosts(test)()


STARTS, BROKEN = [], set()


class Part(quorate.Agent):
    restarts_max = 1

    async def on_start(self):
        STARTS.append(self.name.partition("/")[2])

    async def on_activate(self):
        if BROKEN & {self.life, self.name}:
            raise RuntimeError("broken")

    async def who(self, seconds=0):
        await pause(seconds)
        return self.name

    async def refuse(self):
        STARTS.append(self.name)
        raise quorate.Overloaded(f"{self.name!r} has used up its quota")

    async def about(self):
        return self.life, self.host_id, dict(self.args)

    async def double(self, number):
        await pause(0.1 * (number % 3))
        return 2 * number
