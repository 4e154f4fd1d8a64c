"""Store scenarios that need whole hosts and a forced order of events."""

import asyncio
from contextlib import suppress

import pytest

from quorate.chaos.virtual import learners
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World
from quorate.consistency.ring.placement import ranking
from quorate.core.errors import NotCommitted, QuorateError
from tests.chaos.virtual.scenarios import cluster, followers, run_on_host

pytestmark = pytest.mark.slow


def started(seed: int) -> tuple[World, Machine]:
    """Three hosts that have found their leader."""
    world = World(seed)
    for machine in world.machines.values():
        machine.start()
    assert world.go_until(lambda: world.leader() is not None, 20.0)
    leader = world.leader()
    assert leader is not None
    return world, leader


def test_the_first_update_of_a_store_ends_by_its_timeout() -> None:
    """What the group is asked before it, what the store is, is not given a time of its own."""
    world, leader = started(1)
    leader.pause()
    caller = next(machine for machine in world.machines.values() if machine is not leader)
    took_s: list[float] = []

    async def call() -> None:
        host, began = caller.host, world.now
        assert host is not None
        try:
            await host.store("new", consistency="eventual").put(
                "k", 1, consistency="strong", timeout=0.3
            )
        except QuorateError:
            took_s.append(world.now - began)

    caller.spawn(call())
    world.go(2.0)
    world.end()
    assert took_s and took_s[0] < 0.4, took_s


def test_an_owner_that_cannot_open_its_stores_is_passed_over() -> None:
    world, leader = started(1)
    full = next(machine for machine in world.machines.values() if machine is not leader)
    full.disk.model.full = True

    async def count(host):
        store = host.store("counts", replicas=2, consistency="eventual")
        for number in range(20):
            await store.put(f"k{number}", number)
            await store.update(f"k{number}", lambda value: value + 1)
        return [await store.get(f"k{number}") for number in range(20)]

    with world.isolated():
        assert run_on_host(world, leader, count, 30.0) == list(range(1, 21))
    assert not full.host.runtime.stores.is_open
    world.end()


@pytest.mark.parametrize("hosts", [3, 5])
def test_a_session_never_updates_a_key_from_less_than_it_wrote(hosts) -> None:
    """The only owner is partitioned long enough for other hosts to take its keys over, without
    values.
    """
    world = cluster(hosts, store_dead_after_s=6.0)
    leader, away = world.leader(), followers(world)[0]
    keys = [f"k{number}" for number in range(12 * hosts)]

    async def write(host):
        store, session = host.store("counts", replicas=1, consistency="eventual"), host.session()
        await store.get("any")
        await asyncio.sleep(2)
        owned = [
            key for key in keys if host.runtime.stores.replica.owners("counts", key) == (away.id,)
        ]
        for key in owned:
            await store.put(key, 100, session=session)
        await asyncio.sleep(2)
        return owned, session.token

    async def update(host):
        store, outcomes = host.store("counts", consistency="eventual"), []
        for key in owned:
            options = {"session": host.session(token), "default": 0, "timeout": 0.3}
            try:
                await store.update(key, lambda n: outcomes.append(n) or n + 1, **options)
            except NotCommitted:
                outcomes.append("refused")
        return outcomes

    with world.isolated():
        owned, token = run_on_host(world, leader, write)
        for link in world.network.of(away.id):
            world.network.block(link, 0.0)
        world.go(16.0)
        assert away.id not in leader.host.runtime.stores.replica.ring.hosts
        assert run_on_host(world, leader, update, 30.0) == ["refused"] * len(owned) != []
        world.network.heal()
        world.go(10.0)
        assert run_on_host(world, leader, update, 30.0) == [100] * len(owned)
    world.end()


def test_an_update_that_waits_while_its_key_moves_away_keeps_the_value() -> None:
    """The session's last write is on a host that is cut off, and another host joins meanwhile."""
    world = World(1, 4, store_dead_after_s=6.0)
    (newcomer,) = learners.configure(world, 1)
    for machine in world.machines.values():
        machine.start()
    assert world.go_until(lambda: world.leader() is not None, 20.0)
    owner = world.leader()
    away = next(one for one in followers(world) if one is not newcomer)

    def key_of(host, before, after):
        def first(hosts, key):
            return ranking(hosts, host.runtime.stores.replica.partition_of("counts", key))[0]

        keys = (f"k{number}" for number in range(1000))
        return next(k for k in keys if (first("abc", k), first("abcd", k)) == (before, after))

    async def put(host):
        store = host.store("counts", replicas=1, consistency="eventual")
        await store.get("any")
        await asyncio.sleep(2)
        key = key_of(host, owner.id, newcomer.id)
        await store.put(key, 100)
        return key

    async def write_in_a_session(host):
        session = host.session()
        await host.store("counts", consistency="eventual").put(
            key_of(host, away.id, away.id), 1, session=session
        )
        return session.token

    async def update(host):
        options = {"session": host.session(token), "default": 0, "timeout": 60}
        for _ in range(8):  # the new owner refuses until it has compared with the returning host
            with suppress(NotCommitted):
                await host.store("counts", consistency="eventual").update(
                    key, lambda n: given.append(n) or n, **options
                )
                return
            await asyncio.sleep(1)

    given = []
    with world.isolated():
        key = run_on_host(world, owner, put)
        world.go(2.0)
        for link in world.network.of(away.id):
            world.network.block(link, 0.0)
        token = run_on_host(world, away, write_in_a_session)
        owner.spawn(update(owner.host))
        learners.admit(world, newcomer)
        assert world.go_until(
            lambda: owner.host.runtime.stores.replica.read("counts", key) is None, 45.0
        )
        world.network.heal()
        world.go(10.0)
    assert (given, world.findings) == ([100], [])
    world.end()
