"""Setup for scenarios on whole hosts: a cluster with a leader, and programs that run on it."""

from collections.abc import Awaitable, Callable
from typing import Any

from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World
from quorate.core.errors import QuorateError
from quorate.hosts.node.host import Host

LEADER_S = 20.0


def cluster(hosts: int = 3, *, seed: int = 1, **settings: Any) -> World:
    """Hosts that have found each other."""
    world = World(seed, hosts, **settings)
    for machine in world.machines.values():
        machine.start()
    assert world.go_until(lambda: world.leader() is not None, LEADER_S), world.findings
    return world


def followers(world: World) -> list[Machine]:
    """The running machines other than the leader."""
    return [machine for machine in world.running() if machine is not world.leader()]


def run_on_host(
    world: World, machine: Machine, work: Callable[[Host], Awaitable[Any]], seconds: float = 10.0
) -> Any:
    """Return the result or the error of a program on that host, or None if it is still waiting."""
    host = machine.host
    assert host is not None
    ends: list[Any] = []

    async def program() -> None:
        try:
            ends.append(await work(host))
        except QuorateError as error:
            ends.append(error)

    machine.spawn(program())
    world.go_until(lambda: bool(ends), seconds)
    assert not world.findings
    return ends[0] if ends else None
