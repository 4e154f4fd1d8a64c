"""What `retry()` repeats and what it keeps when a body has several tasks."""

import asyncio
import gc
import weakref
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import run
from quorate.hosts.runs.steps import current_run
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import EFFECTS, do, fail, real_io, stage, step, take_back

pytestmark = pytest.mark.slow


def clean_up(seconds=0.1):
    """Record that the body has gone on. A step would make the run refuse a bare `retry()`."""
    return quorate.sleep(seconds)


def fails_once(name, seconds=0.0):
    async def call():
        await (do if f"{name} failed" in EFFECTS else fail)(name, seconds)

    return quorate.step(name, call)


@pytest.fixture(params=["plain", "wrapping"])
def factory(request):
    def wrapping(loop, coroutine, **options):
        async def wrapper():
            return await coroutine

        task = asyncio.Task(wrapper(), loop=loop, **options)
        task.add_done_callback(lambda _: coroutine.close())  # it may never have started
        return task

    return wrapping if request.param == "wrapping" else None


def with_factory(factory, body):
    """Create the body's tasks as if the loop had this task factory."""

    def main(agent):
        current_run.get().sequencer.scheduler._hooks.factory = factory
        return body(agent)

    return main


async def retried(body, times=1, *, from_step=""):
    """Let the body fail, retry it, and return the effects of the retries.

    With `from_step`, a bare retry must be refused.
    """
    EFFECTS.clear()
    async with stage(1) as one:
        await one.start(body, wait_s=10)
        before = len(EFFECTS)
        for _ in range(times):
            assert one.run.status == "failed"
            if from_step:
                with pytest.raises(quorate.Refused, match="while it handled its failure"):
                    await one.run.retry()
                assert (one.run.status, EFFECTS[before:]) == ("failed", [])
            await one.run.retry(from_step)
            await pause(10)
        await one.run
        return EFFECTS[before:]


async def test_a_handled_failure_stays_if_a_task_group_fails_in_its_handler():
    async def body(_):
        try:
            await fails_once("card")
        except ConnectionError:
            async with asyncio.TaskGroup() as group:
                group.create_task(fails_once("bank"))

    assert await retried(body) == ["bank"]


async def test_a_failure_that_another_task_collected_during_the_cleanup_stays():
    async def ship():
        try:
            await fails_once("ship")
        except ConnectionError:
            await clean_up(3)
            raise

    async def notify():
        await asyncio.gather(fails_once("mail", 1), return_exceptions=True)
        await step("log")

    assert await retried(lambda _: asyncio.gather(ship(), notify())) == ["ship"]


@pytest.mark.parametrize("collects", [False, True])
async def test_one_retry_repeats_all_failures_of_a_gather_unless_it_collected_them(
    collects, factory
):
    async def body(_):
        try:
            parts = fails_once("tea"), fails_once("jam", 1)
            for error in await asyncio.gather(*parts, return_exceptions=collects):
                if error:
                    raise error
        except ConnectionError:
            await clean_up(3)
            await clean_up()
            raise

    assert await retried(with_factory(factory, body), 2 if collects else 1) == ["tea", "jam"]


@pytest.mark.parametrize("replays", [False, True])
@pytest.mark.parametrize("repeated", ["undone", "failed"])
async def test_a_message_stays_with_its_receive_while_an_earlier_step_repeats(repeated, replays):
    received = {}

    async def first():
        try:
            work = do if repeated == "undone" else fail
            await quorate.step("book", work, "book", 2, undo=take_back)
        finally:
            received["first"] = await quorate.receive("item")
        await fails_once("ship")

    async def second():
        await step("prepare", 0 if received else 100)
        received["second"] = await quorate.receive("item")

    EFFECTS.clear()
    async with stage(1) as one:
        await one.start(lambda _: asyncio.gather(first(), second()), wait_s=1)
        await one.run.send("item", "tea")
        await pause(5)
        await one.run.retry()
        await one.run.send("item", "jam")
        await pause(1)
        if replays:
            await one.replay()
        with suppress(ConnectionError):
            await one.run
    assert received["first"] == "tea"
    assert received.get("second") == ("jam" if repeated == "undone" else None)


