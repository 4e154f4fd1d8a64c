"""A burst of messages waits in order. Beyond a limit, the sender or the log learns of the loss."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.telemetry.error_logging import FailureLog
from quorate.hosts.agents.activation import mailbox
from quorate.hosts.agents.messaging import (
    envelope_batcher,
    guaranteed_tells,
    route_flushes,
    routing,
)
from quorate.hosts.agents.messaging.inbox import Inbox
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.hooks import AgentHooks
from tests.async_tests import run_test

handled = []
sleep = asyncio.sleep  # tidy-ok: in virtual time
LARGE = bytes(100_000)
"""A simulated link has room for ten of these."""


class Recorder(quorate.Agent):
    turn_timeout_s = None

    async def add(self, number, seconds=0, padding=b""):
        if seconds:
            await sleep(seconds)
        handled.append(number)

    async def read(self):
        return LARGE


class Limited(Recorder):
    mailbox_messages_max = 1024


@asynccontextmanager
async def started(at="b", cls=Recorder, size=2):
    handled.clear()
    async with VirtualCluster.local(size) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(cls)
            await host.agents.ready(30)
        recorder = await cluster.hosts["a"].agents.start(cls, "recorder", hints={"host": at})
        yield cluster, recorder.options(timeout=120)


def narrow_links(cluster, bytes_per_s):
    for link in cluster.world.network.of("b"):
        link.fault.bytes_per_s = bytes_per_s


@pytest.fixture
def incompressible(monkeypatch):
    monkeypatch.setattr(envelope_batcher, "packed", lambda batch: None)


pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("incompressible")]


@pytest.mark.parametrize("at", ["a", "b"])
async def test_tells_and_asks_wait_in_order_and_raise_no_alarm(at, caplog):
    async with started(at) as (cluster, recorder):
        asks = [recorder.ask.add(0, 1)]
        for number in range(1, 1201, 2):
            recorder.tell.add(number)
            asks.append(recorder.ask.add(number + 1))
        await asyncio.gather(*(ask.future for ask in asks))
        assert handled == list(range(1201))
        assert "lost" not in (await cluster.hosts["a"].health()).text
    assert "lost" not in caplog.text


async def test_a_capacity_that_the_class_sets_holds_and_the_loss_is_reported(caplog):
    async with started(cls=Limited) as (cluster, recorder):
        recorder.tell.add(0, 2)
        await sleep(1)
        for number in range(1030):
            recorder.tell.add(number)
        await sleep(11)
        assert caplog.text.count("was lost or failed") == 6
        assert "host a, 6 tells were lost" in (await cluster.hosts["a"].health()).text


async def test_the_limit_in_bytes_refuses_tells_until_asks_are_withdrawn(monkeypatch):
    monkeypatch.setattr(mailbox, "WAITING_BYTES_MAX", len(LARGE))
    async with started("a", size=1) as (_, recorder):
        recorder.tell.add("first", 5)
        asks = [recorder.ask.add(number, 0, LARGE) for number in range(1030)]
        with pytest.raises(quorate.MailboxFull, match="bytes"):
            recorder.tell.add("refused")
        assert all(ask.cancel() for ask in asks), "asks of this host wait"
        await sleep(3)
        recorder.tell.add("accepted")
        await sleep(3)
        assert handled == ["first", "accepted"]


@pytest.mark.parametrize("at", ["a", "b"])
async def test_expired_asks_do_not_count_towards_the_capacity(at):
    class Small(Recorder):
        mailbox_messages_max = 3

    async with started(at, Small) as (_, recorder):
        recorder.tell.add("first", 5)
        await sleep(1)
        asks = (recorder.options(timeout=0.2).add("expired") for _ in range(4))
        errors = await asyncio.gather(*asks, return_exceptions=True)
        assert isinstance(errors[-1], quorate.MailboxFull)
        await sleep(0.1)
        await asyncio.gather(*map(recorder.add, range(3)))
        assert handled == ["first", 0, 1, 2]


@pytest.fixture
def small_mailbox(monkeypatch):
    monkeypatch.setattr(AgentHooks, "mailbox_messages_max", 2)
    monkeypatch.setattr(mailbox, "WAITING_BYTES_MAX", 5 * len(LARGE))


@pytest.mark.usefixtures("small_mailbox")
@pytest.mark.parametrize(("bytes_per_s", "turn_s"), [(10**8, 0.1), (2_000_000, 0.2), (400_000, 1)])
async def test_asks_beyond_the_limit_in_bytes_wait_in_order_on_their_host(bytes_per_s, turn_s):
    async with started() as (cluster, recorder):
        await recorder.read()
        narrow_links(cluster, bytes_per_s)
        recorder = recorder.options(timeout=60 * turn_s / 0.9)
        asks = asyncio.gather(*(recorder.add(number, turn_s, LARGE) for number in range(60)))
        live = cluster.hosts["b"].runtime.agents.parts.activations.live
        while not asks.done():
            await sleep(turn_s)
            assert len(live["recorder"].queue) < 8
        await asks
        assert handled == list(range(60))


@pytest.mark.usefixtures("small_mailbox")
async def test_an_ask_that_finds_no_room_is_refused_at_its_deadline():
    async with started() as (_, recorder):
        recorder.tell.add("first", 5)
        await sleep(1)
        for number in range(7):
            recorder.tell.add(number, 0, LARGE)
        with pytest.raises(quorate.MailboxFull, match="until the deadline"):
            await recorder.options(timeout=2).add("late")
        await recorder.add(7)
        assert handled == ["first", *range(8)]


@pytest.mark.heavy_combinations
@pytest.mark.usefixtures("small_mailbox")
@pytest.mark.parametrize("to", ["a", "c"])
@pytest.mark.parametrize("after_s", [0.3, 1, 2.1])
async def test_asks_that_wait_for_room_follow_their_agent_in_order(to, after_s):
    async with started(size=3) as (cluster, recorder):
        asks = asyncio.gather(*(recorder.add(number, 0.2, LARGE) for number in range(30)))
        await sleep(after_s)
        await cluster.hosts["a"].agents.move("recorder", to)
        await asks
        assert handled == list(range(30))


@pytest.mark.usefixtures("small_mailbox")
def test_asks_that_are_overtaken_on_their_way_back_are_noticed(monkeypatch):
    monkeypatch.setattr(route_flushes, "FORWARDED_TIMEOUT_S", 0)
    test = test_asks_beyond_the_limit_in_bytes_wait_in_order_on_their_host
    with pytest.raises(quorate.NotCommitted):
        run_test(test, bytes_per_s=400_000, turn_s=1)


class Forwarder(Recorder):
    async def forward(self, first, count, padding=b""):
        tell = self.agents.get("recorder").options(delivery="exactly_once").tell
        for number in range(first, first + count):
            tell.add(number, 0, padding)


async def test_a_burst_of_stored_tells_is_delivered_in_order():
    async with started("a", Forwarder, size=1) as (cluster, recorder):
        recorder.tell.add("first", 5)
        for first in range(0, 1200, 100):
            await cluster.hosts["a"].agents.get(Forwarder, "sender").forward(first, 100)
        await sleep(60)
        assert handled == ["first", *range(1200)]


async def test_stored_tells_are_limited_in_bytes(monkeypatch):
    monkeypatch.setattr(guaranteed_tells, "LINE_BYTES_MAX", 3 * len(LARGE))
    async with started("a", Forwarder, size=1) as (cluster, recorder):
        sender = cluster.hosts["a"].agents.get(Forwarder, "sender")
        recorder.tell.add("first", 5)
        for number in range(3):
            await sender.forward(number, 1, LARGE)
        for _ in range(2):
            with pytest.raises(quorate.Overloaded, match="bytes"):
                await sender.forward(-1, 1)
        await sleep(6)
        for number in range(3, 12):  # handled messages take no room
            await sender.forward(number, 1, LARGE)
            await sleep(0.1)
        assert handled == ["first", *range(12)]


async def test_guaranteed_tells_are_limited_in_bytes(monkeypatch):
    monkeypatch.setattr(guaranteed_tells, "WAITING_BYTES_MAX", len(LARGE))
    async with started("a", size=1) as (_, recorder):
        tell = recorder.options(delivery="at_least_once").tell
        for number in range(2):
            tell.add(number, 0, LARGE)
            with pytest.raises(quorate.Overloaded):
                tell.add("refused")
            await sleep(1)
        assert handled == [0, 1]


async def test_tells_that_a_stop_discards_are_logged(caplog):
    async with started("a", size=1) as (cluster, recorder):
        for number in range(4):
            recorder.tell.add(number, 1000)
        await sleep(1)
        await cluster.stop_host("a")
    assert caplog.text.count("was lost or failed") == 4


async def test_tells_wait_for_an_agent_that_their_proxy_starts():
    async with started() as (cluster, _):
        recorder = cluster.hosts["a"].agents.get(Recorder, "new")
        for number in range(1100):
            recorder.tell.add(number)
        await recorder.add(1100)
        assert handled == list(range(1101))


MOVES = [("b", "c"), ("c", "b"), ("a", "b"), ("b", "a")]


@pytest.mark.parametrize(("at", "to"), MOVES)
async def test_old_tells_follow_their_agent_ahead_of_new_ones(at, to):
    async with started(at, size=3) as (cluster, recorder):
        for number in range(45):
            recorder.tell.add(number, 10 if number < 5 else 0, LARGE)
        await sleep(39)
        narrow_links(cluster, 1_000_000)
        await cluster.hosts["a"].agents.move("recorder", to)
        recorder.tell.add(45)
        await recorder.add(46)
        assert handled == list(range(47))


async def test_old_tells_are_returned_when_their_agent_stops_itself():
    class Restarting(Recorder):
        async def finish(self):
            await sleep(31)
            await self.stop()

    async with started("a", Restarting, size=1) as (cluster, _):
        recorder = cluster.hosts["a"].agents.get(Restarting, "recorder")
        recorder.tell.finish()
        recorder.tell.add(1)
        await sleep(35)
        assert handled == [1]


async def test_tells_wait_in_order_for_a_full_link_and_an_ask_until_its_deadline(monkeypatch):
    monkeypatch.setattr(routing, "TELL_KEPT_S", 3)
    async with started() as (cluster, recorder):
        narrow_links(cluster, 1_000_000)
        for number in range(61):
            recorder.tell.add(number, 0, LARGE)
        with pytest.raises(quorate.Overloaded) as refusal:
            await recorder.options(timeout=0.5).add("late")
        assert isinstance(refusal.value, TimeoutError)
        assert refusal.value.retry_after
        await recorder.add(61)
        assert handled == list(range(62))


@pytest.mark.parametrize("stopped", ["a", "b"])
async def test_a_graceful_stop_sends_the_tells_that_wait_for_a_link(stopped):
    async with started(size=3) as (cluster, recorder):
        narrow_links(cluster, 2_000_000)
        for number in range(40):
            recorder.tell.add(number, 0 if number else 6, LARGE)
        await sleep(5 if stopped == "b" else 0)
        await cluster.stop_host(stopped)
        await sleep(7)
        assert handled == list(range(40))


async def test_a_burst_of_large_replies_waits_for_the_link():
    async with started() as (_, recorder):
        assert await asyncio.gather(*(recorder.read() for _ in range(80))) == [LARGE] * 80


@pytest.mark.parametrize(
    "bug",
    [
        (routing, "IDLE_ROUTES_MAX", 0),
        (route_flushes, "FORWARDED_TIMEOUT_S", 0),
        (envelope_batcher, "SENT_AGAIN", envelope_batcher.SENT_AGAIN | {wire.FLUSH}),
    ],
)
def test_overtaken_tells_are_noticed(monkeypatch, bug):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        for at, to in MOVES:  # the simulated timing decides which of them shows the bug
            run_test(test_old_tells_follow_their_agent_ahead_of_new_ones, at=at, to=to)


def test_a_tell_that_expires_in_the_mailbox_is_noticed(monkeypatch):
    monkeypatch.setattr(Inbox, "_restore_time", lambda *_: None)
    with pytest.raises(AssertionError):
        run_test(test_old_tells_are_returned_when_their_agent_stops_itself)


def test_a_silent_loss_is_noticed(monkeypatch, caplog):
    monkeypatch.setattr(FailureLog, "failed", lambda *_: None)
    with pytest.raises(AssertionError):
        run_test(test_tells_that_a_stop_discards_are_logged, caplog=caplog)


@pytest.mark.parametrize("count", [40, 200])
async def test_a_stop_waits_for_a_slow_link_until_its_limit_and_logs_a_loss(count, caplog):
    async with started(size=3) as (cluster, recorder):
        narrow_links(cluster, 300_000)
        for number in range(count):
            recorder.tell.add(number, 0, LARGE)
        await cluster.stop_host("a")
        await sleep(7)
    assert ("tells may be lost" in caplog.text) == (len(handled) < count) == (count == 200)
