"""`retry()` does not keep a step that the run may have taken back, or a child's old results."""

import asyncio
from contextlib import suppress
from itertools import product

import pytest

import quorate
from quorate.hosts.runs import children, retry_plan, run_handle_service
from quorate.hosts.runs.child_links import Link
from quorate.hosts.runs.replay.body import Body
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import CODE, EFFECTS, KEYS, do, fail, stage, step, take_back

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def clean():
    EFFECTS.clear()
    KEYS.clear()
    CODE["is_fixed"] = False


def charge():
    return quorate.step("charge", lambda: (do if CODE["is_fixed"] else fail)("charge", 1))


async def check():
    await pause(0)
    if not CODE["is_fixed"]:
        raise ValueError("the card is blocked")


async def in_except(fails):
    try:
        await fails()
    except Exception:
        await step("release")
        raise


async def in_finally(fails):
    try:
        await fails()
    finally:
        await step("release")


async def in_new_task(fails):
    try:
        await fails()
    except Exception as error:
        await asyncio.gather(step("release"))
        raise RuntimeError("the order failed") from error


async def in_sibling(fails):
    async def later():
        await quorate.sleep(0.5)
        await fails()

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(in_finally(lambda: quorate.sleep(3)))
        tasks.create_task(later())


async def after_gather(fails):
    for error in filter(None, await asyncio.gather(fails(), return_exceptions=True)):
        if isinstance(error, Exception):
            await step("release")
            raise error


async def refusal_of(run):
    with suppress(Exception):
        await run
    CODE["is_fixed"] = True
    try:
        await run.retry()
    except quorate.Refused as error:
        return str(error)
    return ""


@pytest.mark.parametrize(
    ("handler", "fails"),
    [
        *product([in_except, in_finally, in_new_task, in_sibling], [charge, check]),
        (after_gather, charge),
    ],
)
async def test_a_retry_must_name_a_step_and_repeats_it_under_a_new_id(handler, fails):
    async def body(_):
        await step("reserve")
        await handler(fails)

    async with stage(1) as one:
        await one.start(body)
        refusal = await refusal_of(one.run)
        assert "has done 'release'" in refusal and one.run.status == "failed"
        assert f"retry({'charge' if fails is charge else 'release'!r})" in refusal
        await one.run.retry("reserve")
        await one.run
    keys = {what: {k for e, k in zip(EFFECTS, KEYS, strict=True) if what in e} for what in EFFECTS}
    assert len(keys["reserve"]) == 2
    assert fails is check or len(keys["charge"]) == 2  # its first effect may be taken back too


@pytest.mark.parametrize(("fails", "name"), [(charge, "charge"), (check, "release")])
async def test_naming_the_failure_keeps_the_earlier_steps(fails, name):
    async def body(_):
        await step("reserve")
        await in_except(fails)

    async with stage(1) as one:
        await one.start(body)
        assert await refusal_of(one.run)
        await one.run.retry(name)
        await one.run
        assert EFFECTS.count("reserve") == 1


async def test_the_clean_up_of_a_cancelled_run_counts():
    async with stage(1) as one:
        await one.start(lambda _: in_finally(lambda: quorate.receive("go")))
        await one.run.cancel()
        assert "'release'" in await refusal_of(one.run)


@pytest.mark.parametrize("release", ["ask", "tell"])
@pytest.mark.parametrize("options", [{}, {"delivery": "exactly_once"}])
async def test_calls_of_the_body_count_and_are_made_again(release, options):
    async def body(agent):
        stock = agent.me.options(**options)
        await step("begin")
        await stock.reserve(1, 0)
        try:
            await charge()
        except ConnectionError:
            if release == "tell":
                stock.tell.release(1)
            else:
                await stock.release(1)
            raise

    async with stage(1) as one:
        await one.start(body)
        for _ in range(2):
            assert await refusal_of(one.run)
            assert await one.agent.reserved() == 0
            CODE["is_fixed"] = EFFECTS.count("begin") == 2
            await one.run.retry("begin")
            await pause(3)
        await one.run
        assert await one.agent.reserved() == 1


async def test_a_tell_after_an_exception_of_the_body_counts_and_can_be_named():
    async def body(agent):
        await step("reserve")
        try:
            await check()
        except ValueError:
            agent.me.tell.release(1)
            raise

    async with stage(1) as one:
        await one.start(body)
        refusal = await refusal_of(one.run)
        await one.run.retry(refusal.rpartition("retry('")[2].removesuffix("')"))
        await one.run
        assert "tell release" in refusal and EFFECTS == ["reserve"]


async def earlier_failure(fails):
    try:
        await quorate.step("card", fail, "card")
    except ConnectionError:
        await step("bank")
    await fails()


async def inside_a_handler(fails):
    try:
        await quorate.step("card", fail, "card")
    except ConnectionError:
        await step("bank")
        await (fails() if fails is charge else charge())


async def undone(fails):
    try:
        await fails()
    finally:
        await step("note", undo=take_back)


