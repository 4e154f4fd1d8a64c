"""The exclusive runs of an agent behave like calls under one `asyncio.Lock`."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.runs.local_runs import LocalRuns
from tests.hosts.runs.children_support import EVENTS, note, run_scenario
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


class Account(quorate.Agent):
    consistency = "strong"

    async def balance(self):
        return await self.state.get("balance", default=100)

    async def add(self, amount):
        await self.state.put("balance", await self.balance() + amount)

    @quorate.durable(exclusive=True)
    async def withdraw(self, amount, seconds=0.2):
        if await quorate.step("read", self.balance) < amount:
            return False
        await quorate.sleep(seconds)
        await quorate.step("debit", self.add, -amount)
        return True

    @quorate.durable(exclusive=True)
    async def deposit(self, amount):
        await quorate.step("credit", self.add, amount)
        return True

    @quorate.durable(exclusive=True)
    async def close(self):
        return await self.me.withdraw(100)

    @quorate.durable(exclusive=True)
    async def audit(self, waits):
        call = self.agents.get(Account, "auditor").ask_back(self.name)
        return await call if waits else (await self.agents.runs.start(call)).id

    @quorate.durable
    async def ask_back(self, name):
        return await self.agents.get(Account, name).deposit(0)

    @quorate.durable
    async def statement(self):
        return await self.me.deposit(0) and await quorate.step("read", self.balance)

    @quorate.durable(key_limit=1)
    async def export(self):
        await quorate.step("export", note, "exported")


@asynccontextmanager
async def bank(hosts):
    async with VirtualCluster.local(hosts) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Account)
            await host.agents.ready()
        yield cluster, cluster.hosts["a"]


async def direct_calls_do_not_interleave(hosts, name="ann"):
    async with bank(hosts) as (_, host):
        account = await host.agents.start(Account, name)
        calls = [account.withdraw(80), account.withdraw(80), account.deposit(60)]
        calls += [account.withdraw(80), account.withdraw(80)]
        assert await asyncio.gather(*calls) == [True, False, True, True, False]
        assert await account.statement() == 0


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
def test_direct_calls_run_one_at_a_time_in_their_order(hosts):
    run_scenario(direct_calls_do_not_interleave(hosts))


def test_an_agent_with_a_long_name_is_exclusive():
    run_scenario(direct_calls_do_not_interleave(1, "x" * 200))


def test_interleaved_runs_are_noticed(monkeypatch):
    monkeypatch.setattr(LocalRuns, "_with_declared_key", lambda self, _, journal: journal.run)
    with pytest.raises(AssertionError):
        run_scenario(direct_calls_do_not_interleave(1))


@pytest.mark.parametrize("fault", ["kill", "stop_host"])
def test_the_order_survives_unloading_and_the_loss_of_the_host(fault):
    async def scenario():
        async with bank(3) as (cluster, host):
            account = await host.agents.start(Account, "ann", hints={"host": "b"})
            runs = [await host.runs.start(account.withdraw(60, 80))]
            runs += [await host.runs.start(account.withdraw(10)) for _ in range(6)]
            await pause(50)
            assert [run.describe()["queued"] for run in runs] == [False] + [True] * 6
            assert await account.balance() == 100
            assert await host.agents.get(Account, "bob").withdraw(1)
            await runs[1].cancel()
            await getattr(cluster, fault)("b")
            results = await asyncio.gather(*runs, return_exceptions=True)
            assert isinstance(results.pop(1), quorate.Cancelled)
            assert results == [True] * 5 + [False]

    run_scenario(scenario())


def test_a_burst_of_runs_keeps_its_order():
    async def scenario():
        async with bank(3) as (_, host):
            account = await host.agents.start(Account, "ann", hints={"host": "b"})
            starts = (host.runs.start(account.withdraw(1, 0)) for _ in range(130))
            runs = await asyncio.gather(*starts)
            assert await asyncio.gather(*runs) == [True] * 100 + [False] * 30

    run_scenario(scenario())


def test_what_would_break_the_exclusion_or_deadlock_is_refused():
    async def scenario():
        async with bank(1) as (_, host):
            account = await host.agents.start(Account, "ann")
            with pytest.raises(quorate.UsageError, match="does not take key="):
                await host.runs.start(account.withdraw(1), key="tenant", key_limit=5)
            with pytest.raises(quorate.UsageError, match="does not take overlap=False"):
                await host.runs.schedule("fee", account.withdraw(1), every=60, overlap=False)
            with pytest.raises(quorate.UsageError, match=r"cannot await .* 'withdraw'"):
                await account.close()
            with pytest.raises(quorate.UsageError, match=r"cannot await .* 'deposit'"):
                await account.audit(waits=True)
            assert await host.runs.get(await account.audit(waits=False))
            assert await account.statement() == 100

    run_scenario(scenario())
    with pytest.raises(quorate.UsageError, match="remove key_limit="):
        quorate.durable(exclusive=True, key_limit=1)


def test_key_limit_without_a_key_raises():
    async def scenario():
        EVENTS.clear()
        async with bank(1) as (_, host):
            account = host.agents.get(Account, "x")
            for start in (host.runs.start, partial(host.runs.schedule, "s", every=9), lambda c: c):
                with pytest.raises(quorate.UsageError, match="exclusive=True"):
                    await start(account.export())
            await (await host.runs.start(account.export(), key="tenant"))
            assert EVENTS == ["exported"]

    run_scenario(scenario())
