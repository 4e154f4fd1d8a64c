"""By default, an agent shares commits only while it would otherwise refuse calls."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.hosts.agents.activation.flood import FloodDetector
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.client import frames
from quorate.hosts.client.values import pack
from quorate.hosts.server.rpc.connection import CallHandler
from tests.combined.overload.load import cluster_of
from tests.hosts.client.frame_support import replies

pytestmark = pytest.mark.slow

sleep = asyncio.sleep  # tidy-ok: in virtual time
printed = []


class Invoices(quorate.Agent):
    async def issue(self, seconds=0):
        number = await self.last() + 1
        await self.state.put("last", number)
        printed.append(number)
        if seconds:
            await sleep(seconds)
        return number

    async def report(self, seconds):
        return await self.issue(seconds)

    async def last(self):
        return await self.state.get("last", default=0)


class Eventual(Invoices):
    consistency = "eventual"


class Declining(Invoices):
    consistency = "eventual"
    share_commits = False


class Bounded(Invoices):
    mailbox_messages_max = 50


class Waiting(Invoices):
    mailbox_full = "wait"


def set_sync_time(cluster, sync_s):
    for machine in cluster.world.machines.values():
        machine.disk.model.latency_min_s = machine.disk.model.latency_max_s = sync_s


@asynccontextmanager
async def started(cls=Invoices, *, hosts=1, sync_s=0.003):
    """Yield a proxy on the first host, its activation on the last host, and the cluster."""
    printed.clear()
    async with cluster_of(hosts) as cluster:
        home = list(cluster.hosts.values())[-1]
        await home.agents.start(cls, "invoices", hints={"host": home.id})
        set_sync_time(cluster, sync_s)
        proxy = cluster.hosts["a"].agents.get("invoices")
        await proxy.last()  # activates it
        yield proxy, home.runtime.agents.live["invoices"], cluster


@asynccontextmanager
async def one_commit_each(activation):
    commits = activation.commits
    turns = len(printed)
    yield
    assert activation.commits - commits == len(printed) - turns > 0


async def ask(proxy, count, seconds=0):
    numbers = await asyncio.gather(*(proxy.issue(seconds) for _ in range(count)))
    assert numbers == list(range(numbers[0], numbers[0] + count))


# --- loads that need no sharing -------------------------------------------------------------------


@pytest.mark.parametrize("cls", [Invoices, Eventual])
async def test_a_crash_repeats_at_most_one_external_effect(cls):
    async with started(cls) as (proxy, _, cluster):
        calls = asyncio.gather(*(proxy.issue() for _ in range(100)), return_exceptions=True)
        while len(printed) < 50:
            await sleep(0.001)
        await cluster.kill("a")
        await calls
        await cluster.restart("a")
        agents = cluster.hosts["a"].agents
        agents.register(cls)
        await agents.get("invoices").options(timeout=30).issue()
        assert len(printed) - len(set(printed)) <= 1


@pytest.mark.parametrize(
    ("hosts", "count", "turn_s"),
    [(1, 700, 0), (3, 100, 0), (1, 100, 0.04), (1, 4, 1.1)],
)
async def test_calls_that_finish_in_time_commit_alone(hosts, count, turn_s):
    async with started(hosts=hosts) as (proxy, activation, _), one_commit_each(activation):
        await ask(proxy, count, turn_s)


@pytest.mark.parametrize(("method", "count", "turn_s"), [("issue", 3, 0.3), ("report", 20, 0.1)])
async def test_slow_calls_do_not_make_a_flood_of_the_quick_ones(method, count, turn_s):
    async with started() as (proxy, activation, _), one_commit_each(activation):
        slow = [getattr(proxy, method)(turn_s) for _ in range(count)]
        await asyncio.gather(*slow, *(proxy.issue() for _ in range(200)))


async def test_one_stall_of_the_disk_is_no_flood():
    async with started() as (proxy, activation, cluster), one_commit_each(activation):
        calls = asyncio.ensure_future(ask(proxy, 200))
        await sleep(0.2)
        set_sync_time(cluster, 2.6)
        await sleep(0.1)
        set_sync_time(cluster, 0.003)
        await calls


async def test_an_urgent_ask_does_not_count_the_messages_that_it_overtakes():
    async with started() as (proxy, activation, _), one_commit_each(activation):
        for _ in range(500):
            proxy.tell.issue()
        while len(printed) < 500:
            await proxy.options(priority="high", timeout=0.3).last()
        await proxy.last()


async def test_a_class_that_chose_what_a_full_mailbox_does_commits_alone():
    async with started(Bounded) as (proxy, activation, _), one_commit_each(activation):
        with pytest.raises(quorate.MailboxFull):
            await ask(proxy, 100)
        await sleep(1)
    async with started(Waiting) as (proxy, activation, _), one_commit_each(activation):
        await ask(proxy.options(timeout=30), 1100)


async def test_a_class_that_declines_sharing_refuses_a_flood():
    async with (
        started(Declining, sync_s=0.1) as (proxy, activation, _),
        one_commit_each(activation),
    ):
        with pytest.raises(quorate.Overloaded):
            await ask(proxy, 100)
        await sleep(1)


# --- floods ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("cls", "hosts", "sync_s", "count"),
    [
        (Invoices, 1, 0.003, 10_000),
        (Invoices, 3, 0.03, 2000),
        (Eventual, 5, 0.03, 200),
        (Invoices, 1, 0.3, 100),
        (Waiting, 1, 0.03, 1100),
    ],
)
async def test_a_flood_is_answered_and_sharing_ends_with_it(cls, hosts, sync_s, count):
    async with started(cls, hosts=hosts, sync_s=sync_s) as (proxy, activation, _):
        await ask(proxy, count)
        async with one_commit_each(activation):
            await ask(proxy, 5)


@pytest.mark.parametrize(
    ("sync_s", "turn_s", "timeout"), [(0.003, 0, 0.1), (0.03, 0, 0.25), (0.002, 0.008, 0.9)]
)
async def test_a_new_agent_answers_a_flood_with_a_short_timeout(sync_s, turn_s, timeout):
    async with started(sync_s=sync_s) as (proxy, _, _):
        await ask(proxy.options(timeout=timeout), 100, turn_s)


async def test_sharing_ends_once_the_rest_of_a_burst_has_time():
    async with started(sync_s=0.01) as (proxy, activation, _):
        await ask(proxy, 400)
        assert 100 < activation.commits < 250


async def test_a_clients_flood_is_answered():
    async with started(sync_s=0.01) as (_, _, cluster):
        handler = CallHandler(cluster.hosts["a"], "admin", lambda *_: None)
        body = pack((("invoices", "issue", encode_call((), {}, ""), {}, None),), "")
        for id_ in range(1, 1501):
            request = frames.Request(frames.CALL, id_, 5000, "agents.ask", body)
            handler.on_message(frames.write([request]))
        assert {reply.kind for reply in await replies(handler, 1500)} == {frames.ANSWER}


@pytest.mark.parametrize("hosts", [1, 3])
async def test_tells_share_beyond_the_capacity_or_for_an_ask_behind_them(hosts):
    async with started(hosts=hosts, sync_s=0.03) as (proxy, activation, _):
        for _ in range(1200):
            proxy.tell.issue()
        await sleep(1)
        assert len(printed) == 1200
        for _ in range(400):
            proxy.tell.issue()
        await sleep(1)
        assert len(activation.queue) > 360
        assert await proxy.last() == 1600


async def test_a_steady_flood_is_answered():
    async with started(sync_s=0.05) as (proxy, _, _):
        calls = []
        for _ in range(1000):
            calls.append(proxy.options(timeout=2).ask.issue().future)
            await sleep(0.01)
        assert await asyncio.gather(*calls) == list(range(1, 1001))


# --- injected bugs --------------------------------------------------------------------------------


async def test_injected_bug_every_backlog_is_a_flood(monkeypatch):
    monkeypatch.setattr(FloodDetector, "includes", lambda *_: True)
    with pytest.raises(AssertionError):
        await test_calls_that_finish_in_time_commit_alone(1, 100, 0)


async def test_injected_bug_the_code_of_a_turn_takes_no_time(monkeypatch):
    monkeypatch.setattr(FloodDetector, "on_returned", lambda *_: None)
    with pytest.raises(TimeoutError):
        await test_a_new_agent_answers_a_flood_with_a_short_timeout(0.002, 0.008, 0.9)


async def test_injected_bug_no_backlog_is_a_flood(monkeypatch):
    monkeypatch.setattr(FloodDetector, "includes", lambda *_: False)
    with pytest.raises(TimeoutError):
        await test_a_flood_is_answered_and_sharing_ends_with_it(Invoices, 1, 0.3, 100)
