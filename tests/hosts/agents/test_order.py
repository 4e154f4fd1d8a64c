"""Messages of every kind from one sender reach one agent as through a single queue."""

import asyncio
import itertools
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.activation.handled_tells import HandledTells
from quorate.hosts.agents.activation.outbox import Outbox
from quorate.hosts.agents.messaging.calls import Calls
from quorate.hosts.agents.messaging.guaranteed_tells import GuaranteedSender
from quorate.hosts.agents.messaging.routing import MessageRouter
from quorate.hosts.agents.messaging.tell_queues import TellQueues
from quorate.hosts.agents.migration.target import MigrationTarget
from quorate.hosts.agents.reminders.durable_messages import DurableMessages

pytestmark = pytest.mark.slow

sleep = asyncio.sleep  # tidy-ok: in virtual time
handled, failures = [], {}
KINDS = ("ask", "at_most_once", "at_least_once", "exactly_once")


class Log(quorate.Agent):
    async def add(self, item, work_s=0):
        await sleep(work_s)
        if failures.get(item):
            failures[item] -= 1
            raise ValueError(item)
        await self.state.put("last", item)
        handled.append(item)

    async def items(self):
        return list(handled)

    @quorate.shared
    async def peek(self):
        return list(handled)

    async def watch(self, name):
        await self.monitor(name)

    async def on_down(self, name, reason):
        handled.append("down")


class SmallLog(Log):
    mailbox_messages_max = 5


def send(log, kind, item, work_s=0):
    if kind == "ask":
        log.ask.add(item, work_s)
    else:
        log.options(delivery=kind).tell.add(item, work_s)


class Sender(quorate.Agent):
    async def send(self, messages, *, stops=False):
        for kind, item in messages:
            send(self.agents.get("log"), kind, item, 0.01)
        if stops:
            await self.stop()

    async def read(self):
        return await self.agents.get("log").items()


class BusySender(Sender):
    share_commits = True

    async def on_activate(self):
        self.items = asyncio.Queue()
        self.task = asyncio.create_task(self._forward())

    async def _forward(self):
        send(self.agents.get("log"), *await self.items.get())

    async def write(self):
        await self.state.put("key", 1)

    async def send_with_task(self, first, second):
        send(self.agents.get("log"), first, 0)
        self.items.put_nowait((second, 1))


@asynccontextmanager
async def started(size, log_class=Log, sender_class=Sender, **settings):
    """Yield the cluster, a log on its last host, and a sender on its first one."""
    handled.clear()
    failures.clear()
    async with VirtualCluster.local(size, **settings) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(log_class)
            host.agents.register(sender_class)
            await host.agents.ready(30)
        agents, last = cluster.hosts["a"].agents, list(cluster.hosts)[-1]
        log = await agents.start(log_class, "log", hints={"host": last})
        sender = await agents.start(sender_class, "sender", hints={"host": "a"})
        await sleep(1)
        yield cluster, log, sender


def delay_messages(monkeypatch, cluster, delay_s):
    """Delay the messages that the first host sends to agents, but not those of Raft."""
    links = cluster.hosts["a"].runtime.agents.parts.envelopes
    add, loop, count = links.add, asyncio.get_running_loop(), itertools.count()
    monkeypatch.setattr(
        links, "add", lambda *args: loop.call_later(delay_s + next(count) * 1e-6, add, *args)
    )


@pytest.mark.parametrize("size", [1, 3])
async def test_a_program_sends_in_order(size):
    async with started(size) as (_, log, _):
        kinds = [kind for triple in itertools.product(KINDS, repeat=3) for kind in triple]
        for item, kind in enumerate(kinds):
            send(log, kind, item)
        assert await log.items() == list(range(len(kinds)))


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [1, 3, 5])
async def test_the_turns_of_an_agent_send_in_order(size):
    async with started(size) as (_, _, sender):
        items = itertools.count()
        for first, second in itertools.product(KINDS, repeat=2):
            for kind in (first, second):
                await sender.send([(kind, next(items)) for _ in range(2)])
        assert await sender.read() == list(range(next(items)))


