"""Patches, timeouts, unloading and the end of a run depend on the journal, not on guesses."""

import asyncio
import contextlib
import dataclasses
import itertools
import uuid

import pytest

import quorate
from quorate.core.machine import commands
from quorate.hosts.agents.model.argument_checksum import checksum
from quorate.hosts.runs.journal import Journal
from quorate.hosts.runs.replay import asyncio_patch
from quorate.hosts.runs.replay.body import Body
from quorate.hosts.runs.replay.history import History
from quorate.hosts.runs.rows import STEPS, step_key
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import EFFECTS, KEYS, do, play, real_io, step, take_back

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=play)]

# --- patched --------------------------------------------------------------------------------------


async def slow_charge(what):
    await do(what)
    await pause(5)


def checkout(patch, earlier_steps):
    """Return a body whose charge is patched, unless `patch` is empty."""

    async def body(_):
        for number in range(earlier_steps):
            quorate.patched(f"earlier {number}")
            await step(f"reserve {number}")
        name = "charge-v2" if patch and quorate.patched(patch) else "charge"
        await quorate.step(name, slow_charge, name)

    return body


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.parametrize("earlier_steps", [0, 1, 120])
@pytest.mark.runner(run=play, forward=["hosts"])
async def test_a_step_that_has_just_started_keeps_its_branch(stage, /, hosts, earlier_steps):
    await stage.start(checkout("", earlier_steps), wait_s=0)
    while "charge" not in EFFECTS:
        await pause(0.001)
    await stage.replay(checkout("new", earlier_steps))
    await stage.run
    assert EFFECTS[earlier_steps:] == ["charge", "charge"] and KEYS[-1] == KEYS[-2]
    await stage.agent.body()
    assert EFFECTS[-1] == "charge-v2"


async def test_a_step_that_started_after_a_retry_keeps_its_branch(stage, /):
    async def failing(_):
        await step("reserve 0")
        raise ValueError

    await stage.start(failing)
    await stage.replay(checkout("", 1))
    await stage.run.retry()
    await pause(1)
    await stage.replay(checkout("new", 1))
    await stage.run
    assert EFFECTS == ["reserve 0", "charge", "charge"]


class Shop(quorate.Agent):
    @quorate.durable
    async def place(self):
        await step("reserve")
        return await step("new" if quorate.patched("new") else "old")


def test_unchanged_code_takes_the_new_branch_after_losing_its_answer(monkeypatch):
    keep_step, lost = Journal.keep_step, []

    async def losing(journal, name, row, **options):
        if name.startswith("~patch") and not lost:
            lost.append(name)
            await pause(60)
        await keep_step(journal, name, row, **options)

    async def scenario(stage):
        await stage.host.runs.start(stage.host.agents.get(Shop, "shop").place(), request_id="r")
        await pause(1)
        (await stage.cluster.restart("a")).agents.register(Shop)
        assert (await stage.run, lost) == ("new", ["~patch new"])

    monkeypatch.setattr(Journal, "keep_step", losing)
    play(scenario, 1)


# --- timeouts -------------------------------------------------------------------------------------


async def under_timeout(work, seconds):
    async with asyncio.timeout(seconds):
        return await work


async def rescheduled(work, seconds):
    async with asyncio.timeout(None) as limit:
        limit.reschedule(asyncio.get_running_loop().time() + seconds)
        return await work


def by_module_name(work, seconds):
    return asyncio.wait_for(work, seconds)


LIMITS = [under_timeout, rescheduled, by_module_name, asyncio.wait_for]


