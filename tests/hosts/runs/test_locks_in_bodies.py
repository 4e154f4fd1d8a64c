"""A body cannot take a cluster lock, and a run that took one under 0.5.0 loses nothing."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.values import codec
from quorate.core.version import COMMAND_VERSION_MIN
from quorate.hosts.runs.replay import body
from quorate.hosts.runs.rows import LOCK_WARNING
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST

pytestmark = pytest.mark.slow

EVENTS = []
CODE = {}


async def note(event):
    EVENTS.append(event)


async def enter(claim):
    async with claim:
        pass


CLAIMS = {
    "lock": lambda host: enter(host.lock("stock")),
    "acquire": lambda host: host.lock("stock").acquire(),
    "task": lambda host: asyncio.create_task(enter(host.lock("stock", shared=True))),
    "semaphore": lambda host: enter(host.semaphore("stock", 2)),
    "leadership": lambda host: enter(host.election("stock").campaign()),
    "singleton": lambda host: host.singleton("stock", lambda: None),
}


class Shop(quorate.Agent):
    @quorate.durable
    async def order(self):
        await quorate.step("charge", note, "charge", undo=lambda *_: EVENTS.append("refund"))
        await CODE["rest"](quorate.host_of(self))


@asynccontextmanager
async def order(count, rest, **settings):
    """Start a run on the last host, which continues with `rest` after its first step."""
    EVENTS.clear()
    CODE["rest"] = rest
    async with VirtualCluster.local(count, **FAST, **settings) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Shop)
        shop = await host.agents.start(Shop, "shop", hints={"host": host.id})
        yield host, await host.runs.start(shop.order())


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("count", [1, 3, 5])
@pytest.mark.parametrize("claim", CLAIMS)
async def test_a_claim_fails_the_run_and_undoes_nothing(claim, count):
    async with order(count, CLAIMS[claim]) as (host, run):
        with pytest.raises(quorate.UsageError, match=r"'stock'.*exclusive=.*key="):
            await run
        assert await host.lock("stock").holders() == []
        CODE["rest"] = lambda _: quorate.step("ship", note, "ship")
        await run.retry()
        await run
        assert EVENTS == ["charge", "ship"]


def test_injected_bug_a_claim_is_accepted(monkeypatch):
    monkeypatch.setattr(body.Body, "_refuse_claim", lambda *_: None)
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        run_test(test_a_claim_fails_the_run_and_undoes_nothing, claim="lock", count=1)


async def test_a_step_and_its_tasks_may_take_a_claim():
    async def rest(host):
        for name in ("lock", "task", "semaphore", "leadership"):

            async def locked(name=name):
                await CLAIMS[name](host)

            await quorate.step(name, locked)
        await quorate.sleep(100)

    async with order(1, rest) as (_, run):
        await run
        assert run.describe()["warning"] is None


async def ship_in_lock(host):
    try:
        async with host.lock("stock"):
            await quorate.receive("packed")
    except Exception:
        EVENTS.append("handler")
        raise
    await quorate.step("ship", note, "ship")


async def ship(_):
    await quorate.receive("packed")
    await quorate.step("ship", note, "ship")


def take_as_previous_release(one, _):
    one.sequencer.marks[LOCK_WARNING] = codec.encode_value("its body takes a lock")


@pytest.mark.parametrize("count", [1, 3])
async def test_a_run_that_was_left_inside_a_lock_is_suspended(count):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(body.Body, "_refuse_claim", take_as_previous_release)
        async with order(count, ship_in_lock) as (_, run):
            await pause(60)  # it has left memory, as at a restart
            patch.undo()
            await run.send("packed")
            await pause(5)
            assert EVENTS == ["charge"], "its error handler ran"
            assert run.status == "suspended"
            assert "exclusive=" in str(run.describe())
            CODE["rest"] = ship
            await run.retry()
            await run
            assert EVENTS == ["charge", "ship"]


def test_injected_bug_an_old_run_gets_the_error(monkeypatch):
    monkeypatch.setattr(body, "LOCK_WARNING", "~unknown")
    with pytest.raises(AssertionError, match="its error handler ran"):
        run_test(test_a_run_that_was_left_inside_a_lock_is_suspended, count=1)


async def test_before_the_switch_a_claim_suspends_the_run():
    async with order(1, ship_in_lock, command_version_max=COMMAND_VERSION_MIN) as (_, run):
        await pause(5)
        assert (run.status, EVENTS) == ("suspended", ["charge"])
