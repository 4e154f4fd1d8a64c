"""Code that is shared by the tests of this folder."""

from quorate.hosts.agents.state.keys import NAMESPACE
from tests.hosts.agents.state.commit_support import both, shown
from tests.hosts.agents.state.state_cluster import Agent, Place, StateCluster, until


def strong_keys(place: Place, agent: Agent) -> list[str]:
    machine = place.host.runtime.group.machine
    return [r.key for r in machine.kv_range(prefix=agent.progress.keys.prefix, ns=NAMESPACE)]


def alive(place: Place, agent: Agent) -> list[str]:
    """The keys of the scope in a host's replica, excluding tombstones."""
    replica, core = place.plane.replica, place.states.shared.core
    keys = replica.keys_under(core.name, agent.progress.keys.prefix)
    return [key for key in keys if not replica.read(core.name, key).is_dead]


async def filled(harness: StateCluster) -> Agent:
    agent = await harness.agent()
    for number in range(3):
        await both(agent, number)
    async with agent.turn():
        for number in range(200):
            await agent.state.put(f"k{number}", number)
    assert strong_keys(agent.place, agent) and len(alive(agent.place, agent)) > 200
    return agent


async def cleaned_everywhere(harness: StateCluster) -> None:
    agent = await filled(harness)
    neighbour = await filled(harness)
    agent.state.close()
    await agent.place.bindings.stop(agent.holder.name)
    agent.place.states.on_died(agent.holder.name, agent.holder.life, keep_state=False)
    await agent.place.states.cleanup.idle.wait()
    for host_id in "abc":
        place = harness.place(host_id)
        await until(place, lambda p=place: not strong_keys(p, agent))
        try:
            await until(place, lambda p=place: not alive(p, agent), 5.0)
        finally:
            assert len(alive(place, neighbour)) > 200 or host_id != "a"
    assert (await shown(neighbour))["c"] == 30
