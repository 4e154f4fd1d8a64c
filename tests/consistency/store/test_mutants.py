"""Injected bugs: each guarantee of stores has a scenario that fails without it."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from quorate import StaleReplica, bounded
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.store.keyspace import Keyspace
from quorate.consistency.store.reads import Reads
from quorate.consistency.store.rpc import StoreRpc
from quorate.consistency.store.waits import DurableQueue
from tests.consistency.store.conftest import StoreCluster, until
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.runner(fixture="harness")


@contextmanager
def injected(owner: Any, name: str, fault: Callable[..., Any]) -> Iterator[None]:
    kept = getattr(owner, name)
    setattr(owner, name, fault)
    try:
        yield
    finally:
        setattr(owner, name, kept)


async def test_an_acknowledgement_before_the_disk(harness: StoreCluster) -> None:
    """A put that returns before its sync: the update is above what is durable."""

    a, _, _ = harness.hosts
    store = a.store(harness.name(), consistency="eventual")

    async def always_durable() -> bool:
        receipt = await store.put("k", 1)
        return receipt.version.seq <= a.runtime.stores.replica.durable

    assert all([await always_durable() for _ in range(20)])

    def at_once(self: DurableQueue, seq: int, until: float) -> Any:
        done = asyncio.get_running_loop().create_future()
        done.set_result(None)
        return done

    with injected(DurableQueue, "wait", at_once):
        assert not all([await always_durable() for _ in range(20)])


async def test_a_floor_that_is_forgotten_hides_the_later_write(harness: StoreCluster) -> None:
    """Local updates must be stamped above the strong record they follow, whatever the clocks."""

    a, b, _ = harness.hosts
    name = harness.name()
    one, other = a.store(name, consistency="eventual"), b.store(name, consistency="eventual")
    await one.put("warm", 1, wait_for=3)
    strong = a.runtime.stores.request_handler.plane.strong

    async def later_wins(key: str) -> bool:
        ahead = b.runtime.stores.replica.hlc.now() + (
            300 << 16
        )  # a's clock is ahead, within bounds
        await strong.put(name, key, b"\x01", floor=ahead, timeout_s=5)
        await other.get(key, level="linearizable")
        await other.put(key, 2)
        return await other.get(key) == 2

    assert await later_wins("right")
    with injected(Keyspace, "floor", lambda self, key: 0):
        assert not await later_wins("planted")


@pytest.mark.runner(run=run_scenario)
async def test_an_unknown_update_that_is_sent_again_counts_twice() -> None:
    """A forwarded increment whose answer is lost must not be made by the next owner as well."""

    async with VirtualCluster.local(5, **FAST) as cluster:
        hosts = list(cluster.hosts.values())
        a = hosts[0]
        store = a.store("s", consistency="eventual")
        await store.put("warm", 1)
        for host in hosts:
            await until(
                host, lambda h=host: len((h.runtime.stores.replica.ring or ((),) * 3)[1]) == 5
            )
        keys = (str(n) for n in range(1000))
        key = next(k for k in keys if "a" not in a.runtime.stores.replica.owners("s", k))
        first = a.runtime.stores.request_handler.plane.nearest(
            a.runtime.stores.replica.owners("s", key)
        )[0]
        requests = cluster.hosts[first].runtime.group.requests
        respond = requests.respond

        def lose(peer: str, id_: int, answer: object) -> None:
            if peer != "a":
                respond(peer, id_, answer)

        requests.respond = lose  # type: ignore[method-assign]
        answers = await asyncio.gather(
            store.pn_counter(key).increment(timeout=0.5), return_exceptions=True
        )
        assert getattr(answers[0], "outcome", None) == "unknown", answers
        del requests.respond
        owner = cluster.hosts[a.runtime.stores.replica.owners("s", key)[1]]
        counter = owner.store("s", consistency="eventual").pn_counter(key)
        seen = await counter.value()
        while seen == 0:
            await owner.runtime.stores.request_handler.plane.notification.wait(
                owner.runtime.group.clock.monotonic() + 0.05
            )
            seen = await counter.value()
        assert seen == 1


@pytest.mark.runner(run=run_scenario)
async def test_a_read_at_a_host_that_owns_nothing_of_the_key() -> None:
    """Injected bug: every host assumes that it owns every key, so a non-owner returns nothing."""

    async with VirtualCluster.local(5, **FAST) as cluster:
        hosts = list(cluster.hosts.values())
        a = hosts[0]
        store = a.store("s", consistency="eventual")
        await store.put("warm", 1)
        for host in hosts:
            await until(host, lambda h=host: h.runtime.stores.request_handler.plane.epoch)
        keys = (str(n) for n in range(1000))
        key = next(k for k in keys if "a" not in a.runtime.stores.replica.owners("s", k))
        await store.put(key, 1, wait_for=3)
        assert await store.get(key) == 1
        with injected(Keyspace, "is_home", lambda self, key: True):
            assert await store.get(key) is None


async def test_a_bound_that_goes_by_links_is_found(harness: StoreCluster) -> None:
    """Injected bug: a connected host counts as fresh, so the severed replica serves stale data."""

    a, b, c = harness.hosts
    name = harness.name()
    store, other = a.store(name, consistency="eventual"), b.store(name, consistency="eventual")
    await store.put("k", "old", wait_for=3)
    await other.get("k")
    b.runtime.stores.on_message = lambda peer, message: None  # type: ignore[method-assign]
    try:
        await store.put("k", "new", wait_for=2)

        async def none(*args: Any) -> Any:
            raise StaleReplica("nobody helps")

        level = bounded(versions=0)
        with injected(StoreRpc, "read", none):
            with pytest.raises(StaleReplica):
                await other.get("k", level=level, timeout=0.3)

            async def linked(self: Reads, key: str, bound: Any, until: float) -> None:
                return None

            with injected(Reads, "_fresh", linked):
                assert await other.get("k", level=level, timeout=0.3) == "old"
    finally:
        del b.runtime.stores.on_message
    assert c.state == "running"