def approval(limit):
    async def body(_):
        now, approved = asyncio.get_running_loop().time, False
        deadline = now() + 1
        for approver in ("ann", "bob"):
            await quorate.sleep(0.1)
            with contextlib.suppress(TimeoutError):
                approved |= await limit(quorate.receive(approver), deadline - now())
        action = await step("ship" if approved else "refund")
        await quorate.receive("close")
        return action

    return body


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("hosts", [1, 3, 5])
@pytest.mark.parametrize("limit", LIMITS)
@pytest.mark.runner(run=play, forward=["hosts"])
async def test_a_deadline_that_had_passed_has_passed_in_the_replay(stage, /, hosts, limit):
    await stage.start(approval(limit), wait_s=3)
    await stage.run.send("bob", True)
    await stage.replay()
    await stage.run.send("close")
    assert (await stage.run, EFFECTS) == ("refund", ["refund"])


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("limit", LIMITS)
@pytest.mark.parametrize("is_recorded", [True, False], ids=["recorded", "as faa06acc left it"])
async def test_no_step_starts_after_its_deadline(stage, /, limit, is_recorded):
    async def body(_):
        with contextlib.suppress(TimeoutError):
            await limit(step("late"), -1)
        await step("next")
        await quorate.receive("close")

    await stage.start(body)
    if not is_recorded:
        assert "~timer 1" in stage.rows()
        erase = commands.delete(step_key("r", "~timer 1"), STEPS)
        await stage.run._service._group.propose(erase, 100, None)
    await stage.replay()
    await stage.run.send("close")
    await stage.run
    assert EFFECTS == ["next"]


@pytest.mark.parametrize("is_shadowed", [True, False], ids=["correct", "injected bug"])
@pytest.mark.parametrize("times_s", [(0, 5), (-1, 5), (5, 0), (5, -1)])
def test_wait_for_starts_its_coroutine_only_if_it_did_at_first(times_s, is_shadowed, monkeypatch):
    outcomes, imported, code = [], asyncio.wait_for, asyncio.wait_for.__code__

    async def inner():
        await quorate.receive("go")
        return await step("inner")

    async def quick():
        return "started"

    async def body(_):
        work = inner() if times_s[0] > 0 else quick()
        try:
            outcomes.append(await imported(work, timeout=times_s[bool(outcomes)]))
        except TimeoutError:
            outcomes.append("timed out")
        await step("next")
        await quorate.receive("close")

    async def scenario(stage):
        await stage.start(body, wait_s=0.1)
        await stage.run.send("go")
        await pause(1)
        await stage.replay()
        assert (outcomes == outcomes[:1] * 2) == is_shadowed
        assert (asyncio.wait_for.__code__, asyncio.wait_for.__kwdefaults__) == (code, None)
        if is_shadowed:
            await stage.run.send("close")
            await stage.run
            assert ["inner"] * (times_s[0] > 0) + ["next"] == EFFECTS

    if not is_shadowed:
        monkeypatch.setattr(asyncio_patch, "_REPLACEMENTS", ())
    play(scenario, 1)


def test_wait_for_stands_in_until_the_last_host_has_left_its_body():
    code = asyncio.wait_for.__code__
    asyncio_patch.install("first")
    asyncio_patch.install("second")
    asyncio_patch.remove("first")
    assert asyncio.wait_for.__code__ is not code
    asyncio_patch.remove("second")
    assert asyncio.wait_for.__code__ is code


async def within_wait_for(work, seconds, wait_for=asyncio.wait_for):
    await wait_for(work, seconds)


async def within_timeout(work, seconds, timeout=asyncio.timeout):
    async with timeout(seconds):
        await work


async def within_sleep(work, seconds, sleep=asyncio.sleep):
    task, timer = asyncio.ensure_future(work), asyncio.ensure_future(sleep(seconds))
    await asyncio.wait([task, timer], return_when=asyncio.FIRST_COMPLETED)
    timer.cancel()
    if not task.done():
        task.cancel()
        raise TimeoutError


async def within_wait(work, seconds, wait=asyncio.wait):
    _, pending = await wait([asyncio.ensure_future(work)], timeout=seconds)
    for task in pending:
        task.cancel()
        raise TimeoutError


async def within_as_completed(work, seconds, as_completed=asyncio.as_completed):
    task = asyncio.ensure_future(work)
    try:
        await next(as_completed([task], timeout=seconds))
    finally:
        task.cancel()


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("times_s", [(5, -1), (0.9, 0), (-1, -3), (0.01, 5), (0.01, -1)])
@pytest.mark.parametrize(
    "within", [within_wait_for, within_timeout, within_sleep, within_wait, within_as_completed]
)
@pytest.mark.runner(1, run=play)
async def test_a_limit_from_the_clock_keeps_its_branch_under_any_name(stage, /, within, times_s):
    outcomes = []

    async def body(_):
        try:
            await within(quorate.step("pay", pause, 0.2), times_s[bool(outcomes)])
            outcomes.append("shipped")
        except TimeoutError:
            outcomes.append("expired")
        await quorate.receive("close")
        await step(outcomes[-1])

    await stage.start(body, wait_s=3)
    await stage.replay()
    await stage.run.send("close")
    await pause(10)
    expected = "shipped" if times_s[0] > 0.2 else "expired"
    assert (stage.run.status, outcomes, EFFECTS) == ("done", [expected] * 2, [expected])