@pytest.mark.parametrize("first", KINDS[:3])
async def test_a_stored_tell_stays_behind_messages_on_a_slow_link(monkeypatch, first):
    async with started(3) as (cluster, _, sender):
        delay_messages(monkeypatch, cluster, 0.3)
        await sender.send([(first, 0), (first, 1), ("exactly_once", 2)])
        await sleep(2)
        assert handled == [0, 1, 2]


async def test_a_tell_that_is_forwarded_after_its_predecessor_keeps_its_place(monkeypatch):
    async with started(3) as (cluster, log, _):
        delay_messages(monkeypatch, cluster, 0.5)
        send(log, "at_least_once", 0)
        await sleep(0.45)
        send(log, "at_least_once", 1)
        send(log, "ask", 2)
        await sleep(0.1)
        await cluster.hosts["c"].agents.move("log", "b")
        await sleep(5)
        assert handled == [0, 1, 2]


async def test_an_ask_stays_behind_a_stored_tell_that_its_host_has_not_applied():
    async with started(5) as (cluster, _, sender):
        if (await cluster.leader()).id == "e":
            await cluster.hosts["e"].transfer_leadership("b")
        disk = cluster.world.machines["e"].disk.model
        disk.latency_min_s = disk.latency_max_s = 0.1
        for item in range(3):
            await sender.send([("exactly_once", item)])
            assert await sender.read() == list(range(item + 1))


@pytest.mark.parametrize("kind", KINDS[1:])
async def test_a_task_stays_behind_the_held_messages_of_its_agent(kind):
    async with started(1, sender_class=BusySender) as (_, _, sender):
        await sender.write()
        await asyncio.gather(sender.write(), sender.send_with_task("at_most_once", kind))
        await sleep(1)
        assert handled == [0, 1]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("kind", KINDS[1:])
async def test_on_down_follows_the_last_messages_of_an_agent(monkeypatch, size, kind):
    async with started(size) as (cluster, log, sender):
        await log.watch("sender")
        delay_messages(monkeypatch, cluster, 0.3)
        await sender.send([(kind, item) for item in range(5)], stops=True)
        await sleep(3)
        assert handled == [*range(5), "down"]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("kind", KINDS[2:])
async def test_a_failed_tell_is_passed_by_an_ask_but_not_by_later_tells(size, kind):
    async with started(size) as (_, log, _):
        failures[1] = 2
        for item in range(4):
            send(log, kind, item)
        assert await log.items() == [0]
        await sleep(10)
        assert handled == [0, 1, 2, 3]


async def test_a_stored_tell_that_is_retried_delays_no_ask():
    async with started(3) as (_, _, sender):
        failures[1] = 2
        await sender.send([("exactly_once", item) for item in range(3)])
        assert await sender.read() == [0]
        await sleep(10)
        assert handled == [0, 1, 2]


async def test_an_ask_does_not_wait_for_the_method_of_a_tell():
    async with started(3) as (_, log, _):
        for item in range(3):
            send(log, "at_least_once", item, 1)
        await sleep(0.1)
        log.tell.add("plain")  # sends the other two ahead
        assert await log.options(priority="high").peek() == [0]


@pytest.mark.parametrize("size", [1, 3])
async def test_tells_that_are_sent_ahead_do_not_fill_a_bounded_mailbox(size):
    async with started(size, SmallLog) as (_, log, _):
        for item in range(50):
            send(log, "at_least_once", item, 0.01)
        assert await asyncio.gather(log.items(), log.items()) == [list(range(50))] * 2


@pytest.mark.parametrize("priority", [None, "normal", "high"])
async def test_a_backlog_of_tells_does_not_hold_up_other_senders(priority):
    async with started(3) as (cluster, log, _):
        for item in range(50):
            send(log, "at_least_once", item, 0.5)
        own = priority and log.options(priority=priority, timeout=60).ask.items()
        await sleep(0.1)
        assert len(await cluster.hosts["b"].agents.get("log").items()) <= 2
        if own:
            assert len(await own) in ((50,) if priority == "normal" else (0, 1))
        await sleep(26)
        assert handled == list(range(50))


