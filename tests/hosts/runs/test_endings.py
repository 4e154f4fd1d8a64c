"""Undo, cancellation, retry and limits: every run ends, and the journal says what is undone."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.hosts.runs import compensation, executor
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import EFFECTS, KEYS, do, fail, play, step, take_back

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=play)]


async def ending(run):
    (result,) = await asyncio.gather(run, return_exceptions=True)
    return run.status, str(result)


async def test_a_step_that_finishes_in_spite_of_its_cancellation_is_undone(stage, /):
    async def stubborn():
        with suppress(asyncio.CancelledError):
            await pause(5)
        return await do("hotel", 2)

    async def body(_):
        async with asyncio.TaskGroup() as group:
            group.create_task(quorate.step("hotel", stubborn, undo=take_back))
            group.create_task(quorate.step("flight", fail, "flight", 1))

    await stage.start(body)
    assert (await ending(stage.run))[0] == "failed"
    assert EFFECTS == ["flight failed", "hotel", "undo hotel"]


@pytest.mark.parametrize(("hosts", "after_s"), [(1, 0.5), (3, 0.5), (5, 3), (1, 60)])
@pytest.mark.runner(run=play, forward=["hosts"])
async def test_a_cancelled_run_cleans_up_and_is_undone(stage, /, hosts, after_s):
    async def body(agent):
        await step("charge", undo=take_back)
        try:
            await quorate.step("reserve", agent.reserve, 5, 1, undo=agent.release)
            await quorate.receive("never")
        except asyncio.CancelledError:
            await asyncio.gather(step("clean", 4), quorate.sleep(1))
        with suppress(asyncio.CancelledError):
            await step("after the clean-up")
        return "ignored"

    await stage.start(body, wait_s=after_s)
    await stage.run.cancel()
    await pause(2)
    await stage.replay()
    assert await ending(stage.run) == ("cancelled", "run 'r' was cancelled")
    assert (EFFECTS, await stage.agent.reserved()) == (["charge", "clean", "undo charge"], 0)


@pytest.mark.parametrize("how", ["hangs", "swallows"])
async def test_a_clean_up_that_never_ends_is_cut_off(stage, /, how):
    async def body(_):
        await step("charge", undo=take_back)
        try:
            await quorate.receive("never")
        except asyncio.CancelledError:
            if how == "hangs":
                await step("slow", 1000)
        for _ in range(5000):
            with suppress(asyncio.CancelledError):
                await quorate.receive("never")

    await stage.start(body)
    await stage.run.cancel()
    status, text = await asyncio.wait_for(ending(stage.run), 65)
    assert (status, EFFECTS) == ("cancelled", ["charge", "undo charge"])
    assert ("unfinished: 'slow'" in text) == (how == "hangs")


async def test_an_undo_that_fails_is_named_and_can_be_retried(stage, /):
    broken = [True]

    async def refund(what):
        await (fail("refund") if broken else take_back(what))

    async def body(_):
        await step("hotel", undo=take_back)
        await step("charge", undo=refund)
        raise ValueError("no seat")

    await stage.start(body)
    assert (await ending(stage.run))[0] == "failed"
    assert "no seat; step 'charge' could not be undone" in stage.run.describe()["error"]
    assert stage.run.not_undone() == ["charge"]
    broken.clear()
    await stage.run.cancel()
    with pytest.raises(ValueError, match=r"no seat$"):
        await stage.run
    assert [one for one in EFFECTS if "undo" in one] == ["undo hotel", "undo charge"]
    assert (stage.run.status, stage.run.not_undone()) == ("failed", [])


async def test_a_retry_keeps_its_path_while_an_undone_step_is_done_again(stage, /):
    down = [True]

    async def ship():
        await (fail("ship") if down else do("ship"))

    async def body(_):
        with suppress(TimeoutError):
            async with asyncio.timeout(3):
                await step("charge", 1, undo=take_back)
                await step("bonus", 10)
        await quorate.step("ship", ship)

    await stage.start(body)
    for _ in range(2):
        assert (await ending(stage.run))[0] == "failed"
        await stage.run.retry()
    down.clear()
    await pause(0.5)
    await stage.replay()
    await stage.run
    assert EFFECTS == ["charge", "ship failed", "undo charge"] * 2 + ["charge", "ship"]
    assert len(set(KEYS)) == len(KEYS) - 2, "only the failed step keeps its key"


@pytest.mark.parametrize("ends_by", ["step", "wrapped", "logic", "timeout", "cancel"])
async def test_a_retry_repeats_only_the_failure_that_ended_the_run(stage, /, ends_by):
    down = [True]

    async def service(name):
        await (fail(name) if down else do(name))

    async def body(_):
        try:
            await quorate.step("card", service, "card")
        except ConnectionError:
            await step("bank")
            if ends_by == "step":
                await quorate.step("ship", service, "ship")
        if ends_by == "wrapped":
            try:
                await quorate.step("ship", service, "ship")
            except ConnectionError:
                await step("apologise")
                raise RuntimeError("not shipped") from None
        if ends_by == "logic":
            shipping = quorate.step("ship", service, "ship")
            if await asyncio.gather(shipping, return_exceptions=True) != [None]:
                raise RuntimeError("not shipped")
        if ends_by in ("timeout", "cancel"):
            await asyncio.wait_for(step("ship", 1000 if down else 1), 5)

    await stage.start(body)
    if ends_by == "cancel":
        await stage.run.cancel()
    await ending(stage.run)
    down.clear()
    await stage.run.retry("ship" if ends_by == "wrapped" else "")
    await stage.run
    assert [one for one in EFFECTS if one in ("card", "bank", "ship")] == ["bank", "ship"]


@pytest.mark.parametrize("swallows", [False, True])
def test_a_run_at_the_step_limit_ends_and_is_undone(swallows, monkeypatch):
    monkeypatch.setattr(executor, "STEPS_MAX", 20)

    async def body(_):
        for number in range(3000):
            with suppress(*[quorate.LimitExceeded] * swallows):
                await step(f"s{number}", undo=take_back)
        while swallows:
            with suppress(quorate.LimitExceeded):
                await quorate.sleep(1)

    async def scenario(stage):
        await stage.start(body)
        with pytest.raises(quorate.LimitExceeded, match="continue_as_new"):
            await stage.run
        assert EFFECTS[20:] == [f"undo s{number}" for number in reversed(range(20))]

    play(scenario)


@pytest.mark.parametrize("fails", [False, True])
async def test_a_run_with_the_largest_arguments_ends(stage, /, fails):
    async def body(_, text):
        if fails:
            error = ValueError("too big")
            error.detail = text[:60_000]
            raise error
        return text

    await stage.start(body, "x" * 999_000)
    status, text = await ending(stage.run)
    assert (status, text[-7:]) == (("failed", "too big") if fails else ("done", "x" * 7))


@pytest.mark.parametrize(
    "error", [quorate.Fenced("other"), SystemExit(3), asyncio.CancelledError()]
)
async def test_whatever_a_step_raises_ends_the_run(stage, /, error):
    async def raises():
        raise error

    async def body(_):
        await step("charge", undo=take_back)
        await quorate.step("raises", raises)

    await stage.start(body)
    assert (stage.run.status, EFFECTS) == ("failed", ["charge", "undo charge"])


@pytest.mark.parametrize("hosts", [1, 3])
def test_continue_as_new_keeps_messages_and_pieces_and_starts_an_empty_journal(hosts, monkeypatch):
    monkeypatch.setattr(executor, "STEPS_MAX", 10)

    async def announce(value):
        await quorate.emit("next")
        await do(value)

    async def body(_, total):
        value = await quorate.receive("n")
        if value is None:
            return total
        await quorate.step("announce", announce, value, undo=take_back)
        return quorate.continue_as_new(total + value)

    async def read(run):
        return [piece async for piece in run.pieces()]

    async def scenario(stage):
        await stage.start(body, 0)
        pieces = asyncio.ensure_future(read(stage.run)) if hosts > 1 else None
        for number in range(30):
            await stage.run.send("n", number, request_id=f"n{number}")
            if number % 10 == 5:
                await stage.replay()
        await stage.run.send("n", 0, request_id="n0")
        await stage.run.send("n", None)
        assert await stage.run == sum(range(30))
        assert sorted(set(EFFECTS)) == list(range(30)) and len(set(KEYS)) == 30
        assert list(stage.rows()) == ["~begun", "~receive 1 n"]
        assert pieces is None or await pieces == ["next"] * 30
        assert 0 < len(await read(stage.run)) <= 2

    play(scenario, hosts)


async def test_each_branch_of_a_cancelled_gather_finishes_its_clean_up(stage, /):
    async def body(_):
        async def branch(seconds):
            try:
                await quorate.receive("never")
            finally:
                await step(f"stop {seconds}", seconds)
                await step(f"delete {seconds}")

        await asyncio.gather(branch(1), branch(2), branch(9))

    await stage.start(body)
    await stage.run.cancel()
    await pause(4)
    await stage.replay()
    assert await ending(stage.run) == ("cancelled", "run 'r' was cancelled")
    assert [f"{what} {n}" for n in (1, 2, 9) for what in ("stop", "delete")] == EFFECTS


async def test_a_finally_step_keeps_its_request_id_if_a_retry_names_the_failed_step(stage, /):
    down = [True]

    async def ship():
        await (fail("ship") if down else do("ship"))

    async def body(_):
        try:
            await quorate.step("ship", ship)
        finally:
            await step("unlock")
        await quorate.receive("end")

    await stage.start(body)
    await stage.run.retry("ship")
    await ending(stage.run)
    down.clear()
    await stage.run.retry("ship")
    await pause(1)
    await stage.replay()
    await stage.run.send("end")
    await stage.run
    assert EFFECTS == ["ship failed", "unlock", "ship failed", "unlock", "ship", "unlock"]
    assert KEYS[1] == KEYS[-1]


async def test_a_failure_counts_as_handled_while_its_fallback_is_under_way(stage, /):
    async def body(_):
        async def pay():
            with suppress(ConnectionError):
                await quorate.step("card", fail, "card")
            await step("bank", 5)

        await asyncio.wait([asyncio.ensure_future(pay())], timeout=1)
        raise RuntimeError("too slow")

    await stage.start(body)
    await stage.run.retry()
    await ending(stage.run)
    assert EFFECTS == ["card failed"]


async def test_a_step_whose_result_cannot_be_recorded_is_done_once_and_undone(stage, /):
    async def book():
        await do("book")
        return object()

    async def body(_):
        await quorate.step("book", book, retry=3, undo=take_back)

    await stage.start(body, wait_s=10)
    assert (stage.run.status, stage.run.not_undone(), len(EFFECTS)) == ("failed", [], 2)
    assert EFFECTS[0] == "book" and "<object" in EFFECTS[1]


def test_an_undo_that_hangs_does_not_block_the_others(monkeypatch):
    monkeypatch.setattr(compensation, "ATTEMPT_MAX_S", 0.5)

    async def body(_):
        await step("charge", undo=take_back)
        await step("hotel", undo=lambda _: pause(1000))
        raise ValueError

    async def scenario(stage):
        await stage.start(body)
        await ending(stage.run)
        assert (stage.run.not_undone(), EFFECTS[-1]) == (["hotel"], "undo charge")

    play(scenario, 1)