@pytest.mark.runner(1, run=play)
async def test_a_yield_leaves_the_next_sleep_its_row(stage, /):
    async def body(_):
        await asyncio.sleep(0)
        await pause(20)
        await step("woke")

    await stage.start(body, wait_s=15)
    await stage.replay()
    await pause(10)
    assert EFFECTS == ["woke"]


@pytest.mark.parametrize("times_s", [(0, 0), (0, 5), (5, 0), (5, -1)])
@pytest.mark.runner(1, run=play)
async def test_wait_for_of_a_finished_task_leaves_later_timers_their_rows(stage, /, times_s):
    timeouts = iter(times_s)

    async def body(_):
        task = asyncio.create_task(step("first"))
        await task
        await asyncio.wait_for(task, next(timeouts))
        await pause(3)
        await step("second")
        await quorate.receive("close")

    await stage.start(body, wait_s=5)
    await stage.replay()
    await stage.run.send("close")
    await pause(1)
    assert (stage.run.status, EFFECTS) == ("done", ["first", "second"])


@pytest.mark.runner(1, run=play)
async def test_a_loop_with_a_deadline_replays_the_messages_that_it_received(stage, /):
    batches = []

    async def now():
        return asyncio.get_running_loop().time()

    async def body(_):
        deadline, batch = await quorate.step("now", now) + 3, []
        with contextlib.suppress(TimeoutError):
            while True:
                batch.append(await asyncio.wait_for(quorate.receive("in"), deadline - await now()))
                await pause(2)
        batches.append(batch)
        await step("store")
        await quorate.receive("close")

    await stage.start(body, wait_s=0.1)
    for number in (1, 2):
        await stage.run.send("in", number)
    await pause(10)
    await stage.replay()
    assert batches == [[1, 2], [1, 2]]


@pytest.mark.runner(1, run=play)
async def test_a_wait_for_that_left_no_row_keeps_the_branch_of_a_started_step(stage, /):
    timeouts = iter([5, -1])

    async def body(_):
        try:
            await asyncio.wait_for(asyncio.Lock().acquire(), next(timeouts))
        except TimeoutError:
            return await step("refund")
        return await quorate.step("ship", slow_charge, "ship")

    await stage.start(body, wait_s=1)
    await stage.replay()
    await stage.run
    assert EFFECTS == ["ship", "ship"]


def test_injected_bug_a_finished_task_sets_a_timer_only_with_time_left(monkeypatch):
    def ignore_is_done(self, seconds, *, is_done):
        return self.sequencer.recorded_timeout(seconds)

    monkeypatch.setattr(Body, "recorded_timeout", ignore_is_done)
    with pytest.raises(AssertionError):
        run_test(test_wait_for_of_a_finished_task_leaves_later_timers_their_rows, times_s=(0, 0))


@pytest.mark.parametrize(
    "check",
    [
        test_a_loop_with_a_deadline_replays_the_messages_that_it_received,
        test_a_wait_for_that_left_no_row_keeps_the_branch_of_a_started_step,
    ],
)
def test_injected_bug_the_clock_decides_whether_a_replay_has_time_left(check, monkeypatch):
    monkeypatch.setattr(History, "had_time_left", lambda *_: None)
    with pytest.raises(AssertionError):
        run_test(check)


@pytest.mark.runner(1, run=play)
async def test_polling_without_time_does_not_starve_a_step(stage, /):
    async def body(_):
        task = asyncio.create_task(step("slow", 0.2))
        while not task.done():
            await asyncio.wait([task], timeout=0)
        return task.result()

    await stage.start(body)
    assert await stage.run == "slow"


