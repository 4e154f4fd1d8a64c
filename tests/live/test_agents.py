"""Hosts with agents are paused beyond their lease, killed, drained and told to stop, under load:
every agent goes on elsewhere, and nothing acknowledged is lost, doubled or out of order.

Once each by default; with QUORATE_SOAK=1 again and again, the victims restarted in between.
"""

import asyncio
import os
import random
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from quorate.chaos.demo.agent_checker import check
from quorate.chaos.demo.agents import percentile, spread
from quorate.consistency.check.history import Operation
from tests.live.stale_agents import StaleAgentScenario, check_heard

pytestmark = pytest.mark.timed

SOAK = os.environ.get("QUORATE_SOAK") == "1"
ROUNDS = 10 if SOAK else 1
MANY = 1000
"""Agents on the host that gets the fault."""
RATE = 400
"""Calls per second, of all callers together."""
AGAIN_S = 300.0
"""On a free machine it is 2 s, most of it the lease; `make bench` measures that."""
CHECKED = 1000
"""The minimum number of acknowledged calls to check."""
CALL_S = 15.0
PAUSED_CALL_S = 2.0
"""A call to an unresponsive host whose links stay open is retried after this long."""


def shops(prefix: str, count: int) -> list[str]:
    return [f"{prefix}:{n:04d}" for n in range(count)]


def report(test: str, **figures: object) -> None:
    """Shown by pytest -s, and when the test fails."""
    print(f"{test}: " + ", ".join(f"{name} {figure}" for name, figure in figures.items()))


async def assert_held(scene: StaleAgentScenario, names: Sequence[str], least: int) -> None:
    record = check(await scene.final_history(names))
    assert not record["examples"], record
    assert record["checked"] >= least, "too little was acknowledged to prove anything"


async def everyone_answers(
    scene: StaleAgentScenario, epochs: dict[str, int], at: float, call_s: float = CALL_S
) -> tuple[float, float]:
    """Return p50 and p99 of the seconds since `at` until a newer epoch of each agent answered."""
    found = await scene.recovery_times(epochs, at, call_s, AGAIN_S)
    return percentile(found, 50), percentile(found, 99)


@pytest.mark.parametrize(
    ("notes", "violations"),
    [
        ([(5, 1), (5, 2), (9, 0), (9, 1)], 0),
        ([(5, 1), (9, 0), (5, 2)], 1),
        ([(5, 1), (5, 1)], 1),
        ([(5, 2), (5, 1)], 1),
    ],
)
def test_a_stale_repeated_or_swapped_message_is_found(notes, violations) -> None:
    assert len(list(check_heard(("herald", *note) for note in notes))) == violations


# --- a pause --------------------------------------------------------------------------------------


def test_a_host_that_was_paused_beyond_its_lease_does_nothing_any_more(tmp_path: Path) -> None:
    asyncio.run(paused(tmp_path))


async def paused(folder: Path) -> None:
    names, heralds = shops("shop", 200), [f"herald:{n}" for n in range(5)]
    async with StaleAgentScenario(folder, leader_wait_s=AGAIN_S) as scene:
        await scene.start_agents("Shop", names)
        await scene.start_agents("Listener", ["listener"], on="a")
        for round_number in range(ROUNDS):
            victim = "bc"[round_number % 2]
            await pause(scene, victim, names, heralds, round_number)
        notes = (await scene.must("a", "heard"))["notes"]
        report("pause", heard=len(notes), turned_away=scene.resource.ledger.refused)
        assert not list(check_heard(notes))
        await assert_held(
            scene, [*names, *(f"{h}/{n}" for h in heralds for n in range(ROUNDS))], 500
        )


