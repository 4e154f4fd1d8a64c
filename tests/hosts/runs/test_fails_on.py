"""With `fails_on=`, a bug in a body suspends its run instead of undoing it."""

import asyncio
import re

import pytest

import quorate
from quorate.hosts.runs.replay.body import Body
from tests.hosts.runs.children_support import (
    EVENTS,
    FAILING,
    HERE,
    Worker,
    ended,
    note,
    run_scenario,
    undo,
)
from tests.hosts.runs.hosts import one_on_b, pause

pytestmark = pytest.mark.slow


class SoldOut(Exception):
    pass


class Shop(quorate.Agent):
    @quorate.durable(fails_on=SoldOut)
    async def order(self):
        await quorate.step("charge", note, "charge", undo=undo)
        await HERE["rest"](self.agents.get(Worker, "worker"))
        return await quorate.step("ship", note, "ship")


async def typo(worker):
    return worker_count  # noqa: F821


async def typo_in_a_handler(worker):
    try:
        await failed_step(worker)
    except ConnectionError as error:
        return error.reason


async def typo_in_a_task(worker):
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(typo(worker))


async def step_lacks_an_argument(worker):
    await quorate.step("label", note)


async def child_has_a_misspelt_argument(worker):
    await worker.work("x", secnods=1)


async def failed_ask(worker):
    await worker.hear()


async def sold_out(worker):
    raise SoldOut


async def failed_step(worker):
    FAILING["label"] = 1
    await quorate.step("label", note, "label")


async def failed_step_in_a_task(worker):
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(failed_step(worker))


async def failed_child(worker):
    FAILING["x"] = 1
    await worker.work("x")


async def receive_timeout(worker):
    await quorate.receive("paid", timeout=1)


async def asyncio_timeout(worker):
    await asyncio.wait_for(quorate.receive("paid"), 1)


async def fixed(worker):
    await asyncio.gather(failed_step(worker), return_exceptions=True)


async def bug_suspends_until_it_is_fixed(bug):
    EVENTS.clear()
    HERE["rest"] = bug
    async with one_on_b(Shop, Worker) as (cluster, shop):
        run = await cluster.hosts["a"].runs.start(shop.order())
        await pause(20)
        assert run.status == "suspended"
        assert re.search(r"Error: .* at test_fails_on.py:\d+ in ", run.describe()["suspended"])
        HERE["rest"] = fixed
        await cluster.stop_host("b")
        await pause(5)
        assert await run == "ship"
        assert EVENTS == ["charge", "ship"]


WRONG_CALLS = [step_lacks_an_argument, child_has_a_misspelt_argument]


@pytest.mark.parametrize("bug", [typo, typo_in_a_handler, typo_in_a_task, *WRONG_CALLS])
def test_a_bug_suspends_the_run_until_a_deploy_fixes_it(bug, caplog):
    run_scenario(bug_suspends_until_it_is_fixed(bug))
    [record] = [record for record in caplog.records if record.exc_info]
    assert isinstance(record.exc_info[1], NameError | AttributeError | TypeError)


def test_a_bug_that_undoes_its_run_is_noticed(monkeypatch):
    monkeypatch.setattr(Body, "_is_bug", lambda self, error: False)
    with pytest.raises(AssertionError):
        run_scenario(bug_suspends_until_it_is_fixed(typo))


FAILURES = [sold_out, failed_step, failed_step_in_a_task, failed_child, failed_ask]


@pytest.mark.parametrize("failure", [*FAILURES, receive_timeout, asyncio_timeout, typo])
def test_a_failure_of_the_business_or_a_cancel_undoes_the_run(failure):
    async def scenario():
        EVENTS.clear()
        HERE["rest"] = failure
        async with one_on_b(Shop, Worker) as (cluster, shop):
            run = await cluster.hosts["a"].runs.start(shop.order())
            await pause(5)
            if failure in (typo, failed_ask):  # its `TypeError` makes the undo wait
                await run.cancel()
            assert await ended(run) == ("cancelled" if failure is typo else "failed")
            assert EVENTS[-1] == "undo charge"

    run_scenario(scenario())


def test_fails_on_takes_only_exception_classes():
    with pytest.raises(quorate.UsageError, match="fails_on= takes an exception class"):
        quorate.durable(fails_on=[SoldOut])
