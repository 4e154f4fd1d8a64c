"""An agent answers as many calls as a plain first-in, first-out queue without limits would."""

import asyncio
import os
import random
from itertools import accumulate

import pytest

from quorate.chaos.virtual.cluster import run
from quorate.core.calls.admission import NOTICE_S
from quorate.core.errors import Overloaded
from quorate.hosts.agents.activation.activation import Activation
from tests.combined.overload.load import Worker, cluster_of, counted, outcome

pytestmark = pytest.mark.slow

TIMEOUT_S = 5
SEEDS = range(60 if os.environ.get("QUORATE_SOAK") else 12)
SHAPES = ("slow start", "largest first", "rare slow calls", "pause")


def draw(shape, seed):
    """Return the arrival and the service time of each call, in seconds."""
    rng = random.Random(f"{shape} {seed}")
    count, usual_s = rng.randint(100, 300), rng.choice((0.002, 0.005, 0.02))
    slow_count = 1 if shape == "pause" else rng.randint(3, 15)
    slow_s = rng.uniform(1, 6) / slow_count
    services_s = [usual_s * rng.uniform(0.5, 1.5) for _ in range(count)]
    if shape == "largest first":
        services_s = sorted(usual_s * min(rng.paretovariate(1), 200) for _ in range(count))[::-1]
    elif shape == "slow start":
        services_s[:slow_count] = [slow_s] * slow_count
    else:
        for position in rng.sample(range(count), slow_count):
            services_s[position] = slow_s
    gap_s = rng.choice((0, 0, 0.01, 0.02, 0.05))
    arrivals = accumulate(gap_s * rng.expovariate(1) for _ in range(count))
    return list(zip(arrivals, services_s, strict=True))


def plain_latencies_s(calls):
    free_at = 0
    for arrival, service_s in calls:
        free_at = max(free_at, arrival) + service_s
        yield free_at - arrival


async def answers(agent, calls):
    now, tasks = asyncio.get_running_loop().time, []
    began = now()
    for arrival, service_s in calls:
        if began + arrival > now():
            await asyncio.sleep(began + arrival - now())  # tidy-ok: virtual time
        tasks.append(asyncio.create_task(outcome(lambda s=service_s: agent.work(s))))
    return counted(await asyncio.gather(*tasks))["ok"]


async def violations(shape, hosts):
    texts = []
    async with cluster_of(hosts) as cluster:
        start, hints = cluster.hosts["a"].agents.start, {"host": max(cluster.hosts)}
        for seed in SEEDS:
            calls = draw(shape, seed)
            latencies_s = list(plain_latencies_s(calls))
            # A call is refused this early, so that its caller learns of that in time.
            plain = sum(latency_s < TIMEOUT_S - NOTICE_S for latency_s in latencies_s)
            needed = plain if max(latencies_s) <= 0.9 * TIMEOUT_S else 0.9 * plain
            answered = await answers(await start(Worker, f"worker {seed}", hints=hints), calls)
            if answered < needed:
                texts.append(f"seed {seed}: {answered} answers, not {plain}, of {len(calls)}")
    return texts


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.parametrize("shape", SHAPES)
def test_an_agent_keeps_up_with_the_plain_queue(shape, hosts):
    assert run(violations(shape, hosts)) == []


@pytest.mark.parametrize("shape", SHAPES)
def test_the_seeds_draw_loads_that_fit_and_loads_that_do_not(shape):
    longest_s = [max(plain_latencies_s(draw(shape, seed))) for seed in SEEDS]
    assert min(longest_s) < 0.9 * TIMEOUT_S < max(longest_s)


def test_injected_bug_a_call_is_refused_if_its_expected_wait_is_too_long(monkeypatch):
    accept = Activation.accept

    def accept_by_forecast(agent, message):
        turn_s = agent.busy_s / agent.turns if agent.turns > 3 else 0
        if message.kind == "ask" and len(agent.queue) * turn_s > TIMEOUT_S:
            message.fail(Overloaded("it would wait too long", retry_after=1))
        else:
            accept(agent, message)

    monkeypatch.setattr(Activation, "accept", accept_by_forecast)
    assert run(violations("slow start", 1))