async def pause(
    scene: StaleAgentScenario, victim: str, names: list[str], heralds: list[str], number: int
) -> None:
    """SIGSTOP in the middle of everything, until all agents act elsewhere; then SIGCONT."""
    heralds = [f"{herald}/{number}" for herald in heralds]
    await scene.start_agents("Herald", heralds, on=victim)
    await scene.call_shops(names, rate=RATE, act_every=4)

    def proclaim(by: str, times: int) -> list[asyncio.Task[dict[str, object]]]:
        orders = {"times": times, "within_s": AGAIN_S}
        return [
            asyncio.create_task(scene.ask(by, "proclaim", name=name, **orders)) for name in heralds
        ]

    old = proclaim("a", 100_000)
    await scene.wait_for(
        lambda: set(heralds) <= set(scene.resource.ledger.highest), AGAIN_S, "all heralds to act"
    )
    await asyncio.sleep(0.5)
    there = await scene.where("")
    epochs = await scene.epochs_on(victim, "")
    mine = {name: epochs[name] for name in names if name in epochs}
    assert len(mine) > 10
    assert all(there[name] == victim for name in heralds)
    led = await scene.lab.leader(AGAIN_S) == victim
    tokens = dict(scene.resource.ledger.highest)

    at = time.monotonic()
    scene.lab.pause(victim)
    p50, p99 = await everyone_answers(scene, mine, at, PAUSED_CALL_S)
    new = await asyncio.gather(*proclaim("a", 20))
    assert all(answer["ok"] for answer in new), new
    assert all(scene.resource.ledger.highest[name] > tokens[name] for name in heralds)
    paused_s = time.monotonic() - at
    turned_away = scene.resource.ledger.refused

    scene.lab.resume(victim)
    ended = await asyncio.gather(*old)
    assert not any(answer["ok"] for answer in ended), "a turn of a past epoch was acknowledged"
    await scene.wait_ready()
    fresh = shops(f"fresh{number}", 20)
    await scene.start_agents("Shop", fresh, on=victim)
    assert set((await scene.where(f"fresh{number}:")).values()) == {victim}
    await scene.all("probe", names=[*names, *fresh])
    names += fresh
    await scene.stop_load()
    report(
        "pause",
        agents=len(mine),
        led=led,
        paused_s=round(paused_s, 2),
        p50=round(p50, 2),
        p99=round(p99, 2),
        turned_away=scene.resource.ledger.refused - turned_away,
    )


# --- kill -9 --------------------------------------------------------------------------------------


@pytest.mark.heavy(covered_by="test_the_agents_of_a_killed_host_that_led_answer_again")
def test_a_thousand_agents_of_a_killed_host_answer_again_elsewhere(tmp_path: Path) -> None:
    asyncio.run(killed(tmp_path))


async def killed(folder: Path) -> None:
    names = shops("shop", MANY)
    async with StaleAgentScenario(folder, leader_wait_s=AGAIN_S) as scene:
        leader = await scene.lab.leader(AGAIN_S)
        victim = next(host for host in scene.hosts if host != leader)
        await scene.start_agents("Shop", names, on=victim)
        await scene.all("probe", names=names)
        for number in range(ROUNDS):
            there = await scene.where("shop:")
            leader = await scene.lab.leader(AGAIN_S)
            counts = spread(there)
            victim = max((h for h in scene.hosts if h != leader), key=lambda h: counts.get(h, 0))
            await kill(scene, victim, names, f"kill {number}")
        await assert_held(scene, names, MANY * 3)


def test_the_agents_of_a_killed_host_that_led_answer_again(tmp_path: Path) -> None:
    asyncio.run(leader_killed(tmp_path))


async def leader_killed(folder: Path) -> None:
    names = shops("shop", 300)
    async with StaleAgentScenario(folder, leader_wait_s=AGAIN_S) as scene:
        await scene.start_agents("Shop", names)
        await scene.all("probe", names=names)
        for number in range(ROUNDS):
            await kill(scene, await scene.lab.leader(AGAIN_S), names, f"kill leader {number}")
        await assert_held(scene, names, 1000)


async def kill(scene: StaleAgentScenario, victim: str, names: list[str], what: str) -> None:
    """kill -9 under load; every agent that was there answers elsewhere in time. Then the host comes
    back, if there is a next time."""
    await scene.call_shops(names, rate=RATE, act_every=10)
    await asyncio.sleep(1.0)
    mine = await scene.epochs_on(victim, "shop:")
    assert mine
    at = time.monotonic()
    await scene.lab.kill(victim)
    p50, p99 = await everyone_answers(scene, mine, at)
    now = await scene.where("shop:")
    report(what, agents=len(mine), p50=round(p50, 2), p99=round(p99, 2), now=spread(now))
    assert set(now) == set(names)
    assert victim not in now.values()
    await asyncio.sleep(0.5)
    if ROUNDS > 1:
        await scene.lab.start_host(victim)
        await scene.wait_ready()
        await scene.stop_load()


# --- graceful shutdown ----------------------------------------------------------------------------


