"""With no option, a cancel undoes, and a stale write is refused."""

import asyncio

import pytest

import quorate
from quorate.core.calls.caller import unrecorded
from quorate.hosts.runs import executor, seen_values
from quorate.hosts.runs.steps import StepCall
from tests.async_tests import run_test
from tests.hosts.runs.hosts import one_on_b, pause

pytestmark = pytest.mark.slow

EVENTS = []
HERE = {}


async def charge(seconds=0):
    await pause(seconds)
    EVENTS.append("charged")


async def refund(_):
    EVENTS.append("refunded")


async def fail(error):
    await pause(1)
    raise error


class Account(quorate.Agent):
    async def balance(self):
        return await self.state.get("balance", default=100)

    async def store(self, balance):
        await self.state.put("balance", balance)

    async def check(self):
        assert await self.balance() > 0

    async def store_and_read(self, balance):
        await self.store(balance)
        return await self.balance()

    async def get(self, key):
        return await self.state.get(key)

    async def put(self, key, value):
        await self.state.put(key, value)

    async def add(self, amount):
        await self.state.update("balance", lambda balance: balance + amount, default=100)

    @quorate.durable
    async def go(self):
        return await HERE["body"](self)

    @quorate.durable
    async def pack(self):
        await quorate.step("pack", charge, 30)


@pytest.fixture(autouse=True)
def clean(monkeypatch):
    monkeypatch.setattr(executor, "STOP_WITHIN_S", 4.5)
    EVENTS.clear()


async def start(cluster, call, body):
    HERE["body"] = body
    run = await cluster.hosts["a"].runs.start(call)
    await pause(2)
    return run


@pytest.mark.parametrize("case", ["cancel", "sibling", "stop", "child", "too long"])
async def test_a_step_with_an_undo_finishes_and_is_undone(case):
    async def body(agent):
        call = (agent.me.pack,) if case == "child" else (charge, 99 if case == "too long" else 5)
        on_cancel = "stop" if case == "stop" else None
        step = quorate.step("charge", *call, undo=refund, on_cancel=on_cancel, timeout=999)
        siblings = [quorate.step("ship", fail, OSError())] if case == "sibling" else []
        await asyncio.gather(step, *siblings)

    async with one_on_b(Account) as (cluster, account):
        run = await start(cluster, account.go(), body)
        if case != "sibling":
            await run.cancel()
        await pause(3 if case == "child" else 6)
        assert run.status == ("failed" if case == "sibling" else "cancelled")
        assert ["charged", "refunded"] * (case in ("cancel", "sibling")) == EVENTS


@pytest.mark.parametrize(
    ("other", "write", "balance"),
    [(5, "store", None), (0, "store", 20), (5, "add", 25), (5, "blind", 20), (5, "read", None)],
)
async def test_a_step_does_not_overwrite_what_its_run_has_not_seen(other, write, balance):
    async def body(agent):
        if write != "blind":
            await quorate.step("read", agent.balance)
            await quorate.step("own write", agent.store, 100.0)
        await quorate.receive("go on")
        store = agent.store_and_read if write == "read" else agent.store
        await quorate.step("write", *((agent.add, -80) if write == "add" else (store, 20)))

    async with one_on_b(Account) as (cluster, account):
        run = await start(cluster, account.go(), body)
        await account.add(other)
        await cluster.hosts["a"].agents.move("one", "c")
        await run.send("go on")
        [outcome] = await asyncio.gather(run, return_exceptions=True)
        assert await account.balance() == (balance or 105)
        assert ("exclusive=True" in str(outcome)) == (balance is None)


@pytest.mark.parametrize(
    ("reader", "is_guarded"),
    [("body", True), ("unrecorded", True), ("check", False), ("value, then check", True)],
)
async def test_only_a_read_that_the_run_holds_is_guarded(reader, is_guarded):
    async def body(agent):
        if reader == "body":
            await agent.balance()
        elif reader == "unrecorded":  # as in a full journal
            with unrecorded():
                await agent.balance()
        elif reader != "check":
            await quorate.step("read", agent.balance)
        await quorate.step("open", agent.check)
        await quorate.receive("go on")
        await quorate.step("check", agent.check)
        await quorate.step("write", agent.store, 20)

    async with one_on_b(Account) as (cluster, account):
        run = await start(cluster, account.go(), body)
        await account.add(5)
        await run.send("go on")
        [outcome] = await asyncio.gather(run, return_exceptions=True)
        assert isinstance(outcome, quorate.CompareFailed) == is_guarded
        assert await account.balance() == (105 if is_guarded else 20)


async def test_a_run_may_write_what_its_body_has_read_again_and_again():
    async def body(agent):
        for number in range(3):
            await quorate.step(f"write {number}", agent.store, await agent.balance() + 1)
            await quorate.receive("go on")

    async with one_on_b(Account) as (cluster, account):
        run = await start(cluster, account.go(), body)
        for _ in range(3):
            await account.add(5)
            await run.send("go on")
            await pause(1)
        await run
        assert await account.balance() == 118


@pytest.mark.parametrize(
    ("bug", "test", "arguments"),
    [
        (
            (StepCall, "finishes_for_undo", False),
            test_a_step_with_an_undo_finishes_and_is_undone,
            {"case": "sibling"},
        ),
        (
            (seen_values, "SEEN_KEYS_MAX", 0),
            test_a_step_does_not_overwrite_what_its_run_has_not_seen,
            {"other": 5, "write": "store", "balance": None},
        ),
        (
            (seen_values.BodyReads, "__call__", lambda *_: None),
            test_only_a_read_that_the_run_holds_is_guarded,
            {"reader": "unrecorded", "is_guarded": True},
        ),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, bug, test, arguments):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        run_test(test, **arguments)


async def test_keys_with_equal_checksums_do_not_conflict():
    async def body(agent):
        await quorate.step("write", agent.put, "buckeroo", 1)
        await quorate.step("read", agent.get, "buckeroo")
        await quorate.step("write another", agent.put, "plumless", 2)  # it has the same CRC-32

    async with one_on_b(Account) as (cluster, account):
        await (await start(cluster, account.go(), body))