async def test_a_message_goes_to_another_receive_if_the_retry_takes_another_path():
    async def first():
        await step("book", 2, undo=take_back)
        try:
            await fails_once("ship")
        except ConnectionError:
            await quorate.receive("item")
            raise

    async def second():
        await step("prepare", 0 if "ship failed" in EFFECTS else 100)
        return await quorate.receive("item")

    EFFECTS.clear()
    async with stage(1) as one:
        await one.start(lambda _: asyncio.gather(first(), second()), wait_s=1)
        await one.run.send("item", "tea")
        await pause(5)
        await one.run.retry()
        assert await one.run == [None, "tea"]


async def test_a_timeout_around_real_io_does_not_take_the_result_of_a_later_sleep():
    async def body(_):
        async with asyncio.timeout(60):
            await real_io(2)
        await asyncio.sleep(1)  # tidy-ok: virtual time
        await fails_once("ship")

    assert await retried(body) == ["ship"]


@pytest.mark.parametrize(
    ("from_step", "effects"),
    [("ship", ["mail", "ship", "log"]), ("pack", ["pack", "mail", "ship", "log"])],
)
async def test_after_a_step_of_the_cleanup_a_retry_repeats_all_tasks_from_the_named_step(
    from_step, effects, factory
):
    async def ship():
        try:
            await fails_once("ship", 1)
        except ConnectionError:
            await step("apologise", 3)
            raise

    async def notify():
        await asyncio.gather(fails_once("mail", 0 if EFFECTS[1:] else 2), return_exceptions=True)
        await step("log", 1.5)

    async def body(_):
        await step("pack")
        await asyncio.gather(ship(), notify())

    assert await retried(with_factory(factory, body), from_step=from_step) == effects


async def test_a_named_retry_repeats_a_background_failure_that_the_cleanup_caught():
    async def body(_):
        card = asyncio.ensure_future(fails_once("card", 2))
        try:
            await fails_once("ship", 1)
        finally:
            try:
                await card
            except ConnectionError:
                await step("invoice")

    assert await retried(body, from_step="ship") == ["ship", "card"]


async def ship_or_clean_up():
    try:
        await fails_once("ship", 1)
    except ConnectionError:
        await clean_up(3)
        await clean_up()
        raise


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("start", [asyncio.ensure_future, asyncio.gather, asyncio.shield])
async def test_one_retry_repeats_a_background_task_that_failed_during_the_cleanup(start, factory):
    async def body(_):
        mail = start(fails_once("mail", 2))
        try:
            await ship_or_clean_up()
            await mail
        finally:
            mail.cancel()

    assert await retried(with_factory(factory, body)) == ["ship", "mail"]


@pytest.mark.parametrize("is_handled", [False, True])
async def test_a_failure_in_an_unrelated_task_is_repeated_unless_it_was_handled(is_handled):
    async def notify():
        mail = asyncio.ensure_future(fails_once("mail", 2))
        try:
            await step("print", 3 if is_handled else 5)
            with suppress(ConnectionError):
                await mail
        finally:
            mail.cancel()  # or asyncio reports its error when the run has failed

    effects = await retried(lambda _: asyncio.gather(ship_or_clean_up(), notify()))
    assert effects == (["ship"] if is_handled else ["ship", "mail", "print"])


@pytest.mark.parametrize("timeout", [0, 1])
async def test_a_receive_times_out_while_the_message_of_another_task_is_reserved(timeout):
    async def first():
        await step("book", 3, undo=take_back)
        item = await quorate.receive("item")
        await fails_once("ship")
        return item

    async def second():
        await step("prepare", 0 if "ship failed" in EFFECTS else 100)
        with pytest.raises(quorate.Timeout):
            await quorate.receive("item", timeout=timeout)
        await step("remind")

    EFFECTS.clear()
    async with stage(1) as one:
        await one.start(lambda _: asyncio.gather(first(), second()), wait_s=1)
        await one.run.send("item", "tea")
        await pause(5)
        await one.run.retry()
        await pause(timeout + 0.5)
        assert EFFECTS[-1] == "remind"
        await one.replay()
        assert await one.run == ["tea", None]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("start", [asyncio.ensure_future, asyncio.gather])
