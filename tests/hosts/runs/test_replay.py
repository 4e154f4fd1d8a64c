"""A replay takes the path of the first execution, or stops the run."""

import asyncio

import pytest

import quorate
from quorate.hosts.runs import executor
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import EFFECTS, do, play, real_io, step

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=play)]


async def first_of(**racers):
    tasks = {name: asyncio.ensure_future(work) for name, work in racers.items()}
    done, _ = await asyncio.wait(tasks.values(), return_when=asyncio.FIRST_COMPLETED)
    return next(name for name, task in tasks.items() if task in done)


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
@pytest.mark.parametrize("sleep", [quorate.sleep, pause])
@pytest.mark.runner(run=play, forward=["hosts"])
async def test_a_deadline_that_won_wins_again(stage, /, hosts, sleep):
    async def body(_):
        way = await first_of(ship=quorate.receive("approved"), refund=sleep(1))
        await quorate.receive("close")
        return await step(way)

    await stage.start(body)
    await stage.run.send("approved")
    await stage.replay()
    await stage.run.send("close")
    assert (await stage.run, EFFECTS) == ("refund", ["refund"])


async def test_sets_of_tasks_have_the_same_order_in_each_execution(stage, /):
    orders = []

    async def body(_):
        done, _ = await asyncio.wait([asyncio.ensure_future(step(f"s{n}")) for n in range(20)])
        orders.append([task.result() for task in done])
        await quorate.receive("end")

    await stage.start(body)
    await stage.replay()
    await stage.replay()
    assert len(orders) == 3 and orders[0] == orders[1] == orders[2]


async def test_a_receive_that_real_io_cancels_leaves_its_message(stage, /):
    async def body(_):
        got = []
        while len(got) < 30:
            waits = asyncio.ensure_future(quorate.receive("n"))
            asyncio.get_running_loop().call_later(0.0002 * 2 ** (len(cancels) % 10), waits.cancel)
            (value,) = await asyncio.gather(waits, return_exceptions=True)
            (got if type(value) is int else cancels).append(value)
        return got

    cancels = []
    await stage.start(body, delay=2, wait_s=0)
    for number in range(30):
        await stage.run.send("n", number)
    assert await stage.run == list(range(30)) and cancels


@pytest.mark.usefixtures("quick_unloading")
async def test_a_run_out_of_memory_keeps_its_asyncio_timers(stage, /):
    async def body(_):
        began = await quorate.step("began", asyncio.get_running_loop().time)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(quorate.receive("never"), 30)
        return began

    await stage.start(body, wait_s=10)
    assert (stage.run.status, stage.in_memory()) == ("waiting", 0)
    await stage.replay(wait_s=18)
    assert stage.run.status == "waiting"
    await asyncio.wait_for(stage.run, 4)


@pytest.mark.usefixtures("quick_unloading")
async def test_messages_do_not_end_a_delay(stage, /):
    async def body(_):
        await step("first")
        return [await quorate.receive("n") for _ in range(30)]

    await stage.start(body, delay=12)
    await asyncio.gather(*(stage.run.send("n", number) for number in range(29)))
    await stage.replay(wait_s=8)
    assert (stage.run.status, EFFECTS) == ("waiting", [])
    await pause(12)
    assert (stage.run.status, EFFECTS) == ("waiting", ["first"])
    await stage.run.send("n", 29)
    assert sorted(await stage.run) == list(range(30))


@pytest.mark.parametrize("replay_s", [0.01, 40])
async def test_real_io_between_steps_may_take_another_time(stage, /, replay_s):
    takes = {"a": 0.5, "b": 0.1}

    async def body(_):
        async def branch(name):
            await real_io(takes[name])
            await step(f"{name}1")
            await real_io(takes[name])
            return await quorate.receive("n")

        got = await asyncio.gather(branch("a"), branch("b"))
        await quorate.receive("end")
        return got

    await stage.start(body)
    for name, value in (("n", 1), ("n", 2)):
        await stage.run.send(name, value)
    await pause(1)
    takes.update(a=0.05, b=replay_s)
    await stage.replay()
    await stage.run.send("end")
    assert (await stage.run, EFFECTS) == ([2, 1], ["b1", "a1"])


@pytest.mark.parametrize("rounds", [0, 20])
async def test_polling_may_need_another_number_of_rounds(stage, /, rounds):
    left = [5]

    async def body(_):
        while left[0]:
            left[0] -= 1
            await real_io(0.01)
            await pause(0.5)
        await step("ready")
        return await quorate.receive("end")

    await stage.start(body, wait_s=5)
    left[0] = rounds
    await stage.replay()
    await stage.run.send("end", 7)
    assert (await stage.run, EFFECTS) == (7, ["ready"])


