"""Writes that a replay repeats, a reused ID drops or an update erases are reported. No others."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core import usage_warnings
from quorate.hosts.agents.runs.replay.history import History
from tests.hosts.agents.runs.hosts import pause

UNLOADED_S = 120
"""A wait that is long enough for a run to be unloaded, and so to be replayed."""


@pytest.fixture(autouse=True)
def no_earlier_warnings(monkeypatch):
    monkeypatch.setattr(usage_warnings, "warned", {})


def on_hosts(scenario, count=1):
    async def main():
        async with VirtualCluster.local(count) as cluster:
            return await scenario(*cluster.hosts.values())

    return run(main())


class Account(quorate.Agent):
    async def credit(self):
        await self.state.put("credits", await self.credits() + 1)

    async def credits(self):
        return await self.state.get("credits", default=0)


def account(agents, **options):
    return agents.get(Account, "account").options(**options)


async def tell(agents, **options):
    account(agents, **options).tell.credit()


PLAIN_CALLS = {
    "ask": lambda agents: account(agents).credit(),
    "retried ask": lambda agents: account(agents, retry=3).credit(),
    "tell": tell,
    "put": lambda agents: agents.queue("mail").put(1),
    "put that has expired": lambda agents: agents.queue("brief", ttl=1).put(
        1, request_id="j", expires=1
    ),
    "put_many": lambda agents: agents.queue("mail").put_many([1]),
    "publish": lambda agents: agents.topic("news").publish("paid", 1),
}
SAFE_CALLS = {
    "read": lambda agents: account(agents).credits(),
    "ask once": lambda agents: account(agents, delivery="exactly_once").credit(),
    "ask with ID": lambda agents: account(agents, request_id="a").credit(),
    "tell once": lambda agents: tell(agents, delivery="exactly_once"),
    "tell with ID": lambda agents: tell(agents, request_id="t"),
    "put once": lambda agents: agents.queue("mail").put(1, delivery="exactly_once"),
    "put with ID": lambda agents: agents.queue("mail").put(1, request_id="j"),
    "put_many with ID": lambda agents: agents.queue("mail").put_many([1], request_id="m"),
    "publish with ID": lambda agents: agents.topic("news").publish("paid", 1, request_id="p"),
}


class Order(quorate.Agent):
    @quorate.durable
    async def call_then_wait(self, name, wait_s):
        await (PLAIN_CALLS | SAFE_CALLS)[name](self.agents)
        await quorate.sleep(wait_s)

    @quorate.durable
    async def call_safely(self):
        for call in SAFE_CALLS.values():
            await call(self.agents)
        for name in PLAIN_CALLS:
            await quorate.step(name, self._call_in_step, name)
        await quorate.sleep(UNLOADED_S)
        for call in PLAIN_CALLS.values():  # nothing replays the body after this point
            await call(self.agents)

    async def _call_in_step(self, name):
        await PLAIN_CALLS[name](self.agents)


def run_order(call):
    """Run a method of `Order` on one host, with its account on another."""

    async def scenario(a, b):
        await b.agents.start(Account, "account", hints={"host": "b"})
        a.agents.register(Account)
        order = await a.agents.start(Order, "order", hints={"host": "a"})
        await (await a.runs.start(call(order)))
        await pause(1)
        jobs = [(await a.queue(name).describe())["put_total"] for name in ("mail", "brief")]
        messages = (await a.topic("news").info())["messages"]
        return await account(a.agents).credits() + sum(jobs) + messages

    return on_hosts(scenario, 2)


@pytest.mark.parametrize("name", PLAIN_CALLS)
def test_a_plain_call_is_reported_when_a_replay_repeats_it(usage_log, name):
    assert run_order(lambda order: order.call_then_wait(name, 1)) == 1
    assert not usage_log()
    assert run_order(lambda order: order.call_then_wait(name, UNLOADED_S)) == 2
    [warning] = usage_log()
    assert "the body of a run has repeated" in warning
    assert ("a step" if name == "publish" else "exactly_once") in warning


def test_a_repeat_goes_unnoticed_if_the_journal_is_not_consulted(monkeypatch, usage_log):
    monkeypatch.setattr(History, "is_catching_up", False)
    assert run_order(lambda order: order.call_then_wait("ask", UNLOADED_S)) == 2
    assert not usage_log()


@pytest.mark.parametrize("has_bug", [False, True])
def test_calls_that_a_replay_does_not_repeat_are_not_reported(monkeypatch, usage_log, has_bug):
    if has_bug:
        monkeypatch.setattr(History, "is_catching_up", True)
    run_order(lambda order: order.call_safely())
    assert bool(usage_log()) == has_bug


class Mailer(quorate.Agent):
    attempts = 0

    async def attempt(self, host):
        self.attempts += 1
        await host.queue("mail").put({"at": self.attempts}, request_id="welcome")
        if self.attempts < 3:
            raise ConnectionError

    @quorate.durable
    async def welcome(self):
        await quorate.step("put", lambda: self.attempt(quorate.host_of(self)), retry=2)


def test_a_retry_may_put_another_value_under_the_same_id(usage_log):
    async def scenario(host):
        welcome = await host.runs.start(host.agents.get(Mailer, "mailer").welcome())
        with pytest.raises(ConnectionError):
            await welcome
        await welcome.retry()
        await welcome
        await host.queue("mail").purge()

        mailer = Mailer.__new__(Mailer)
        worker = asyncio.create_task(host.queue("users").work(lambda _: mailer.attempt(host)))
        await (await host.queue("users").put("ann"))
        worker.cancel()

    on_hosts(scenario)
    assert not usage_log()


class Ledger(quorate.Agent):
    async def balance(self, query=None):
        return await self.state.get("balance", default=0)

    @quorate.durable
    async def audit(self):
        await self.agents.get(Ledger, "other").options(retry=3).balance()
        await quorate.sleep(UNLOADED_S)


def test_equal_repeats_are_not_reported(usage_log):
    async def scenario(host):
        host.agents.register(Ledger)
        ledger = host.agents.get(Ledger, "ledger")
        await (await host.runs.start(ledger.audit()))
        for query in {"a": 1, "b": 2}, {"b": 2, "a": 1}:
            await host.queue("q").put(query, request_id="job")
            await ledger.options(request_id="call").balance(query)

    on_hosts(scenario)
    assert not usage_log()
