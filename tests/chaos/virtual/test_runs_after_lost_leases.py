"""Many concurrent runs end soon after their hosts were paused for longer than a lease."""

import asyncio
import os
import random

import pytest

import quorate
from quorate.chaos.virtual.world import World
from quorate.hosts.runs.local_runs import LocalRuns

pytestmark = pytest.mark.slow

RUNS, AGENTS = (142, 12) if os.environ.get("QUORATE_SOAK") else (36, 6)
SEEDS = range(10 if os.environ.get("QUORATE_SOAK") else 1)
ENDS_WITHIN_S = 8.0
"""An election, a new lease and placement, and the 3 s that an undisturbed run takes."""


async def work(number: int) -> int:
    await asyncio.sleep(0.1)
    return number


class Worker(quorate.Agent):
    @quorate.durable
    async def handle(self) -> None:
        for number in range(3):
            await quorate.step(f"work/{number}", work, number)
            await quorate.step(f"keep/{number}", self.keep, number)
            await quorate.sleep(0.8)

    async def keep(self, number: int) -> None:
        await self.state.put("number", number)


def start_runs(world):
    runs = []

    async def start(host):
        agents = [await host.agents.start(Worker, f"worker:{n}") for n in range(AGENTS)]
        calls = (agents[n % AGENTS].handle() for n in range(RUNS))
        runs.extend(await asyncio.gather(*map(host.runs.start, calls)))

    for machine in world.machines.values():
        machine.start()
        machine.loop.call_soon(lambda host=machine.host: host.agents.register(Worker))
    world.go(3)
    world.machines["a"].spawn(start(world.machines["a"].host))
    assert world.go_until(lambda: bool(runs), 10)
    return runs


def open_runs_after_pauses(seed, who, times):
    """Return how many runs are still open in the end, and how many leases were lost."""
    world, rng = World(f"lost leases {seed}", 3), random.Random(seed)
    machines = list(world.machines.values())
    try:
        runs = start_runs(world)
        for _ in range(times):
            world.go(rng.uniform(0.2, 0.7))
            leader = world.leader() or machines[0]
            followers = [one for one in machines if one is not leader]
            follower = max(followers, key=lambda one: len(one.host.runtime.agents.live))
            paused = {"leader": [leader], "follower": [follower], "all": machines}[who]
            assert any(run.status != "done" for run in runs), "the runs ended before the pause"
            for machine in paused:
                machine.pause()
            world.go(rng.uniform(2.5, 4))
            for machine in rng.sample(paused, len(paused)):
                machine.resume()
                world.go(rng.uniform(0, 1) if who == "all" else 0)

        def count_open():
            return sum(run.status != "done" for run in runs)

        for _ in range(round(ENDS_WITHIN_S / 0.5)):
            world.go(0.5)
            if not count_open():
                break
        assert not world.findings
        leases = [one.host.runtime.agents.host_lease.statistics() for one in machines]
        return count_open(), sum(lease["lost_total"] for lease in leases)
    finally:
        world.end()


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(("who", "times"), [("follower", 1), ("leader", 1), ("all", 2)])
def test_runs_end_soon_after_pauses(who, times, seed):
    still_open, lost_leases = open_runs_after_pauses(seed, who, times)
    assert still_open == 0
    assert lost_leases or who != "follower"


def test_a_host_that_ignores_the_runs_of_arriving_agents_is_noticed(monkeypatch):
    on_applied = LocalRuns.on_applied
    monkeypatch.setattr(LocalRuns, "on_applied", lambda self, _, keys: on_applied(self, (), keys))
    assert open_runs_after_pauses(0, "follower", 1)[0] > 0
