"""What mixing levels costs an agent, and what the spelled-out strong reads still mean."""

from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.state.recovery import StateRecovery
from tests.combined.levels.test_adoption import HIDDEN
from tests.consistency.store.sides import pass_time, rejoin
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


class Account(quorate.Agent):
    consistency = "strong"

    async def owners(self):
        progress = self.state._progress
        return progress.keyspace.homes(progress.keys.turns)

    async def put(self, key, value, level=None):
        await self.state.put(key, value, consistency=level)
        return (await self.state.get_entry(key)).version.seq

    async def get(self, key, level=None):
        return await self.state.get(key, level=level)

    async def strong_version(self, key):
        return (await self.state.get_entry(key, level="linearizable")).version.seq

    async def swap(self, key, value, version):
        try:
            await self.state.cas(key, value, version=version)
        except quorate.CompareFailed:
            return False
        return True

    async def append(self, value, level=None):
        await self.state.events("log").append(value, consistency=level)

    async def read(self, **positions):
        return [event.value for event in await self.state.events("log").read(**positions)]

    async def append_if_unchanged(self, value):
        log = self.state.events("log")
        return (await log.append(value, expected_version=await log.version())).version

    async def look(self):
        return [await self.get("balance"), list(await self.state.keys()), await self.read()]


@asynccontextmanager
async def started(size, **options):
    async with VirtualCluster.local(size, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Account)
            await host.agents.ready()
        yield cluster, await cluster.hosts["a"].agents.start(Account, "account", **options)


async def move_to_non_owner(cluster, account):
    """Return a function that counts the store requests of the agent's new host."""
    target = min(set(cluster.hosts) - set(await account.owners()))
    await cluster.hosts["a"].agents.move("account", target)
    forward = cluster.hosts[target].runtime.stores.request_handler.forward
    return lambda: sum(count for name, count in forward.statistics().items() if "store." in name)


async def test_an_agent_with_only_strong_state_reads_without_messages_on_a_non_owner():
    async with started(5) as (cluster, account):
        await account.put("balance", 5)
        await account.append("opened")
        requests = await move_to_non_owner(cluster, account)
        before = requests()
        assert await account.look() == [5, ["balance"], ["opened"]]
        assert requests() == before


async def test_a_strong_key_beside_weak_ones_costs_one_message_on_a_non_owner():
    async with started(5) as (cluster, account):
        await account.put("balance", 5)
        await account.put("seen", "noon", "eventual")
        requests = await move_to_non_owner(cluster, account)
        before = requests()
        assert [await account.get("balance") for _ in range(5)] == [5] * 5
        assert requests() == before + 1
        assert await account.get("seen") == "noon"
        await account.put("balance", 6, "eventual")
        assert await account.get("balance") == 6


@pytest.mark.parametrize("first", ["strong", "eventual"])
@pytest.mark.parametrize("second", ["strong", "eventual"])
async def test_the_version_of_a_write_matches_until_the_next_write(first, second):
    async with started(1) as (_, account):
        stale = await account.put("k", 1, first)
        current = await account.put("k", 2, second)
        assert current < 2**53, "a browser must be able to send it back"
        assert not await account.swap("k", 3, stale)
        assert await account.swap("k", 3, current)
        assert not await account.swap("k", 4, current)


async def test_a_linearizable_read_keeps_its_meaning_and_warns_once(caplog):
    async with started(1) as (_, account):
        await account.put("k", "weak", "eventual")
        await account.put("k", "strong")
        assert await account.get("k", "linearizable") == "strong"
        assert HIDDEN not in caplog.text
        await account.put("k", "weak", "eventual")
        assert [await account.get("k", "linearizable") for _ in range(2)] == ["strong"] * 2
        assert caplog.text.count(HIDDEN) == 1


async def test_numbered_pages_of_a_strong_log_include_the_other_events():
    async with started(1) as (_, account):
        for value in ("a", "1", "b", "c", "2", "d"):
            await account.append(value, "strong" if value.isdigit() else "eventual")
        assert await account.read() == ["a", "1", "b", "c", "2", "d"]
        assert await account.read(from_=1, to=1) == ["a", "1"]
        assert await account.read(from_=2, to=2) == ["b", "c", "2"]
        assert await account.read(from_=3, to=9) == await account.read(after=2) == ["d"]
        assert await account.read(level="linearizable") == ["1", "2"]
        assert await account.append_if_unchanged("3") == 3


async def test_the_version_of_a_linearizable_read_matches_while_the_value_is_equal():
    async with started(1) as (_, account):
        await account.put("k", 1)
        await account.put("k", 1, "eventual")
        assert await account.swap("k", 2, await account.strong_version("k"))
        await account.put("k", 3, "eventual")
        assert not await account.swap("k", 4, await account.strong_version("k"))


async def late_write_reaches_a_non_owner(partition, has_weak_state):
    async with started(5, partition=partition) as (cluster, account):
        await pass_time(4)
        await account.put("balance", "strong")
        if has_weak_state:
            await account.put("seen", "noon", "eventual")
        owners = await account.owners()
        former = owners[0]
        target = min(set(cluster.hosts) - set(owners))
        agents = cluster.hosts[target].agents
        await agents.move("account", former)
        inside = cluster.hosts[former].agents.get("account")
        await inside.get("balance")
        network = cluster.world.network
        network.block_all(network.of(former), 0)
        await pass_time(0.01)
        await inside.put("balance", "late", "eventual")
        await pass_time(12)
        await agents.move("account", target)
        assert await agents.get("account").get("balance") == "strong"
        await rejoin(cluster)
        assert await agents.get("account").get("balance") == "late", "the merge is not read"


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("has_weak_state", [False, True])
@pytest.mark.parametrize("partition", ["pause_minority", "split_brain"])
def test_a_strong_read_on_a_non_owner_sees_late_writes(partition, has_weak_state):
    run_scenario(late_write_reaches_a_non_owner(partition, has_weak_state))


def test_an_owner_that_does_not_report_late_writes_is_caught(monkeypatch):
    monkeypatch.setattr(StateRecovery, "_tell_reader", lambda *args: None)
    with pytest.raises(AssertionError, match="the merge is not read"):
        run_scenario(late_write_reaches_a_non_owner("pause_minority", False))
