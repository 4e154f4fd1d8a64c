"""Stories of the stores that need whole hosts and an order brought about on purpose."""

from __future__ import annotations

from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World
from quorate.core.errors import QuorateError
from tests.virtual.stories import told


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
            await host.store("new").put("k", 1, consistency="strong", timeout=0.3)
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
        store = host.store("counts", replicas=2)
        for number in range(20):
            await store.put(f"k{number}", number)
            await store.update(f"k{number}", lambda value: value + 1)
        return [await store.get(f"k{number}") for number in range(20)]

    with world.logged():
        assert told(world, leader, count, 30.0) == list(range(1, 21))
    assert not full.host.stores.is_open
    world.end()