async def test_a_timeout_around_real_io_has_its_full_time_on_replay(stage, /):
    async def body(_):
        async with asyncio.timeout(5):
            await real_io(3)
        return await quorate.receive("end")

    await stage.start(body, wait_s=20)
    await stage.replay(wait_s=10)
    await stage.run.send("end", 7)
    assert await stage.run == 7


@pytest.mark.parametrize("then", ["other step", "same step", "no step"])
async def test_a_race_between_real_io_that_ends_otherwise_suspends_the_run(stage, /, then):
    takes = {"ship": 0.5, "refund": 0.1}

    async def body(_):
        way = await first_of(**{name: real_io(seconds) for name, seconds in takes.items()})
        if then != "no step" or way == "refund":
            await quorate.step(way if then == "other step" else "tell", do, "tell")
        await quorate.receive("close")
        return await step(f"finally {way}")

    await stage.start(body)
    takes.update(ship=0.1, refund=0.5)
    await stage.replay()
    await stage.run.send("close")
    with pytest.raises(quorate.StepsChanged, match="order of real I/O is not recorded"):
        await stage.run
    assert (stage.run.status, EFFECTS) == ("suspended", ["tell"])
    takes.update(ship=0.5, refund=0.1)
    assert await stage.run == "finally refund"
    await pause(0.5)  # the body does not cancel the loser of its race


async def test_a_semaphore_that_runs_share_may_delay_a_replay(stage, /):
    async def body(_):
        async def limited(name):
            async with shared[0]:
                await step(name, 0.1)

        await asyncio.gather(*map(limited, "abcd"))
        return await quorate.receive("end")

    shared = []
    shared.append(asyncio.Semaphore(2))
    await stage.start(body)
    shared[0] = asyncio.Semaphore(1)
    await stage.replay()
    await stage.run.send("end", 7)
    assert (await stage.run, sorted(EFFECTS)) == (7, list("abcd"))


def test_timers_past_their_limit_still_fire(monkeypatch):
    monkeypatch.setattr(executor, "TIMERS_MAX", 5)

    async def body(_):
        for _ in range(20):
            await pause(0.1)
        await step("after")
        return await quorate.receive("end")

    async def scenario(stage):
        await stage.start(body, wait_s=4)
        assert sum(name.startswith("~timer") for name in stage.rows()) == 5
        await stage.replay()
        await stage.run.send("end", 7)
        assert (await stage.run, EFFECTS) == (7, ["after"])

    play(scenario)


@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.runner(run=play, forward=["hosts"])
async def test_a_run_that_was_open_at_the_upgrade_goes_on(stage, /, hosts):
    async def body(_):
        pages = iter(range(8))

        async def worker():
            for page in pages:
                await step(f"page/{page}", 0.1 + page * 7 % 5 / 10)

        async def vote(seconds):
            try:
                return await quorate.receive("vote", timeout=seconds)
            except quorate.Timeout:
                return "none"

        await asyncio.gather(worker(), worker(), worker())
        await pause(1)
        first = await quorate.receive("vote")
        await quorate.sleep(1)
        return [first, *await asyncio.gather(vote(None), vote(20))]

    await stage.start(body, wait_s=0)
    await stage.run.send("vote", "first")
    await pause(15)
    await stage.downgrade_rows()
    await stage.replay(wait_s=12)
    await stage.run.send("vote", "late")
    assert await asyncio.wait_for(stage.run, 2) == ["first", "late", "none"]
    assert len(EFFECTS) == 8


@pytest.mark.parametrize("why", ["released", "limit"])
def test_a_timeout_without_a_row_cuts_its_step_off_again(why, monkeypatch):
    monkeypatch.setattr(executor, "TIMERS_MAX", 0 if why == "limit" else 100)

    async def body(_):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(step("slow", 50), 1)
        await step("fallback")
        return await quorate.receive("end")

    async def scenario(stage):
        await stage.start(body)
        if why == "released":
            await stage.downgrade_rows()
        await stage.replay()
        await stage.run.send("end", 7)
        assert (await stage.run, EFFECTS) == (7, ["fallback"])

    play(scenario)


@pytest.mark.parametrize("decides", [False, True])
async def test_the_order_of_real_io_matters_only_if_a_step_shows_it(stage, /, decides):
    takes = {"a": 0.1, "b": 0.5}

    async def body(_):
        arrived = []

        async def fetch(name):
            await real_io(takes[name])
            arrived.append(name)
            await quorate.step(f"save/{name}", do, f"page {name}")

        await asyncio.gather(fetch("a"), fetch("b"))
        await quorate.step("tell", do, arrived[0] if decides else min(arrived))
        await quorate.receive("end")

    await stage.start(body)
    takes.update(a=0.5, b=0.1)
    await stage.replay()
    assert stage.run.status == ("suspended" if decides else "running")
