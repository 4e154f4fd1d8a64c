"""Agents and runs recover from, report or warn of what would otherwise be a silent loss."""

import asyncio
from contextlib import aclosing

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.cluster import run as run_for_hours
from quorate.hosts.agents.messaging.streams import WINDOW_PIECES, StreamWriter
from quorate.hosts.agents.model import failed_agents
from quorate.hosts.agents.model.turn import Turn
from quorate.hosts.runs.rows import RunRow
from tests.async_tests import run_test
from tests.hosts.runs.hosts import one_on_b, pause, skip

pytestmark = pytest.mark.slow

OUTAGE: list[Exception] = []
UNDONE: list[str] = []


@pytest.fixture(autouse=True)
def nothing_broken():
    OUTAGE.clear()
    UNDONE.clear()


async def act(seconds=0):
    await pause(seconds)
    return "receipt"


async def undo(result):
    UNDONE.append(result)


class Account(quorate.Agent):
    consistency = "strong"
    idle_after_s = 5

    async def on_activate(self):
        if OUTAGE:
            raise OUTAGE[0]

    async def check(self):
        await self.on_activate()

    async def add(self, cents):
        balance = await self.state.get("balance", default=0) + cents
        await self.state.put("balance", balance)
        return balance

    async def close(self, writes, raises):
        if writes:
            await self.add(1)
        await self.stop()
        if raises:
            raise ValueError("closed")

    async def lines(self):
        await self.add(1)
        for line in range(3):
            await pause(1)
            yield line
        await pause(1)

    async def a_window_then_write(self):
        for line in range(1, WINDOW_PIECES + 1):
            yield line
        await self.state.put("balance", 1)

    async def lines_then_write(self):
        yield 2
        await pause(1)
        await self.state.put("balance", 1)


class Shop(quorate.Agent):
    @quorate.durable
    async def order(self):
        await quorate.step("log", act)
        await quorate.step("charge", act, undo=undo)
        await quorate.step("ship", act, 500, undo=undo)


async def fail(account, error):
    await account.add(500)
    await pause(10)
    OUTAGE.append(error)
    with pytest.raises(quorate.StartFailed):
        await account.add(0)
    await pause(4)


# --- failed agents --------------------------------------------------------------------------------


@pytest.mark.parametrize("loses_host", [False, True])
async def test_a_call_restarts_a_failed_agent_after_a_growing_pause(loses_host):
    async with one_on_b(Account) as (cluster, account):
        await fail(account, ConnectionError("down"))
        assert cluster.hosts["a"].agents.look("one").status == "failed"
        with pytest.raises(quorate.StartFailed, match=r"a call in [01]\.\d s"):
            await account.add(0)
        await pause(2)
        with pytest.raises(quorate.StartFailed, match="down"):
            await account.add(0)
        await pause(1)
        with pytest.raises(quorate.StartFailed, match=r"a call in [23]\.\d s"):
            await account.add(0)
        OUTAGE.clear()
        host = cluster.hosts["a"].agents.look("one").host
        other = next(one for name, one in cluster.hosts.items() if name != host)
        if loses_host:
            await cluster.kill(host)
        await pause(30)
        assert await other.agents.get("one").add(0) == 500


@pytest.mark.parametrize("error", [quorate.TooManyCrashes("crashed"), quorate.UsageError("wrong")])
async def test_only_an_operator_restarts_after_a_permanent_failure(error):
    async with one_on_b(Account) as (cluster, account):
        agents = cluster.hosts["a"].agents
        await fail(account, ConnectionError("down"))  # its pause must not outlast it
        OUTAGE[0] = error
        await pause(5)
        with pytest.raises(quorate.StartFailed):
            await account.add(0)
        OUTAGE.clear()
        await pause(70)
        with pytest.raises(quorate.StartFailed, match=r"agents\.restart"):
            await account.add(0)
        assert await agents.restart("one")
        assert await account.add(0) == 500
        assert not await agents.restart("one")
        with pytest.raises(quorate.AgentNotFound):
            await agents.restart("nobody")


async def test_callers_wait_for_a_slow_activation_after_an_operators_restart(monkeypatch):
    async with one_on_b(Account) as (cluster, account):
        await fail(account, ConnectionError("down"))
        monkeypatch.setattr(Account, "on_activate", lambda self: pause(3))
        assert await cluster.hosts["a"].agents.restart("one")
        assert await account.add(0) == 500