@pytest.mark.parametrize("kind", KINDS[2:])
async def test_the_order_survives_a_move_of_the_receiver(kind):
    async with started(3) as (cluster, _, sender):
        await sender.send([(kind, item) for item in range(30)])
        answer = sender.ask.read()
        await sleep(0.05)
        await cluster.hosts["b"].agents.move("log", "b")
        assert 0 < len(handled) < 30
        assert await answer == list(range(30))


@pytest.mark.parametrize("kind", ["ask", "at_most_once", "at_least_once"])
async def test_a_stored_tell_stays_behind_a_mailbox_that_is_forwarded(kind):
    async with started(3) as (cluster, log, sender):
        log.tell.add("busy", 0.2)
        await sender.send([(kind, 0), ("exactly_once", 1)])
        await cluster.hosts["b"].agents.move("log", "b")
        await sleep(3)
        assert handled == ["busy", 0, 1]


async def test_on_down_stays_behind_a_mailbox_that_is_forwarded():
    async with started(3) as (cluster, log, sender):
        await log.watch("sender")
        log.tell.add("busy", 0.2)
        await sender.send([("at_most_once", 0)], stops=True)
        await sleep(0.05)
        await cluster.hosts["b"].agents.move("log", "b")
        await sleep(3)
        assert handled == ["busy", 0, "down"]


class Starter(Sender):
    async def send_to_new(self, name):
        log = self.agents.get(Log, name)
        log.tell.add(0)
        log.options(delivery="exactly_once").tell.add(1)


async def test_a_stored_tell_stays_behind_a_message_that_starts_its_receiver():
    async with started(3, sender_class=Starter) as (_, _, sender):
        for number in range(6):
            handled.clear()
            await sender.send_to_new(f"new-{number}")
            await sleep(2)
            assert handled == [0, 1]


async def test_a_new_instance_does_not_pull_a_stored_tell_past_older_messages(monkeypatch):
    async with started(3) as (cluster, log, sender):
        agents = cluster.hosts["b"].agents
        await agents.move("log", "a")
        log.tell.add("busy", 0.5)
        await sender.send([("at_most_once", 0), ("exactly_once", 1)])
        await agents.move("sender", "b")
        delay_messages(monkeypatch, cluster, 0.3)
        await agents.move("log", "b")
        await agents.get("sender").send([("exactly_once", 2)])
        await agents.get("sender").send([("at_most_once", 3)])
        await sleep(3)
        assert handled == ["busy", 0, 1, 2, 3]


class SlowSender(Sender):
    async def send_late(self):
        await sleep(0.5)
        for item in range(3):
            send(self.agents.get("log"), "at_least_once", item, 0.1)

    async def fan_out(self, names):
        for name in names:
            for kind in ("at_most_once", "exactly_once"):
                send(self.agents.get(name), kind, f"{name} {kind}")

    async def send_with_task(self):
        async def send_later():
            await sleep(0.1)
            send(self.agents.get("other"), "exactly_once", "late")

        self.task = asyncio.create_task(send_later())
        await self.fan_out(["log"])


@pytest.mark.parametrize("kind", KINDS[1:])
async def test_the_order_survives_a_move_of_the_sender(monkeypatch, kind):
    async with started(3) as (cluster, _, sender):
        delay_messages(monkeypatch, cluster, 0.2)
        await sender.send([(kind, item) for item in range(20)])
        agents = cluster.hosts["b"].agents
        await agents.move("sender", "b")
        await agents.get("sender").send([(kind, item) for item in range(20, 26)])
        assert await agents.get("sender").read() == list(range(26))


async def test_no_tell_is_lost_when_its_sender_moves_twice_and_then_its_receiver():
    async with started(3) as (cluster, log, sender):
        agents = cluster.hosts["b"].agents
        log.tell.add("busy", 2)
        await sender.send([("at_most_once", 0)])
        await agents.move("sender", "b")
        await agents.move("sender", "c")
        await agents.move("log", "b")
        await sleep(3)
        assert handled == ["busy", 0]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("kind", KINDS[:3])
