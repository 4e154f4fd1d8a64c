"""Waiting costs no work, and the work of a run is linear in its steps and messages."""

import asyncio
from collections import Counter

import pytest

import quorate
from quorate.core.machine.machine import Machine
from quorate.hosts.agents.reminders.delivery import Deliveries
from quorate.hosts.runs import execution, local_runs
from quorate.hosts.runs import run_handle_service as handles
from quorate.hosts.runs.rows import MAIL, STEPS
from quorate.hosts.runs.waits import Wait, Waits
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import CODE, fail, play, step

pytestmark = [pytest.mark.slow, pytest.mark.runner(1, run=play)]

ITEMS = 200


@pytest.fixture
def work(monkeypatch):
    """Counts the rows that scans read, by namespace, and the calls that waiting makes."""
    counts, kv_rows = Counter(), Machine.kv_rows

    def counted_rows(machine, prefix, ns, **options):
        for row in kv_rows(machine, prefix, ns, **options):
            counts[ns] += 1
            yield row

    def count_calls(cls, name):
        original = getattr(cls, name)

        def counted(*args):
            counts[name] += 1
            return original(*args)

        monkeypatch.setattr(cls, name, counted)

    monkeypatch.setattr(Machine, "kv_rows", counted_rows)
    for cls, name in ((Waits, "poll"), (Wait, "left_s"), (Deliveries, "_deliver_due")):
        count_calls(cls, name)
    return counts


@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.runner(run=play, forward=["hosts"])
async def test_runs_that_wait_do_no_work(stage, /, work, hosts):
    waits = [
        lambda: quorate.sleep(3600),
        lambda: quorate.receive("never"),
        lambda: quorate.receive("never", timeout=3600),
        lambda: quorate.step("fail", fail, "x", retry=quorate.Retry(2, delay=600, delay_max=600)),
    ]
    CODE["body"] = lambda _, number: waits[number]()
    for number in range(len(waits)):
        await stage.host.runs.start(stage.agent.body(number))
    await stage.host.runs.start(stage.agent.body(0), delay=3600)
    await pause(3)
    work.clear()
    await pause(20)
    assert stage.in_memory() == len(waits)
    assert not work


async def test_many_waits_of_one_run_are_not_all_visited_when_one_ends(stage, /, work):
    async def body(_):
        await asyncio.gather(*(quorate.sleep(1 + number / 20) for number in range(ITEMS)))

    await stage.start(body)
    await stage.run
    assert work["left_s"] < 5 * ITEMS


@pytest.mark.parametrize("at_once", [False, True])
async def test_a_message_does_not_reread_the_earlier_ones(stage, /, work, at_once):
    async def body(_):
        receives = (quorate.receive("number") for _ in range(ITEMS))
        return await asyncio.gather(*receives) if at_once else [await one for one in receives]

    await stage.start(body)
    for number in range(ITEMS):
        await stage.run.send("number", number)
        await pause(0.02)
    assert await stage.run == list(range(ITEMS))
    assert work[MAIL] < 3 * ITEMS
    assert work["left_s"] < 3 * ITEMS


def test_the_limit_of_messages_is_exact_in_each_generation(monkeypatch):
    async def body(_):
        for _ in range(10):
            await quorate.receive("number")
        await quorate.sleep(5)
        quorate.continue_as_new()

    async def scenario(stage):
        await stage.start(body)
        for _ in range(3):
            for number in range(10):
                await stage.cluster.hosts["abc"[number % 3]].runs.get("r").send("number", number)
                await pause(0.1)
            with pytest.raises(quorate.Refused, match="already sent 10 messages"):
                await stage.run.send("number")
            await pause(6)

    monkeypatch.setattr(handles, "MESSAGES_MAX", 10)
    play(scenario)


async def test_a_slow_reader_and_describe_do_not_reread_the_journal_for_each_step(stage, /, work):
    async def body(_):
        for number in range(ITEMS):
            await step(f"{'sé'[number % 2]}{number}", 0.05)
        await quorate.sleep(0.1)

    await stage.start(body, wait_s=0)
    seen = []
    async for progress in stage.run.watch():
        seen.append(progress.step[1:])
        await stage.host.kv.put("other", len(seen))
        assert stage.run.describe()["steps"] >= len(seen)
    assert seen == [str(number) for number in range(ITEMS)]
    assert stage.run.describe()["steps"] == ITEMS
    assert work[STEPS] < 5 * ITEMS


def test_a_run_that_wakes_regularly_is_not_replayed_for_each_result(work, monkeypatch):
    async def body(_):
        for _ in range(40):
            await quorate.sleep(2)
        await quorate.sleep(3600)

    async def scenario(stage):
        await stage.start(body, wait_s=95)
        assert work[STEPS] < 5 * 40
        assert (stage.run.status, stage.in_memory()) == ("waiting", 0)

    monkeypatch.setattr(local_runs, "IN_MEMORY_S", 0.5)
    monkeypatch.setattr(execution, "CHEAP_REPLAY_ROWS", 3)
    play(scenario, 1)
