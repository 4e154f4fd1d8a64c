"""An owner that stops gracefully leaves no forwarded update of a store without an answer."""

import asyncio
from typing import Any

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.store.rpc import StoreRpc
from tests.hosts.runs.hosts import pause
from tests.scenarios import run_scenario


async def restart_owner_under_load() -> None:
    async with VirtualCluster.local(3) as cluster:
        store = cluster.hosts["a"].store("s", replicas=1, consistency="eventual")
        await pause(2)  # until all hosts own keys
        owners = {(await store.put(f"k{n}", 0)).replicas: f"k{n}" for n in range(12)}
        key = owners["b",]

        stopping, writes = asyncio.ensure_future(cluster.stop_host("b")), []
        while not stopping.done():  # some update is always in flight
            writes.append(asyncio.ensure_future(store.put(key, 1)))
            await pause(0.001)
        await asyncio.wait(writes)
        await asyncio.gather(*writes)
        await cluster.restart("b")
        await pause(3)
        assert (await store.put(key, 2)).replicas == ("b",)


def test_forwarded_updates_succeed_while_their_owner_stops() -> None:
    run_scenario(restart_owner_under_load())


def test_injected_bug_the_owner_stops_without_notice(monkeypatch: pytest.MonkeyPatch) -> None:
    async def say_nothing(*args: Any) -> None: ...

    monkeypatch.setattr(StoreRpc, "announce_stop", say_nothing)
    with pytest.raises(quorate.OutcomeUnknown, match="the link to host 'b' broke"):
        run_scenario(restart_owner_under_load())