async def only_waits(fails):
    try:
        await fails()
    finally:
        await quorate.sleep(1)


async def awaited_later(fails):
    task = asyncio.create_task(fails())
    await quorate.sleep(2)
    await step("pack")
    await task


async def sibling_goes_on(fails):
    async def pack():
        await quorate.sleep(2)
        await step("pack")

    error, _ = await asyncio.gather(fails(), pack(), return_exceptions=True)
    if isinstance(error, Exception):
        raise error


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("fails", [charge, check])
@pytest.mark.parametrize(
    "body", [earlier_failure, inside_a_handler, undone, only_waits, awaited_later, sibling_goes_on]
)
async def test_other_steps_of_handlers_do_not_refuse_a_retry(body, fails):
    async with stage(1) as one:
        await one.start(lambda _: body(fails))
        assert not await refusal_of(one.run)
        await one.run


@pytest.mark.parametrize("retried_by", ["parent", "step"])
async def test_a_child_is_not_retried_automatically_after_its_clean_up(retried_by):
    async def body(agent, is_child=False):
        if is_child:
            await step("reserve")
            await in_except(charge)
        elif retried_by == "step":
            await quorate.step("order", agent.me.body, True, retry=3)
        else:
            await agent.me.body(True)

    async with stage(1) as one:
        await one.start(body, wait_s=10)
        assert not await refusal_of(one.run)
        [error] = await asyncio.gather(one.run, return_exceptions=True)
        assert isinstance(error, ConnectionError) and "has done 'release'" in str(error)
        assert EFFECTS == ["reserve", "charge failed", "release"]
        [child] = one.run.describe()["children"]
        await one.host.runs.get(child).retry("reserve")
        await one.run.retry()
        await one.run
        assert EFFECTS[3:] == ["reserve", "charge"]


def order_with(slots, call):
    async def body(agent, slot=None):
        if slot is not None:
            label = await quorate.step("label", do, f"label {slot}")
            await charge()
            return label
        slot = await quorate.step("reserve", lambda: slots.pop(0), undo=take_back)
        return await call(agent.me, slot)

    return body


@pytest.mark.parametrize("slots", ["ab", "aa"])
@pytest.mark.parametrize(
    "call", [lambda me, slot: me.body(slot), lambda me, slot: quorate.step("ship", me.body, slot)]
)
async def test_a_child_with_other_arguments_is_a_new_child(call, slots):
    async with stage(1) as one:
        await one.start(order_with(list(slots), call))
        assert not await refusal_of(one.run)
        await pause(5)
        assert one.run.status == "done" and await one.run == f"label {slots[1]}"
        assert len(one.run.describe()["children"]) == len(set(slots))


class Licence(quorate.Agent):
    async def grant(self, expires):
        await self.state.put("expires", expires)
        return expires

    @quorate.durable
    async def order(self, expires):
        await charge()
        return expires


@pytest.mark.parametrize("method", ["grant", "order"])
async def test_a_corrected_time_makes_a_new_call(method):
    async def body(agent):
        call = getattr(agent.agents.get(Licence, "licence"), method)
        expires = await call(expires=2030 if CODE["is_fixed"] else 2020)
        await charge()
        return expires

    async with stage(1) as one:
        await one.start(body)
        assert not await refusal_of(one.run)
        assert await one.run == 2030


@pytest.mark.parametrize("in_step", [False, True])
async def test_the_id_of_a_failed_child_is_refused_for_other_arguments(in_step):
    def call(me, slot):
        ship = me.options(request_id="parcel").body
        return quorate.step("ship", ship, slot) if in_step else ship(slot)

    async with stage(1) as one:
        await one.start(order_with(list("ab"), call))
        assert not await refusal_of(one.run)
        with pytest.raises(quorate.UsageError, match="other arguments"):
            await one.run


NAMES_A_STEP = test_a_retry_must_name_a_step_and_repeats_it_under_a_new_id


@pytest.mark.parametrize(
    ("bug", "test", "arguments"),
    [
        (
            (run_handle_service, "retry_refusal", lambda *_: ""),
            NAMES_A_STEP,
            {"handler": in_except, "fails": charge},
        ),
        ((Body, "_notice", lambda *_: None), NAMES_A_STEP, {"handler": in_except, "fails": check}),
        (
            (retry_plan, "_failure_point", lambda *_: 0),
            test_other_steps_of_handlers_do_not_refuse_a_retry,
            {"body": earlier_failure, "fails": charge},
        ),
        (
            (children, "retry_refusal", lambda *_: ""),
            test_a_child_is_not_retried_automatically_after_its_clean_up,
            {"retried_by": "parent"},
        ),
        (
            (Link, "matches", lambda *_, **__: True),
            test_a_child_with_other_arguments_is_a_new_child,
            {"call": lambda me, slot: me.body(slot), "slots": "ab"},
        ),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, bug, test, arguments):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        run_test(test, **arguments)
