"""A cluster restored from a backup has the same readable contents as the original."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate import Agent, Cluster, Host
from tests.scenarios import FAST, run_real

SETTINGS: dict[str, Any] = {**FAST, "agent_lease_s": 2.0}
KEYS = 40


class Basket(Agent):
    """Keeps the same in both planes."""

    async def add(self, what: str) -> list[str]:
        both = [await self.state.get(plane, default=[]) for plane in ("strong", "local")]
        assert both[0] == both[1], both
        await self.state.put("strong", [*both[0], what], consistency="strong")
        await self.state.put("local", [*both[0], what])
        return [*both[0], what]


async def fill(a: Host, b: Host, c: Host) -> None:
    """Something of every kind."""
    for number in range(KEYS):
        await a.kv.put(f"users/{number % 30}", {"age": number})
    await a.kv.delete("users/3")
    lease = await b.leases.grant(600)
    await b.kv.put("on/lease", 1, lease=lease.id)
    await b.registry.register("printer", "b", {"floor": 2})
    for name, replicas, resolver in (("carts", 3, "lww"), ("pairs", 2, "siblings")):
        stores = [
            host.store(name, replicas=replicas, resolver=resolver, consistency="eventual")
            for host in (a, b, c)
        ]
        for number in range(KEYS):
            await stores[number % 3].put(f"k{number}", {"qty": number})
        await stores[0].delete("k5")
        await stores[0].put("both", "strong", consistency="strong")
        await asyncio.gather(*(store.put("torn", n) for n, store in enumerate(stores)))
        await stores[1].pn_counter("likes").increment(5)
        await stores[2].or_set("tags").add("red")
    log = b.store("carts", consistency="eventual").events("order:7")
    for number in range(25):
        await log.append({"line": number}, by="ann")
    basket = await c.agents.start(Basket, "basket:1")
    for what in ("apple", "tea"):
        await basket.add(what)


async def all_of(host: Host) -> dict[str, Any]:
    """What a program can read, with versions."""
    found: dict[str, Any] = {
        "kv": await host.kv.range(""),
        "names": await host.registry.list("printer"),
        "events": await host.store("carts", consistency="eventual").events("order:7").read(),
        "likes": await host.store("pairs", consistency="eventual").pn_counter("likes").value(),
        "tags": await host.store("pairs", consistency="eventual").or_set("tags").value(),
    }
    for name in ("carts", "pairs"):
        store = host.store(name, consistency="eventual")
        keys = await store.keys()
        found[name] = [(await store.get_entry(key))._replace(host="") for key in keys]
        found[f"{name} deleted"] = await store.get("k5")
        found[f"{name} strongly"] = await store.get("both", level="linearizable")
    return found


async def conflicts_at(*hosts: Host) -> set[tuple[Any, ...]]:
    """What the feeds of these hosts tell."""
    return {
        (name, met.key, met.at_ms, met.winner, tuple(met.losers), met.reason)
        for host in hosts
        for name in ("carts", "pairs")
        async for met in host.store(name, consistency="eventual").conflicts(follow=False)
    }


@pytest.mark.runner(run=run_real)
async def test_a_cluster_made_of_a_backup_is_the_first_one_whole(tmp_path: Path) -> None:
    file = tmp_path / "all.backup"
    async with Cluster.local(3, agents=[], **SETTINGS) as old:
        hosts = list(old.hosts.values())
        for host in hosts:
            host.agents.register(Basket)
        await fill(hosts[0], hosts[1], hosts[2])
        info = await hosts[1].backup(file)
        wanted = await all_of(hosts[1])
        its_own, known = await conflicts_at(hosts[1]), await conflicts_at(*hosts)
    assert info.missing == () and its_own
    new = Cluster.local(4, folder=tmp_path / "new", **SETTINGS)
    folders = [new.folder / name for name in new.peers]
    restored = await asyncio.to_thread(quorate.restore, file, folders, peers=new.peers)
    assert restored == info
    async with new:
        for host in new.hosts.values():
            host.agents.register(Basket)
        for host in new.hosts.values():
            found = await all_of(host)
            for name, was in wanted.items():
                assert found[name] == was, (host.id, name)
        assert its_own <= await conflicts_at(*new.hosts.values()) <= known
        basket = new.hosts["d"].agents.get("basket:1")
        assert await basket.add("milk") == ["apple", "tea", "milk"]
