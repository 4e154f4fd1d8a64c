"""Agents that get messages and publish them, and the cluster's own topic."""

from unittest.mock import patch

import pytest

import quorate
from quorate.hosts.topics import routing, rows
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import Order, cut_off, heal, publish, read, scenario, values

HANDLES = {}


class Noting(quorate.Agent):
    consistency = "strong"

    async def note(self, what):
        await self.state.put("notes", [*await self.notes(), what])

    async def notes(self):
        return await self.state.get("notes", default=[])


class Screen(Noting):
    kind = "screen"
    idle_after_s = 0.5

    @quorate.on("t", "n")
    @quorate.on("t", "n*")
    async def show(self, message):
        await self.note(message.value)
        if message.value == "bad":
            raise ValueError("always")
        if message.value == "slow":
            await pause(4)


class Cart(Noting):
    @quorate.on("orders", "paid.*", agent="cart:{key}")
    async def paid(self, message: quorate.Message[Order]):
        await self.note(message.value.cents)
        if not message.value.cents:
            await self.stop()

    @quorate.on("orders", "ship.*", agent="cart:{key}")
    @quorate.durable
    async def ship(self, message: quorate.Message[Order]):
        await quorate.step("tell", self.sell, message.value.cents)

    async def sell(self, what, fails=False):
        await self.agents.topic("sold").publish("first", what)
        await HANDLES["sold"].publish("second", what)
        await pause(0.2)
        assert not fails


@scenario(Screen)
async def test_every_living_agent_gets_each_message_once_in_order(cluster, a, b, c):
    await publish(b.topic("t", messages_max=1), ["before"])
    screens = [await b.agents.start(Screen, f"s{n}") for n in range(6)]
    await pause(1.5)  # they leave memory
    await publish(b.topic("t"), range(25))
    await cluster.kill(a)
    await b.topic("t").publish("n", 25, consistency="eventual")
    await b.topic("t").publish("other", 26)
    await pause(8)
    assert [await one.notes() for one in screens] == [list(range(26))] * 6


@scenario(Cart)
async def test_the_named_agent_is_started_also_when_it_has_just_stopped(cluster, a, b, c):
    await b.topic("orders").publish("paid." + "x" * 250 + " ", Order(1))
    await publish(b.topic("orders"), [Order(1), Order(2)], "paid.ann")
    await publish(b.topic("orders"), [Order(0), Order(3)], "paid.bob")
    await pause(4)
    assert [await c.agents.get(f"cart:{who}").notes() for who in ("ann", "bob")] == [[1, 2], [3]]
    assert a.statistics()["failed"]["messages_total"] and not rows.under(
        a.runtime.group.machine, rows.WANTED
    )


@scenario(Screen)
async def test_a_handler_that_always_fails_does_not_stop_what_is_behind_it(cluster, a, b, c):
    screen = await b.agents.start(Screen, "s")
    await publish(c.topic("t"), [1, "bad", 2])
    await pause(1)
    assert await screen.notes() == [1, 2]
    (letter,) = c.agents.dead_letters()
    assert letter.method == "show" and "always" in letter.why


@scenario(Screen)
async def test_the_backlog_of_a_slow_agent_is_limited(cluster, a, b, c):
    screen = await b.agents.start(Screen, "s")
    with patch.multiple(routing, BEHIND_MESSAGES_MAX=2, CHECK_EVERY=1):
        for some in (["slow", 1, 2, 3], [4], [5]):
            await publish(c.topic("t", messages_max=1), some)
            await pause(2.5)
    assert await screen.notes() == ["slow", 1, 2, 3, 5]
    assert ["behind its topic" in one.why for one in c.agents.dead_letters()] == [True]


@scenario()
async def test_handlers_are_those_of_the_newest_class(cluster, a, b, c):
    screen = await b.agents.start(Screen, "s")
    await publish(c.topic("t"), [1])
    await pause(0.5)
    assert await screen.notes() == [1]
    c.agents.register(type("Later", (Noting,), {"kind": "screen", "version": 2}))
    assert (await c.topic("t").info())["handlers"] == []


@scenario(Cart)
async def test_the_messages_of_a_turn_are_published_with_its_commit(cluster, a, b, c):
    HANDLES["sold"] = c.topic("sold")
    watch = a.topic("sold").watch()
    cart = await a.agents.start(Cart, "cart:1", hints={"host": b.id})
    with pytest.raises(quorate.AgentError):
        await cart.sell(1, fails=True)
    await cart.sell(2)
    assert [(one.subject, one.value) for one in await read(watch)] == [("first", 2), ("second", 2)]
    await a.topic("orders").publish("ship.1", Order(3))
    assert await values(watch, 1) == [3, 3]
    HANDLES.clear()


@scenario(Noting)
async def test_cluster_events_are_published_once_they_have_a_subscriber(cluster, a, b, c):
    await b.agents.start(Noting, "unheard", hints={"host": b.id})
    b.runtime.topics.emit("goals.missed", {})
    await pause(0.5)
    assert not a.runtime.group.machine.kv_range(ns=rows.NAMESPACE)
    agents, hosts, cuts, leaders = (b.topic("quorate").watch(f"{one}*") for one in "ahpl")
    await b.agents.start(Noting, "one", hints={"host": b.id})
    await b.agents.move("one", c.id)
    cut_off(cluster, a)
    await pause(3)
    await b.agents.stop("one", "enough")
    heal(cluster)
    await pause(3)
    await b.members.remove(a.id)
    events = [(m.subject, m.value.get("host") or m.value["reason"]) for m in await read(agents)]
    assert events == [
        ("agents.started", b.id),
        ("agents.moved", c.id),
        ("agents.stopped", "enough"),
    ]
    assert [one.subject for one in await read(hosts)] == ["hosts.down", "hosts.up", "hosts.left"]
    of_a = [one.subject for one in await read(cuts) if one.host == a.id]
    assert (of_a[0], of_a[-1]) == ("partition.began", "partition.healed")
    assert (await values(leaders))[-1] == {"host": b.leader}
