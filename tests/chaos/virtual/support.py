"""Code that is shared by the tests of this folder."""

from collections import Counter
from collections.abc import Callable, Coroutine
from typing import Any

from quorate.chaos.virtual import learners
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.network import LinkProfile
from quorate.chaos.virtual.world import World


def started(count: int, learner_count: int = 0) -> World:
    world = World(0, 0, weather=LinkProfile(delay_max_s=0.0006, spike_probability=0))
    peers = {f"h{number}": f"h{number}:1" for number in range(count)}
    world.machines = {name: world.add_machine(name, peers=peers) for name in peers}
    others = learners.configure(world, learner_count)
    for machine in world.machines.values():
        machine.start()
    assert world.go_until(lambda: world.leader() is not None, 20)
    for machine in others:
        learners.admit(world, machine)
    return world


def sent_by_leader(world: World) -> Counter[str]:
    leader: Any = world.leader()
    links = world.network.links.values()
    return Counter({link.target: link.messages for link in links if link.source == leader.id})


FAST = {"heartbeat_s": 0.05, "election_min_s": 0.25, "election_max_s": 0.5}


def run(cluster: VirtualCluster, scenario: Coroutine[Any, Any, None]) -> None:
    async def whole() -> None:
        await cluster.start()
        await scenario
        await cluster.stop()

    try:
        cluster.loop.run_until_complete(whole())
    finally:
        cluster.loop.close()


def run_seeded(scenario: Callable[..., Any], hosts: int, *, seed: int, **settings: Any) -> None:
    """Run `scenario(cluster)` on a new cluster with that seed."""
    cluster = VirtualCluster(hosts, settings, seed=seed)
    run(cluster, scenario(cluster))


def roles(host: Any) -> str:
    """Return the members that a host knows, as "voters/others", such as "abc/d"."""
    return f"{''.join(host.configuration.voters)}/{''.join(host.configuration.learners)}"
