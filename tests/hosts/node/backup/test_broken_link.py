"""A backup reports updates that it lacks because two other hosts cannot reach each other."""

import pytest

from quorate.chaos.virtual import backups
from quorate.chaos.virtual.world import World

KEYS = [f"key-{number:02}" for number in range(30)]


def finish(world, machine, work):
    """Run a coroutine in the process of `machine`, and return its result."""
    results = []

    async def run():
        results.append(await work)

    machine.spawn(run())
    assert world.go_until(lambda: bool(results), 30), world.findings
    return results[0]


@pytest.mark.parametrize(("broken", "missing"), [(False, ()), (True, ("b", "c"))])
def test_a_backup_is_complete_or_names_the_hosts_whose_updates_it_lacks(broken, missing):
    async def write(host, keys):
        for key in keys:
            await (
                host.store("single", replicas=1, consistency="eventual")
                .or_set(key)
                .add(f"value of {key}")
            )

    world = World(1, 3)
    with world.isolated():
        a, _, c = world.machines.values()
        for machine in world.machines.values():
            machine.start()
        assert world.go_until(lambda: world.leader() is not None, 10)
        finish(world, c, write(c.host, ["first"]))
        if broken:
            for pair in ("b", "c"), ("c", "b"):
                world.network.block(world.network.links[pair], 0.0)
        world.go(5)
        finish(world, c, write(c.host, KEYS))  # c keeps the updates of b's keys until b is back
        data = finish(world, a, backups.back_up(a.host, 10))
        world.end()

    info = backups.VirtualBackup(data).check()
    assert (info.stores["single"] < len(KEYS) + 1) == broken
    assert info.missing == missing
    assert ("may be incomplete" in info.text()) == broken