# --- unloading and real I/O -----------------------------------------------------------------------


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("limit", [under_timeout, asyncio.wait_for])
@pytest.mark.parametrize("kind", ["semaphore", "event", "queue", "shield"])
@pytest.mark.runner(1, run=play)
async def test_a_run_that_waits_for_the_application_stays_in_memory(stage, /, kind, limit):
    semaphore, event, queue = asyncio.Semaphore(0), asyncio.Event(), asyncio.Queue()
    future = asyncio.get_running_loop().create_future()
    wait, wake = {
        "semaphore": (semaphore.acquire, semaphore.release),
        "event": (event.wait, event.set),
        "queue": (queue.get, lambda: queue.put_nowait(1)),
        "shield": (lambda: asyncio.shield(future), lambda: future.set_result(1)),
    }[kind]
    await stage.start(lambda _: limit(wait(), 86_400), wait_s=70)
    wake()
    await pause(1)
    assert stage.run.status == "done"


@pytest.mark.parametrize("limit", [under_timeout, asyncio.wait_for])
@pytest.mark.runner(1, run=play)
async def test_a_run_that_waits_only_for_its_journal_is_unloaded(stage, /, limit):
    await stage.start(lambda _: limit(asyncio.shield(quorate.receive("go")), 86_400), wait_s=70)
    assert (stage.run.status, stage.in_memory()) == ("waiting", 0)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("turns", range(5))
@pytest.mark.parametrize("wrap", [lambda future: future, asyncio.gather, asyncio.shield])
@pytest.mark.runner(1, run=play)
async def test_replies_in_consecutive_turns_of_the_loop_do_not_suspend_a_run(stage, /, turns, wrap):
    async def body(_):
        loop = asyncio.get_running_loop()
        replies = [loop.create_future() for _ in "ab"]

        def reply(left):
            if not replies[0].done():
                replies[0].set_result(None)
            loop.call_soon(reply, left - 1) if left else replies[1].set_result(None)

        async def one(name, future):
            await wrap(future)
            await step(name)

        loop.call_later(0.05, reply, turns)
        await asyncio.gather(*map(one, "ab", replies, strict=False))
        await quorate.receive("close")

    await stage.start(body)
    await stage.replay()
    await stage.run.send("close")
    await stage.run
    assert sorted(EFFECTS) == ["a", "b"]


@pytest.mark.runner(1, run=play)
async def test_slow_io_behind_an_event_does_not_suspend_a_run(stage, /):
    delays_s = iter([0.01, 30])

    async def body(_):
        async def read():
            arrived = asyncio.Event()
            asyncio.get_running_loop().call_later(next(delays_s), arrived.set)
            await arrived.wait()
            await step("read")

        async def other():
            await real_io(0.5)
            await step("other")

        await asyncio.gather(read(), other(), quorate.receive("close"))

    await stage.start(body)
    await stage.replay()
    await stage.run.send("close")
    await stage.run
    assert EFFECTS == ["read", "other"]


# --- changed arguments ----------------------------------------------------------------------------


@dataclasses.dataclass
class Order:
    id: object


@pytest.mark.heavy_combinations
@pytest.mark.parametrize(
    "wrap",
    [str, Order, lambda id_: id_, lambda id_: {"lines": [{"id": id_.int}]}],
    ids=["text", "dataclass", "uuid", "nested"],
)
@pytest.mark.parametrize("changes", [True, False])
async def test_accepted_arguments_cause_one_warning(stage, /, wrap, changes, caplog):
    numbers = itertools.count(step=changes)

    async def body(_):
        for name in ("reserve", "charge"):
            await quorate.step(name, lambda *_: None, wrap(uuid.UUID(int=next(numbers))), object())
        await quorate.receive("close")

    await stage.start(body)
    await stage.replay()
    assert (stage.run.status == "suspended") is changes
    if changes:
        await stage.run.retry()
        await pause(1)
    await stage.replay()
    await stage.run.send("close")
    await stage.run
    assert ("'reserve'" in ((await stage.run.timeline())["warning"] or "")) is changes
    assert caplog.text.count("run 'r': a replay called") == changes


def test_the_checksum_accepts_any_arguments():
    cycle = []
    cycle.append(cycle)
    items = iter([1])
    assert checksum((cycle, 10**5000, "\ud800", float("nan"), items, {"a", "b"}, Order))
    assert list(items) == [1]


# --- messages at the end --------------------------------------------------------------------------


