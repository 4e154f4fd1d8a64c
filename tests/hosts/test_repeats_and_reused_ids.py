"""A repeat under a request ID is no reuse, and is not reported."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.telemetry import usage_warnings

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