@pytest.mark.parametrize("log_host", ["a", "b"])
async def test_a_forwarded_mailbox_keeps_the_messages_of_a_moved_sender(size, kind, log_host):
    async with started(size) as (cluster, log, sender):
        agents = cluster.hosts["b"].agents
        await agents.move("log", log_host)
        log.tell.add("busy", 0.5)
        await sender.send([(kind, 0), (kind, 1), ("exactly_once", 2)])
        await agents.move("sender", "b")
        await agents.move("log", "c")
        await sleep(3)
        assert handled == ["busy", 0, 1, 2]


async def test_a_host_that_stops_delivers_the_tells_of_its_last_turns():
    async with started(1, sender_class=SlowSender) as (cluster, _, sender):
        sender.tell.send_late()
        await sleep(0.1)
        await cluster.hosts["a"].stop()
        assert handled == [0, 1, 2]


async def test_a_turn_waits_for_all_its_receivers_at_once(monkeypatch):
    async with started(3, sender_class=SlowSender) as (cluster, _, sender):
        names = [f"log {number}" for number in range(30)]
        for name in names:
            await cluster.hosts["a"].agents.start(Log, name, hints={"host": "c"})
        delay_messages(monkeypatch, cluster, 0.3)
        await sender.options(timeout=1).fan_out(names)
        await sleep(2)
        assert len(handled) == 60


async def test_a_task_can_send_while_its_turn_waits_for_a_link(monkeypatch):
    async with started(3, sender_class=SlowSender) as (cluster, _, sender):
        await cluster.hosts["a"].agents.start(Log, "other")
        delay_messages(monkeypatch, cluster, 0.3)
        await sender.send_with_task()
        await sleep(2)
        assert sorted(handled) == ["late", "log at_most_once", "log exactly_once"]


async def nothing(*_, **__):
    return None


BUGS = {
    "not sent ahead": (
        (TellQueues, "send_ahead", lambda *_: None),
        lambda _: test_a_program_sends_in_order(1),
    ),
    "runs after a failed tell": (
        (HandledTells, "check", lambda *_: None),
        lambda _: test_a_failed_tell_is_passed_by_an_ask_but_not_by_later_tells(1, "at_least_once"),
    ),
    "stored tells are passed": (
        (DurableMessages, "take_earlier", lambda *_: None),
        lambda _: test_the_turns_of_an_agent_send_in_order(1),
    ),
    "a lagging host does not wait": (
        (DurableMessages, "_catch_up", nothing),
        lambda _: test_an_ask_stays_behind_a_stored_tell_that_its_host_has_not_applied(),
    ),
    "a stored tell passes the link": (
        (MessageRouter, "confirm_arrival", nothing),
        lambda patch: test_a_stored_tell_stays_behind_messages_on_a_slow_link(patch, "ask"),
    ),
    "a stored tell passes a forwarded mailbox": (
        (MigrationTarget, "late_messages", lambda *_: None),
        lambda _: test_a_stored_tell_stays_behind_a_mailbox_that_is_forwarded("ask"),
    ),
    "moves at once": (
        (Calls, "before_move", nothing),
        lambda patch: test_the_order_survives_a_move_of_the_sender(patch, "at_least_once"),
    ),
    "stops at once": (
        (GuaranteedSender, "wait_for_arrival", nothing),
        lambda patch: test_on_down_follows_the_last_messages_of_an_agent(patch, 3, "at_most_once"),
    ),
    "a task passes the outbox": (
        (Outbox, "is_open", lambda self, turn, _: turn.commit_ahead is None),
        lambda _: test_a_task_stays_behind_the_held_messages_of_its_agent("at_most_once"),
    ),
}


@pytest.mark.parametrize("bug", BUGS)
async def test_an_injected_reordering_is_found(monkeypatch, bug):
    change, test = BUGS[bug]
    monkeypatch.setattr(*change)
    with pytest.raises(AssertionError):
        await test(monkeypatch)
