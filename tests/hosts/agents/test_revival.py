"""Pending work restarts an agent whose activation kept failing, and its callers never wait long."""

import asyncio
import math
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import run as run_for_hours
from quorate.core.machine import commands
from quorate.hosts.agents.health import revival
from quorate.hosts.agents.reminders.delivery import Deliveries
from tests.async_tests import run_test
from tests.hosts.runs.hosts import one_on_b, pause, skip

pytestmark = pytest.mark.slow


class Database:
    error: Exception | None
    connect_s: float
    connects: int
    handled: list[str]


@pytest.fixture(autouse=True)
def healthy_database():
    Database.error = None
    Database.connect_s = Database.connects = 0
    Database.handled = []


class Account(quorate.Agent):
    consistency = "strong"
    idle_after_s = 5

    async def on_activate(self):
        Database.connects += 1
        await pause(Database.connect_s)
        if Database.error:
            raise Database.error

    async def note(self, work):
        Database.handled.append(work)

    async def wake(self, after_s):
        await self.remind("reminder", after=after_s)

    async def on_reminder(self, id, data):
        await self.note(id)

    @quorate.on("payments", "*")
    async def paid(self, message):
        await self.note("topic")

    async def ping(self):
        return "pong"


class Sender(quorate.Agent):
    async def send(self, delivery):
        self.agents.get("one").options(delivery=delivery).tell.note(delivery)


async def fail(account, error=None):
    """Leave the agent marked as failed, with its first pause over."""
    await pause(10)
    Database.error = error or ConnectionError("down")
    with pytest.raises(quorate.StartFailed):
        await account.ping()
    await pause(7)


async def seconds_until_refused(call):
    clock = asyncio.get_running_loop().time
    began = clock()
    (error,) = await asyncio.gather(call, return_exceptions=True)
    assert isinstance(error, quorate.StartFailed), error
    return clock() - began


# --- pending work ---------------------------------------------------------------------------------


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("loses_host", [False, True])
@pytest.mark.parametrize("work", ["reminder", "topic", "exactly_once", "at_least_once"])
@pytest.mark.runner(run=run_for_hours)
async def test_pending_work_restarts_a_failed_agent(work, loses_host):
    async with one_on_b(Account, Sender) as (cluster, account):
        host = cluster.hosts["a"]
        sender = await host.agents.start(Sender, "sender", hints={"host": "a"})
        if work == "reminder":
            await account.wake(20)
        await fail(account)
        if loses_host:
            await cluster.kill("b")
        if work == "topic":
            await host.topic("payments").publish("1", 5, consistency="strong")
        elif work != "reminder":
            await sender.send(work)
        Database.connects = 0
        await skip(cluster, 50)
        assert 2 <= Database.connects <= 5, "one attempt follows each pause, which doubles"
        Database.error = None
        await skip(cluster, 70)
        assert (Database.handled, host.agents.dead_letters()) == ([work], [])


async def test_an_eager_agent_restarts_without_any_work(monkeypatch):
    monkeypatch.setattr(Account, "eager", True)
    async with one_on_b(Account) as (cluster, _):
        Database.error = ConnectionError("down")
        await cluster.kill("b")
        await skip(cluster, 40)
        Database.error = None
        await skip(cluster, 70)
        assert cluster.hosts["a"].agents.look("one").status == "placed"


@pytest.mark.parametrize(
    ("error", "after_s"),
    [(None, 1000), (quorate.TooManyCrashes("crashed"), 20), (quorate.UsageError("wrong"), 20)],
)
async def test_an_agent_stays_failed_without_due_work_or_in_quarantine(error, after_s):
    async with one_on_b(Account) as (cluster, account):
        await account.wake(after_s)
        await fail(account, error)
        Database.error = None
        await skip(cluster, 70)
        assert cluster.hosts["a"].agents.look("one").status == "failed"
        assert Database.handled == []


async def test_pending_work_leaves_a_supervised_agent_to_its_supervisor_first(monkeypatch):
    monkeypatch.setattr("quorate.hosts.agents.model.failed_starts.is_supervised", lambda *_: True)
    async with one_on_b(Account) as (cluster, account):
        await account.wake(20)
        await fail(account)
        Database.error = None
        await skip(cluster, 40)
        assert cluster.hosts["a"].agents.look("one").status == "failed"
        await skip(cluster, 40)
        assert len(Database.handled) == 1


# --- callers --------------------------------------------------------------------------------------


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("caller", "abc")
@pytest.mark.parametrize(("connect_s", "timeout"), [(0, 0.5), (20, 1), (20, 10)])
async def test_callers_get_start_failed_while_the_activation_fails(caller, connect_s, timeout):
    async with one_on_b(Account) as (cluster, account):
        await fail(account)
        Database.connect_s = connect_s
        proxy = cluster.hosts[caller].agents.get("one").options(timeout=timeout)
        assert await seconds_until_refused(proxy.ping()) < 2.5
        for _ in range(30):
            await pause(0 if not connect_s else 0.5)
            assert await seconds_until_refused(proxy.ping()) < 1


async def test_an_open_breaker_keeps_no_caller_waiting():
    async with one_on_b(Account) as (_, account):
        await fail(account)
        Database.error = quorate.BreakerOpen("open", retry_after=30)
        for _ in range(2):
            assert await seconds_until_refused(account.ping()) < 1


async def test_a_caller_gets_start_failed_without_a_majority():
    async with one_on_b(Account) as (cluster, account):
        await fail(account)
        await cluster.kill("b")
        await cluster.kill("c")
        assert await seconds_until_refused(account.ping()) < 2.5


async def test_a_caller_gets_start_failed_if_no_host_can_run_the_agent():
    async with one_on_b(Account) as (cluster, account):
        await fail(account)
        for host in cluster.hosts.values():
            with suppress(quorate.Timeout):  # the last host cannot move the agent
                await host.agents.drain()
        for _ in range(2):
            assert await seconds_until_refused(account.ping()) < 2.5


async def test_calls_wait_for_a_slow_activation_again_after_a_recovery():
    async with one_on_b(Account) as (_, account):
        await fail(account)
        Database.error = None
        Database.connect_s = 1
        assert await account.ping() == "pong"
        await pause(10)
        Database.connect_s = 4
        assert await asyncio.gather(account.ping(), return_exceptions=True) == ["pong"]


# --- injected bugs --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("bug", "test", "arguments"),
    [
        (
            (Deliveries, "has_due", lambda *_: False),
            test_pending_work_restarts_a_failed_agent,
            {"work": "reminder", "loses_host": False},
        ),
        (
            (revival, "check_pause_over", lambda *_: None),
            test_pending_work_restarts_a_failed_agent,
            {"work": "topic", "loses_host": False},
        ),
        (
            (Deliveries, "has_due", lambda *_: True),
            test_an_agent_stays_failed_without_due_work_or_in_quarantine,
            {"error": None, "after_s": 1000},
        ),
        (
            ("quorate.hosts.agents.activation.activations.deadline_of", lambda _: math.inf),
            test_callers_get_start_failed_while_the_activation_fails,
            {"caller": "a", "connect_s": 20, "timeout": 10},
        ),
        (
            (
                "quorate.hosts.agents.activation.activations.end_pause",
                lambda _: commands.delete("another key"),
            ),
            test_calls_wait_for_a_slow_activation_again_after_a_recovery,
            {},
        ),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, bug, test, arguments):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        run_test(test, **arguments)
