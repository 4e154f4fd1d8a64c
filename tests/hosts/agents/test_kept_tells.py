"""While its sender lives, a plain tell is handled once or becomes a dead letter."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.version import CALL_RULES_VERSION
from quorate.hosts.agents.messaging import kept_tells
from quorate.hosts.agents.messaging.acknowledgements import TellAcknowledger
from quorate.hosts.agents.messaging.inbox import Inbox
from quorate.hosts.agents.messaging.kept_tells import KeptTells
from quorate.hosts.agents.model import envelope as wire
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

SIZES = pytest.mark.parametrize("size", [1, 3, 5])
WITH_PEERS = pytest.mark.parametrize("size", [3, 5])
started = []


class Events(quorate.Agent):
    async def record(self, number, seconds=0.0, padding=b""):
        started.append(number)
        await pause(seconds)
        await self.state.put("numbers", [*await self.numbers(), number])

    async def note(self, number, seconds=0.0):
        started.append(number)
        if seconds:
            await pause(seconds)

    async def numbers(self):
        return await self.state.get("numbers", default=[])

    async def refuse(self):
        started.append("refused")
        raise ValueError("a bug")

    async def consume(self, items):
        started.append(items.pop())
        await pause(60 if len(started) == 1 else 0)

    @quorate.shared
    async def poll(self, seconds):
        await pause(seconds)
        started.append("polled")


@asynccontextmanager
async def events_on(size, *, runners="abcde", **settings):
    """Yield the cluster, host a, and its proxy for an agent on b, or on a if there is no other."""
    started.clear()
    async with VirtualCluster.local(size, **settings) as cluster:
        for host in cluster.hosts.values():
            if host.id in runners:
                host.agents.register(Events)
                await host.agents.ready(30)
        home = cluster.hosts["b" if size > 1 else "a"]
        await home.agents.start(Events, "events", hints={"host": home.id})
        await pause(1)
        yield cluster, cluster.hosts["a"], cluster.hosts["a"].agents.get("events")


def kept_of(host):
    return host.runtime.agents.parts.calls.kept


def all_letters(cluster):
    lists = (host.agents.dead_letters() for host in cluster.hosts.values())
    return list({letter.handle: letter for letters in lists for letter in letters}.values())


def links(cluster, source, target):
    of_source = cluster.world.network.of(source)
    return [link for link in of_source if (link.source, link.target) == (source, target)]


# --- faults ---------------------------------------------------------------------------------------


@pytest.mark.heavy_if(lambda size: size == 5)
@WITH_PEERS
@pytest.mark.parametrize("fault", ["kill", "restart", "partition", "kill after a move"])
async def test_the_tells_on_a_lost_host_become_dead_letters_that_can_be_retried(size, fault):
    async with events_on(size) as (cluster, host, events):
        for number in range(50):
            events.tell.record(number, 0.1)
        if fault == "kill after a move":
            await host.agents.move("events", "c")
        await pause(1.05)
        if fault == "partition":
            cluster.world.network.block_all(cluster.world.network.of("b"), 0)
        else:
            await cluster.kill(host.agents.look("events").host)
        if fault == "restart":
            (await cluster.restart("b")).agents.register(Events)
        await pause(20)

        handled, letters = await events.numbers(), host.agents.dead_letters()
        assert handled + [letter.args[0] for letter in letters] == list(range(50))
        assert all(letter.why.startswith("the outcome is unknown") for letter in letters)
        assert started == sorted(set(started)), "a tell was repeated"
        for letter in letters:
            await letter.retry()
        await pause(10)
        assert await events.numbers() == list(range(50))
        assert not host.agents.dead_letters() and not kept_of(host).sent


@pytest.mark.parametrize(
    ("fault", "bug"),
    [("kill", "adopt"), ("partition", "_is_lost"), ("restart", "on_missing")],
)
def test_injected_bug_a_lost_tell_is_not_noticed(fault, bug, monkeypatch):
    monkeypatch.setattr(KeptTells, bug, lambda *_: False)
    test = test_the_tells_on_a_lost_host_become_dead_letters_that_can_be_retried
    with pytest.raises(AssertionError):
        run_test(test, size=3, fault=fault)


@pytest.mark.heavy_if(lambda size: size == 5)
@WITH_PEERS
async def test_a_tell_that_was_not_sent_waits_for_the_failover(size):
    async with events_on(size) as (cluster, host, events):
        await cluster.kill("b")
        await pause(1)
        for number in range(20):
            events.tell.record(number)
        await pause(25)
        assert await events.numbers() == started == list(range(20))
        assert not host.agents.dead_letters()


@pytest.mark.heavy_if(lambda size: size == 5)
@WITH_PEERS
async def test_a_broken_link_costs_only_the_tells_that_were_on_it(size):
    async with events_on(size) as (cluster, host, events):
        events.tell.record("waiting", 8)
        await pause(0.1)
        cluster.world.network.block_all(links(cluster, "a", "b"), 0.1)
        events.tell.record("lost")
        await pause(0.2)
        cluster.world.network.heal()
        await pause(1)
        events.tell.record("later")
        await pause(20)
        assert await events.numbers() == ["waiting", "later"]
        assert [letter.args for letter in host.agents.dead_letters()] == [("lost",)]


@pytest.mark.heavy_if(lambda size: size == 5)
@WITH_PEERS
async def test_a_lost_acknowledgement_is_repeated(size):
    async with events_on(size) as (cluster, host, events):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(KeptTells, "on_acknowledged", lambda *_: None)
            for number in range(5):
                events.tell.note(number)
            await pause(1)
        assert len(kept_of(host).sent) == 5
        await pause(10)
        assert started == list(range(5))
        assert not all_letters(cluster) and not kept_of(host).sent


def test_injected_bug_acknowledgements_are_forgotten(monkeypatch):
    inquire = TellAcknowledger.on_inquiry

    def forget_first(tells, ids):
        tells._older, tells._recent = [], []
        inquire(tells, ids)

    monkeypatch.setattr(TellAcknowledger, "on_inquiry", forget_first)
    with pytest.raises(AssertionError):
        run_test(test_a_lost_acknowledgement_is_repeated, size=3)


@pytest.mark.heavy_if(lambda size: size == 5)
@SIZES
async def test_a_method_that_raises_is_not_retried(size):
    async with events_on(size) as (cluster, host, events):
        events.tell.refuse()
        events.tell.note("next")
        await pause(40)
        (letter,) = all_letters(cluster)
        assert started == ["refused", "next"] and "a bug" in letter.why
        assert not kept_of(host).sent


@pytest.mark.heavy_if(lambda size: size == 5)
@SIZES
async def test_the_sender_keeps_the_tells_of_a_stopped_agent_with_their_arguments(size):
    async with events_on(size) as (cluster, host, events):
        events.tell.consume(["running"])
        events.tell.consume(["waiting"])
        await pause(1)
        await host.agents.stop("events")
        await pause(1)
        letters = sorted(host.agents.dead_letters(), key=lambda letter: letter.args)
        assert [letter.args for letter in letters] == [(["running"],), (["waiting"],)]
        assert len(all_letters(cluster)) == 2
        await host.agents.start(Events, "events")
        await letters[1].retry()
        await pause(1)
        assert started == ["running", "waiting"]


@pytest.mark.parametrize("ending", ["stop", "return"])
async def test_a_sender_that_has_restarted_still_takes_its_tells_back(ending):
    async with events_on(3) as (cluster, _, events):
        events.tell.note("running", 15)
        events.tell.note("waiting")
        await pause(0.1)
        await restart(cluster, "a")
        await pause(1)
        if ending == "stop":
            await cluster.hosts["a"].agents.stop("events")
        else:
            activations = cluster.hosts["b"].runtime.agents.parts.activations
            activations.lose(activations.live["events"])
        await pause(2)
        assert started == ["running", "waiting"][: 1 if ending == "stop" else 2]
        assert len(all_letters(cluster)) == (2 if ending == "stop" else 1)


async def test_a_tell_that_a_stop_has_overtaken_starts_its_agent_only_if_it_is_retried(monkeypatch):
    take = Inbox._take

    def delay(inbox, *fields):
        inbox._context.loop.call_later(1, take, inbox, *fields)

    async with events_on(3) as (_, host, _):
        monkeypatch.setattr(Inbox, "_take", delay)
        host.agents.get(Events, "events").tell.note("late")
        await host.agents.stop("events")
        await pause(5)
        (letter,) = host.agents.dead_letters()
        assert not started and not await host.agents.list()
        await letter.retry()
        await pause(5)
        assert started == ["late"]


async def test_a_tell_to_an_unnamed_agent_that_has_ended_becomes_a_dead_letter():
    async def use_briefly(agents):
        helper = await agents.spawn(Events)
        helper.tell.note("never handled", 1)
        helper.tell.note("never started")

    async with events_on(1) as (_, host, _):
        await asyncio.create_task(use_briefly(host.agents))
        await pause(1)
        assert len(host.agents.dead_letters()) == 2


async def test_a_sender_that_keeps_too_much_refuses_tells_until_some_are_handled(monkeypatch):
    monkeypatch.setattr(kept_tells, "SENT_TELLS_BYTES_MAX", 100_000)
    async with events_on(3) as (cluster, _, events):
        for number in range(10):
            events.tell.record(number, 0.1, bytes(10_000))
        with pytest.raises(quorate.Overloaded, match="was not sent"):
            events.tell.record("refused")
        await pause(0.5)
        events.tell.record(10)
        assert await events.numbers() == list(range(11))
        assert not all_letters(cluster)


# --- no false alarms ------------------------------------------------------------------------------


@pytest.mark.heavy_if(lambda size: size == 5)
@SIZES
async def test_slow_tells_and_bursts_make_no_dead_letter_and_no_commit(size):
    async with events_on(size) as (cluster, host, events):
        await events.numbers()
        activation = cluster.hosts[host.agents.look("events").host].runtime.agents.live["events"]
        commits = activation.commits
        events.tell.poll(100)
        for number in range(5000):
            events.tell.note(number, 25 * (number < 3))
        await pause(110)
        assert started == [*range(5000), "polled"]
        assert not all_letters(cluster) and not kept_of(host).sent
        assert activation.commits == commits


async def keep_telling(events, numbers):
    """Send tells somewhat faster than they are handled, so that a backlog grows."""
    while True:
        events.tell.note(len(numbers), 0.03)
        numbers.append(len(numbers))
        await pause(0.02)


async def restart(cluster, host_id):
    await cluster.stop_host(host_id)
    host = await cluster.restart(host_id)
    host.agents.register(Events)
    await host.agents.ready(30)


@pytest.mark.heavy_if(lambda size: size == 5)
@WITH_PEERS
@pytest.mark.parametrize("routine", ["moves", "drain", "restarts", "restart of the only host"])
async def test_routine_operation_makes_no_dead_letter_and_no_repeat(size, routine):
    runners = "b" if routine == "restart of the only host" else "abcde"
    async with events_on(size, runners=runners) as (cluster, host, events):
        numbers = []
        telling = asyncio.create_task(keep_telling(events, numbers))
        await pause(2)
        if routine == "moves":
            for to in "cabcb":
                await host.agents.move("events", to)
                await pause(1.3)
        elif routine == "drain":
            await cluster.hosts["b"].agents.drain()
        else:
            for host_id in "bcb" if routine == "restarts" else "b":
                await restart(cluster, host_id)
        await pause(2)
        telling.cancel()
        await pause(kept_tells.FORWARDED_S + 10)
        assert started == numbers
        assert not all_letters(cluster) and not kept_of(host).sent


@pytest.mark.parametrize(
    ("routine", "bug"),
    [
        ("restart of the only host", (Inbox, "has_tell_senders")),
        ("moves", (TellAcknowledger, "on_ended")),
    ],
)
def test_injected_bug_routine_operation_is_taken_for_a_fault(routine, bug, monkeypatch):
    monkeypatch.setattr(*bug, lambda *_: False)
    with pytest.raises(AssertionError):
        run_test(test_routine_operation_makes_no_dead_letter_and_no_repeat, size=3, routine=routine)


async def test_a_move_keeps_the_tells_of_a_host_that_has_stopped():
    async with events_on(5) as (cluster, _, events):
        events.tell.note("running", 20)
        events.tell.note("waiting")
        await pause(1)
        await cluster.stop_host("a")
        await cluster.hosts["b"].agents.move("events", "c", timeout=60)
        await pause(1)
        assert started == ["running", "waiting"]


async def test_an_inquiry_does_not_overtake_a_mailbox_that_is_forwarded_slowly(monkeypatch):
    forward = Inbox._on_forward

    def delay(inbox, *fields):
        inbox._context.loop.call_later(15, forward, inbox, *fields)

    monkeypatch.setattr(Inbox, "_on_forward", delay)
    async with events_on(3) as (cluster, host, events):
        events.tell.note("first", 1)
        events.tell.note("forwarded")
        await pause(0.1)
        await host.agents.move("events", "c")
        await pause(20)
        assert started == ["first", "forwarded"] and not all_letters(cluster)


def test_injected_bug_an_inquiry_overtakes_a_forwarded_tell(monkeypatch):
    monkeypatch.setattr(kept_tells, "FORWARDED_S", 0)
    test = test_an_inquiry_does_not_overtake_a_mailbox_that_is_forwarded_slowly
    with pytest.raises(AssertionError):
        run_test(test, monkeypatch=monkeypatch)


# --- what is not kept -----------------------------------------------------------------------------


async def test_a_tell_that_names_at_most_once_is_not_kept():
    async with events_on(3) as (_, host, events):
        events.options(delivery="at_most_once").tell.note("progress", 1)
        assert not kept_of(host).sent


async def test_the_previous_release_gets_no_envelope_that_it_does_not_know(monkeypatch):
    kinds = set()
    check = wire.check
    monkeypatch.setattr(wire, "check", lambda parts: kinds.add(parts[0]) or check(parts))
    async with events_on(3, command_version_max=CALL_RULES_VERSION - 1) as (_, host, events):
        for number in range(3):
            events.tell.note(number, 4)
        await host.agents.move("events", "c", timeout=10)
        await pause(15)
        assert started == [0, 1, 2]
        assert min(kinds) >= wire.ASK and max(kinds) <= wire.READ