@pytest.mark.heavy(covered_by="test_rolling_deploys_repeat_nothing_and_fail_no_call")
def test_agents_leave_a_host_that_is_drained_or_stopped_and_no_call_fails(
    tmp_path: Path,
) -> None:
    asyncio.run(drained(tmp_path))


async def drained(folder: Path) -> None:
    here, there = shops("here", MANY), shops("there", MANY)
    names = [*here, *there]
    async with StaleAgentScenario(folder, leader_wait_s=AGAIN_S) as scene:
        await scene.start_agents("Shop", here, on="b")
        await scene.start_agents("Shop", there, on="c")
        for number in range(ROUNDS):
            await scene.call_shops(names, rate=RATE, act_every=10)
            await asyncio.sleep(1.0)
            await drain(scene, "b", number)
            await stop(scene, "c", number)
            await scene.wait_for(
                lambda least=CHECKED * (number + 1): scene.sales >= least,
                AGAIN_S,
                "enough calls to judge",
            )
            await scene.stop_load()
            failures = [
                op
                for op in scene.folder.history().operations
                if op.f == "turn" and op.outcome != "ok" and not cancelled_by_its_worker(op)
            ]
            assert not failures, f"{len(failures)} calls failed: {failures[:3]}"
            if number + 1 < ROUNDS:
                await scene.lab.start_host("c")
                await scene.wait_ready()
                for host, group in (("b", here), ("c", there)):
                    moves = (scene.must("a", "move", name=n, to=host) for n in group[:200])
                    await asyncio.gather(*moves)
        await assert_held(scene, names, CHECKED)


def cancelled_by_its_worker(op: Operation) -> bool:
    """On SIGTERM, the worker gives its own clients one second before it cancels them."""
    return op.host == "c" and str(op.error).startswith("CancelledError")


async def drain(scene: StaleAgentScenario, host: str, number: int) -> None:
    before = spread(await scene.where("")).get(host, 0)
    answer = await scene.must("a", "drain", host=host, within_s=AGAIN_S)
    assert host not in (await scene.where("")).values()
    report(f"drain {number}", agents=before, moved=answer["moved"], took_ms=answer["took_ms"])
    await scene.must("a", "undrain", host=host)


async def stop(scene: StaleAgentScenario, host: str, number: int) -> None:
    before = spread(await scene.where("")).get(host, 0)
    at = time.monotonic()
    assert await asyncio.wait_for(scene.lab.terminate(host), AGAIN_S) == 0
    took_s = time.monotonic() - at
    # The leader places the agents that were left to it, at the latest for an awaited list.
    assert not (await scene.must("a", "list_on", host=host))["names"]
    now = await scene.where("")
    report(f"SIGTERM {number}", agents=before, took_s=round(took_s, 2), now=spread(now))
    assert host not in now.values()
    assert len(now) == 2 * MANY
    await asyncio.sleep(0.5)


# --- all faults, at random ------------------------------------------------------------------------


@pytest.mark.skipif(not SOAK, reason="long")
def test_agents_survive_any_faults_in_any_order(tmp_path: Path) -> None:
    seed = int(os.environ.get("QUORATE_SEED") or random.SystemRandom().randrange(1 << 32))
    print("seed", seed)
    asyncio.run(anything(tmp_path, random.Random(seed)))


async def anything(folder: Path, rng: random.Random) -> None:
    names = shops("shop", 300)
    async with StaleAgentScenario(folder, leader_wait_s=AGAIN_S) as scene:
        await scene.start_agents("Shop", names)
        for _ in range(4 * ROUNDS):
            await scene.call_shops(names, rate=RATE, act_every=4)
            await asyncio.sleep(rng.uniform(0.1, 1.0))
            victim = rng.choice(scene.hosts)
            how = rng.choice(("kill", "pause", "stop"))
            if how == "pause":
                scene.lab.pause(victim)
                await asyncio.sleep(rng.uniform(0.1, 4.0))
                scene.lab.resume(victim)
            else:
                await (scene.lab.kill(victim) if how == "kill" else scene.lab.terminate(victim))
                await asyncio.sleep(rng.choice((0.0, rng.uniform(0.0, 3.0))))
                await scene.lab.start_host(victim)
            await scene.wait_ready()
            await scene.all("probe", names=names, within_s=AGAIN_S)
        await assert_held(scene, names, 5000)