@pytest.mark.parametrize("is_stored", [False, True])
async def test_a_host_reports_the_dead_letters_that_its_stop_discards(
    is_stored, caplog, monkeypatch
):
    if not is_stored:
        monkeypatch.setattr(
            "quorate.hosts.agents.messaging.dead_letter_writer.CALL_RULES_VERSION", 99
        )
    async with one_on_b(Account) as (cluster, account):
        host = cluster.hosts["a"]
        await account.check()
        OUTAGE.append(ValueError("a bug"))
        account.options(delivery="at_least_once", retry=1).tell.check()
        await pause(30)
        assert len(host.agents.dead_letters()) == 1
        await cluster.stop_host("a")
        assert ("1 dead letters" in caplog.text) != is_stored


# --- runs without their agent ---------------------------------------------------------------------


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_run_whose_agent_has_stopped_names_its_steps(is_replaced):
    async with one_on_b(Shop) as (cluster, shop):
        host = cluster.hosts["a"]
        run = await host.runs.start(shop.order())
        await pause(1)
        assert run.not_undone() == []
        await host.agents.stop("one")
        await pause(0 if is_replaced else 40)
        await host.agents.start(Shop, "one")
        with pytest.raises(quorate.AgentNotFound):
            await run
        assert run.not_undone() == ["charge"]
        assert "step 'ship' was interrupted" in run.describe()["warning"]
        await pause(3)
        await run.cancel()
        await pause(5)
        assert (run.status, run.not_undone(), UNDONE) == ("failed", [], ["receipt"])
        assert run.describe()["warning"].count("step 'ship'") == 1


# --- request IDs ----------------------------------------------------------------------------------


@pytest.mark.runner(run=run_for_hours)
async def test_the_request_id_of_a_dead_letter_outlasts_its_hour(monkeypatch):
    monkeypatch.setattr("quorate.hosts.agents.state.cleanup.SWEEP_S", 5)
    async with VirtualCluster.local(1) as cluster:
        account = await cluster.hosts["a"].agents.start(Account, "one")

        async def refund(cents):
            await account.options(request_id=quorate.request_id.get()).add(cents)
            if not UNDONE:
                raise ConnectionError("the mail server is down")

        queue = cluster.hosts["a"].queue("refunds")
        worker = asyncio.create_task(queue.work(refund))
        job = await queue.put(100)
        await asyncio.gather(job, return_exceptions=True)
        await account.options(request_id="ordinary").add(1)
        await skip(cluster, 4580)
        await pause(20)  # a skip does not bring the next sweep forward
        UNDONE.append("the mail server is up")
        await job.retry()
        await job
        worker.cancel()
        assert await account.add(0) == 101
        assert await account.options(request_id="ordinary").add(1) == 102, "that ID has expired"


# --- discarded writes -----------------------------------------------------------------------------


@pytest.mark.parametrize("writes", [False, True])
@pytest.mark.parametrize("raises", [False, True])
async def test_an_error_after_a_stop_warns_that_the_agent_stays(usage_log, writes, raises):
    async with one_on_b(Account) as (_, account):
        await asyncio.gather(account.close(writes, raises), return_exceptions=True)
        assert len(usage_log()) == raises


@pytest.mark.parametrize(
    ("method", "last", "balance"),
    [
        ("lines", 1, 0),
        ("lines", 2, 1),
        ("lines", None, 1),
        ("lines_then_write", 2, 1),
        ("a_window_then_write", WINDOW_PIECES, 1),
    ],
)
async def test_only_a_reader_that_misses_items_discards_writes(usage_log, method, last, balance):
    async with one_on_b(Account) as (_, account):
        async with aclosing(getattr(account, method)()) as lines:
            async for line in lines:
                if line == last:
                    break
        assert await account.add(0) == balance
        assert not usage_log()


# --- injected bugs --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("bug", "test", "arguments"),
    [
        (
            (failed_agents, "PAUSE_MAX_S", 2),
            test_a_call_restarts_a_failed_agent_after_a_growing_pause,
            {"loses_host": False},
        ),
        (
            (RunRow, "may_be_orphaned", False),
            test_a_run_whose_agent_has_stopped_names_its_steps,
            {"is_replaced": True},
        ),
        (
            (Turn, "take_back", lambda *_, **__: None),
            test_an_error_after_a_stop_warns_that_the_agent_stays,
            {"writes": True, "raises": True},
        ),
        (
            (StreamWriter, "let_finish", lambda *_: False),
            test_only_a_reader_that_misses_items_discards_writes,
            {"method": "lines", "last": 2, "balance": 1},
        ),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, usage_log, bug, test, arguments):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        run_test(test, usage_log=usage_log, **arguments)
