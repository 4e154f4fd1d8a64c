"""A call with time to wait waits for a host that is starting, but not for one that is cut off."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

import quorate
from quorate import Host, NoQuorum, Partitioned, bounded
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.node.stores.stores import Stores
from tests.consistency.store.conftest import cut, until

KEYS = [f"k{number}" for number in range(8)]
"""Enough keys that the restarted host owns some of them, and does not own others."""


class Pausing(quorate.Agent):
    async def where(self) -> str:
        return self.host_id


class Splitting(Pausing):
    partition = "split_brain"


def calls_of(host: Host) -> dict[str, Callable[[], Awaitable[Any]]]:
    store = host.store("s", consistency="eventual")

    def each(call: Callable[[str], Awaitable[Any]]) -> Callable[[], Awaitable[Any]]:
        return lambda: asyncio.gather(*map(call, KEYS))

    async def degraded_write() -> None:
        receipt = await store.put("d", 1, consistency="strong", on_partition="degraded")
        assert receipt.achieved == "strong"

    async def degraded_read() -> None:
        entry = await store.get_entry("strong", level="linearizable", on_partition="degraded")
        assert not entry.degraded

    async def read(key: str, **options: Any) -> None:
        assert await store.get(key, **options) == 1

    async def splitting() -> None:
        assert await host.agents.get(Splitting, "splitting").where() == "a"

    async def lock() -> None:
        async with host.lock("l"):
            pass

    async def keys() -> None:
        assert await store.keys("k") == KEYS

    return {
        "agent": lambda: host.agents.get(Pausing, "pausing").where(),
        "new agent": lambda: host.agents.get(Pausing, "new").where(),
        "agent that could stand in": splitting,
        "strong write": lambda: store.put("w", 1, consistency="strong"),
        "strong update": lambda: store.update("u", abs, default=1, consistency="strong"),
        "cas": lambda: store.cas("c", 1, version=0),
        "promote": lambda: store.promote("strong"),
        "degraded write": degraded_write,
        "pausing write": lambda: store.put("p", 1, on_partition="pause"),
        "pausing update": lambda: store.update("q", abs, default=1, on_partition="pause"),
        "eventual update": each(lambda key: store.update(f"e{key}", abs, default=1)),
        "linearizable read": lambda: read("strong", level="linearizable"),
        "latest read": each(lambda key: read(key, level="latest")),
        "degraded read": degraded_read,
        "bounded read": each(lambda key: read(key, level=bounded(ms=100))),
        "local read": each(read),
        "session read": each(lambda key: read(key, session=host.session())),
        "keys": keys,
        "publish": lambda: host.topic("t").publish("subject", 1, consistency="strong"),
        "job": lambda: host.queue("q").put(1),
        "kv": lambda: host.kv.put("k", 1),
        "lock": lock,
    }


async def prepare(cluster: VirtualCluster) -> None:
    first = cluster.hosts["a"]
    for cls in (Pausing, Splitting):
        first.agents.register(cls)
        await first.agents.start(cls, cls.__name__.lower())
    for key in KEYS:
        await first.store("s", consistency="eventual").put(key, 1, wait_for=3)
    await first.store("s", consistency="eventual").put("strong", 1, consistency="strong")
    await first.topic("t").publish("subject", 0, consistency="strong")
    await asyncio.sleep(2)  # tidy-ok: virtual time


async def failures_after_a_restart(count: int) -> dict[str, BaseException]:
    async with VirtualCluster.local(count) as cluster:
        await prepare(cluster)
        host = await cluster.restart("c")
        host.agents.register(Splitting)
        assert host.runtime.stores.cut_off()
        calls = calls_of(host)
        results = await asyncio.gather(*(call() for call in calls.values()), return_exceptions=True)
    outcomes = zip(calls, results, strict=True)
    return {name: result for name, result in outcomes if isinstance(result, BaseException)}


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [3, 5])
async def test_no_call_fails_on_a_host_that_has_just_started(count: int) -> None:
    assert await failures_after_a_restart(count) == {}


async def test_calls_fail_if_the_host_does_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Stores, "on_starting", lambda _: None)
    failed = await failures_after_a_restart(5)
    assert failed.keys() >= {"agent", "strong write", "degraded write", "local read"}


async def timed(call: Awaitable[Any]) -> tuple[Any, float]:
    now = asyncio.get_running_loop().time
    began = now()
    [outcome] = await asyncio.gather(call, return_exceptions=True)
    return outcome, now() - began


async def assert_refuses_at_once(host: Host) -> None:
    calls = calls_of(host)
    for name, error in (("strong write", NoQuorum), ("pausing write", Partitioned)):
        outcome, took_s = await timed(calls[name]())
        assert type(outcome) is error
        assert took_s < 0.1


async def test_a_host_that_starts_in_a_minority_applies_its_policies_in_time() -> None:
    async with VirtualCluster.local(3) as cluster:
        await prepare(cluster)
        for name in "ab":
            await cluster.kill(name)
        host = await cluster.restart("c")
        host.agents.register(Splitting)
        store = host.store("s", consistency="eventual")
        options: dict[str, Any] = {"consistency": "strong", "timeout": 1}
        calls = [
            store.put("eventual", 1),
            store.put("strong", 1, **options),
            store.put("degraded", 1, on_partition="degraded", **options),
            store.put("paused", 1, on_partition="pause", timeout=30),
            host.agents.get(Pausing, "pausing").options(timeout=30).where(),
            host.agents.get(Splitting, "splitting").options(timeout=1).where(),
        ]
        eventual, strong, degraded, *paused, stand_in = await asyncio.gather(*map(timed, calls))
        assert eventual[0].achieved == "eventual"
        assert eventual[1] < host.settings.leader_wait_s / 2
        assert type(strong[0]) is NoQuorum
        assert degraded[0].achieved == "eventual"
        assert stand_in[0] == "c"
        for error, took_s in paused:
            assert type(error) is Partitioned
            assert took_s < host.settings.leader_wait_s + 0.2
        await assert_refuses_at_once(host)


async def test_a_host_that_is_cut_off_just_after_its_start_refuses_at_once() -> None:
    async with VirtualCluster.local(3, leader_wait_s=60) as cluster:
        await prepare(cluster)
        host = await cluster.restart("c")
        await host.ready()
        cut(host, [cluster.hosts["a"], cluster.hosts["b"]])
        await until(host, host.runtime.stores.cut_off)
        await assert_refuses_at_once(host)


@pytest.mark.quorate(hosts=3, virtual=True)
async def test_a_call_waits_for_the_election_that_a_late_peer_makes_possible(quorate_cluster):
    await (
        quorate_cluster.hosts["a"]
        .store("s", consistency="eventual")
        .put("key", 0, consistency="strong")
    )
    for name in "abc":
        await quorate_cluster.stop(name)
    await quorate_cluster.start("a")
    store = quorate_cluster.hosts["a"].store("s", consistency="eventual")
    write = asyncio.ensure_future(store.put("key", 1, consistency="strong", timeout=20))
    await asyncio.sleep(1.5)  # tidy-ok: virtual time
    await quorate_cluster.start("b")
    await write
