"""A process with a stalled event loop keeps its leadership and agents while its heartbeat thread
runs. The thread is simulated here, since virtual time has no threads.
"""

from typing import Any

import pytest

from quorate import Agent
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World
from tests.chaos.virtual.scenarios import cluster, followers

STANDS_S = 3.0
BEAT_S = 0.05
MAX_WAIT_S = 5.0


class Plain(Agent):
    kind = "standstill.Plain"


def with_agents() -> World:
    """Hosts that may run agents."""
    world = cluster()
    for machine in world.running():
        assert machine.host is not None
        machine.incarnation.run(lambda host=machine.host: host.agents.register(Plain))  # type: ignore[union-attr,misc]  # pyright: ignore
    assert world.go_until(lambda: all(leases(world).values()), 10.0)
    return world


def leases(world: World) -> dict[str, int]:
    """Under which each host may run agents now."""
    held: dict[str, int] = {}
    for machine in world.running():
        lease = machine.host.runtime.agents.host_lease  # type: ignore[union-attr]  # pyright: ignore
        held[machine.id] = lease.lease if lease.state == "held" else 0
    return held


def stand(world: World, machine: Machine, seconds: float, *, heartbeat_thread: bool) -> None:
    """Stall its loop for this long."""
    runtime: Any = machine.host.runtime  # type: ignore[union-attr]  # pyright: ignore[reportOptionalMemberAccess]
    node = runtime.raft.node
    term = node.term if node.is_leader else 0
    says = {"type": "stands", "term": term, "lease": runtime.agents.host_lease.lease}
    others = [one for one in world.running() if one is not machine]
    machine.pause()
    end = world.now + seconds
    while world.now < end:
        for other in others if heartbeat_thread else ():
            there: Any = other.host
            other.incarnation.run(
                lambda there=there: there.runtime.stall_monitor.on_message(machine.id, says)
            )  # type: ignore[union-attr]  # pyright: ignore
        world.go(BEAT_S)
    machine.resume()


@pytest.mark.parametrize("leads", [True, False])
def test_a_stall_costs_neither_lease_nor_leadership(leads: bool) -> None:
    world = with_agents()
    leader = world.leader()
    assert leader is not None
    before, term = leases(world), term_of(leader)
    stand(world, leader if leads else followers(world)[0], STANDS_S, heartbeat_thread=True)
    world.go(1.0)
    assert world.leader() is leader and term_of(leader) == term
    assert leases(world) == before
    world.end()


def test_a_process_without_heartbeats_is_marked_as_failed_in_time() -> None:
    world = with_agents()
    leader = world.leader()
    assert leader is not None
    before = leases(world)
    stand(world, leader, 2 * STANDS_S, heartbeat_thread=False)
    assert world.leader() is not leader
    world.go(1.0)
    assert world.go_until(lambda: all(leases(world).values()), MAX_WAIT_S)
    assert leases(world)[leader.id] != before[leader.id]
    world.end()


def term_of(machine: Machine) -> int:
    return int(machine.host.runtime.raft.node.term)  # type: ignore[union-attr]  # pyright: ignore[reportOptionalMemberAccess]