async def first_or_sleep(name, seconds):
    receive = asyncio.create_task(quorate.receive(name))
    sleep = asyncio.create_task(quorate.sleep(seconds))
    await asyncio.wait([receive, sleep], return_when=asyncio.FIRST_COMPLETED)
    sleep.cancel()
    if receive.cancel():
        raise TimeoutError
    return receive.result()


@pytest.mark.heavy_combinations
@pytest.mark.parametrize(
    "receive",
    [
        lambda: quorate.receive("item", timeout=1),
        lambda: under_timeout(quorate.receive("item"), 1),
        lambda: asyncio.wait_for(quorate.receive("item"), 1),
        lambda: first_or_sleep("item", 1),
    ],
    ids=["timeout=", "asyncio.timeout", "wait_for", "sleep"],
)
@pytest.mark.parametrize("fails", [False, True])
async def test_a_message_to_an_ending_run_is_received_or_refused(stage, /, receive, fails):
    async def body(_):
        with contextlib.suppress(*(() if fails else (TimeoutError,))):
            return await receive()

    await stage.start(body, wait_s=0)
    outcomes = set()
    for number in range(40):
        run = await stage.host.runs.start(stage.agent.body())
        await pause(0.98 + 0.002 * number)
        try:
            await run.send("item", number)
        except quorate.Refused:
            outcomes.add("refused")
        else:
            assert await run == number
            outcomes.add("received")
    assert outcomes == {"refused", "received"}


@pytest.mark.runner(1, run=play)
async def test_a_run_that_goes_on_after_a_late_message_accepts_further_ones(stage, /):
    async def body(_):
        return [await quorate.receive("item", timeout=1), await quorate.receive("next")]

    await stage.start(body, wait_s=0)
    for number in range(40):
        run = await stage.host.runs.start(stage.agent.body())
        await pause(0.98 + 0.002 * number)
        try:
            await run.send("item", 1)
        except quorate.Refused:
            continue
        await pause(0.3)
        await run.send("next", 2)
        assert await run == [1, 2]


def test_a_run_that_ends_without_its_message_logs_a_warning(caplog):
    async def body(_):
        await quorate.receive("item")
        await quorate.receive("close")

    async def scenario(stage):
        await stage.start(body)
        for name in ("item", "item", "close"):
            await stage.run.send(name)
        await stage.run
        await pause(1)

    play(scenario)
    assert caplog.text.count("run 'r' is done, but has not received its messages ['item']") == 1


async def test_steady_messages_do_not_extend_an_overall_timeout(stage, /):
    async def body(_):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(2):
                while True:
                    await quorate.receive("item")

    await stage.start(body, wait_s=0)
    with pytest.raises(quorate.Refused, match="not sent"):
        async with asyncio.timeout(4):
            for number in itertools.count():
                await stage.run.send("item", number)
                await pause(0.005)


async def test_a_run_that_is_being_undone_refuses_messages_until_it_is_retried(stage, /):
    async def body(_):
        await step("reserve", undo=lambda _: pause(5))
        return await quorate.receive("item", timeout=1)

    await stage.start(body, wait_s=3)
    with pytest.raises(quorate.Refused, match="is ending"):
        await stage.run.send("item", 1)
    with pytest.raises(quorate.Timeout):
        await stage.run
    await stage.run.retry()
    await stage.run.send("item", 2)
    assert await stage.run == 2


# --- replay after a retry -------------------------------------------------------------------------


@pytest.mark.parametrize("replayed_io_s", [3, 20])
async def test_a_retried_run_replays_steps_that_follow_an_event(stage, /, replayed_io_s):
    """In 20 s the replay stops waiting for the first step, and must still hand over the others."""
    io_s = [3, 3, replayed_io_s]

    async def body(_):
        ready = asyncio.Event()
        asyncio.get_running_loop().call_later(io_s.pop(0), ready.set)
        async with asyncio.timeout(3600):
            await ready.wait()
        await step("check")
        await step("reserve", undo=take_back)
        if len(io_s) == 2:
            raise ConnectionError("first attempt")
        return await quorate.receive("go")

    await stage.start(body, wait_s=5)
    await stage.run.retry()
    await pause(5)
    await stage.replay()
    await stage.run.send("go", "gone")
    assert await stage.run == "gone"
    assert EFFECTS == ["check", "reserve", "undo reserve", "reserve"]