@pytest.mark.parametrize("fails_after_s", [0.5, 2, 4])
async def test_a_background_failure_that_the_cleanup_caught_stays(start, fails_after_s):
    async def body(_):
        card = start(fails_once("card", fails_after_s))
        try:
            await fails_once("ship", 1)
        finally:
            await quorate.sleep(2)
            try:
                await card
            except ConnectionError:
                await clean_up()

    assert await retried(body) == ["ship"]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("collects", [False, True])
@pytest.mark.parametrize("is_gathered", [False, True])
async def test_a_failure_that_the_cleanup_inspected_stays(collects, is_gathered, factory):
    async def body(_):
        card = asyncio.ensure_future(fails_once("card", 2))
        try:
            ship = fails_once("ship", 1)
            await (asyncio.gather(ship, card) if is_gathered else ship)
        finally:
            await quorate.sleep(3)
            if await asyncio.gather(card, return_exceptions=True) if collects else card.exception():
                await clean_up()

    # The `gather` raises the failure that stayed, so that only a second retry gets past it.
    effects = await retried(with_factory(factory, body), 2 if is_gathered else 1)
    assert "ship" in effects
    assert ("card" in effects) == is_gathered


@pytest.mark.parametrize("wrap", [asyncio.gather, lambda work: asyncio.wait_for(work, 60)])
async def test_one_retry_repeats_a_failure_that_ended_two_tasks(wrap):
    async def notify():
        await wrap(fails_once("mail", 2))

    async def body(_):
        mail = asyncio.create_task(notify())
        try:
            await ship_or_clean_up()
            await mail
        finally:
            mail.cancel()

    assert await retried(body) == ["ship", "mail"]


async def test_a_collected_failure_does_not_retain_the_other_results():
    results = weakref.WeakSet()

    async def compute():
        results.add(result := asyncio.Event())
        return result

    async def body(_):
        for number in range(10):
            await asyncio.gather(compute(), fails_once(f"mail {number}"), return_exceptions=True)
        await quorate.receive("go")

    EFFECTS.clear()
    async with stage(1) as one:
        await one.start(body, wait_s=1)
        gc.collect()
        assert (len(EFFECTS), len(results)) == (10, 0)


async def test_all_failures_of_a_gather_that_the_cleanup_caught_stay():
    async def body(_):
        payments = asyncio.gather(fails_once("card", 2), fails_once("bank", 3))
        try:
            await ship_or_clean_up()
        finally:
            try:
                await payments
            except ConnectionError:
                await clean_up()

    assert await retried(body) == ["ship"]


def test_a_failure_that_a_finished_run_never_retrieved_is_reported():
    async def body(_):
        mail = asyncio.ensure_future(fails_once("mail"))
        await asyncio.wait([mail])

    async def scenario():
        EFFECTS.clear()
        async with stage(1) as one:
            await one.start(body, wait_s=5)
            await one.run
            gc.collect()
            await pause(1)

    with pytest.raises(AssertionError, match=r"nobody caught .* mail"):
        run(scenario())


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("start", [asyncio.ensure_future, asyncio.gather, asyncio.shield])
@pytest.mark.parametrize("failure", ["step", "own", "pending"])
async def test_a_failure_that_a_later_execution_handles_is_not_reported(start, failure, factory):
    async def send():
        if failure == "step":
            await fails_once("mail")
        await quorate.sleep(30 if failure == "pending" else 0.1)
        raise ConnectionError

    async def body(_):
        mail = start(send())
        await quorate.receive("go")
        with suppress(ConnectionError):
            await mail
        return "handled"

    EFFECTS.clear()
    async with stage(3) as one:  # raises whatever asyncio reports
        await one.start(with_factory(factory, body), wait_s=1)
        await one.replay()
        await one.run.send("go", 1)
        assert await one.run == "handled"
        gc.collect()
        await pause(1)
