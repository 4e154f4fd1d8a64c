"""A dead agent's state is deleted everywhere, whichever hosts clean up and however often."""

from typing import Any

import pytest

from quorate.core.errors import NotCommitted
from quorate.hosts.agents.state.cleanup import Cleanup
from tests.hosts.agents.state.commit_support import both, shown
from tests.hosts.agents.state.state_cluster import StateCluster, until
from tests.hosts.agents.state.support import alive, cleaned_everywhere, filled, strong_keys

pytestmark = pytest.mark.runner(fixture="harness")


def test_a_dead_agents_keys_go_on_every_host(harness: StateCluster) -> None:
    harness.run(cleaned_everywhere(harness))


async def test_cleaning_twice_and_on_another_host_comes_to_the_same(harness: StateCluster) -> None:
    agent = await filled(harness)
    scope = agent.progress.keys.scope
    agent.state.close()
    for host_id in ("b", "a", "c", "b"):
        cleanup = harness.place(host_id).states.cleanup
        cleanup.add(scope)
        cleanup.add(scope)
        await cleanup.idle.wait()
    for host_id in "abc":
        place = harness.place(host_id)
        await until(place, lambda p=place: not alive(p, agent) and not strong_keys(p, agent))


async def test_a_failed_cleanup_is_retried(
    harness: StateCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    agent = await filled(harness)
    agent.state.close()
    cleanup = agent.place.states.cleanup
    real, failures = cleanup._clean_local, iter(range(2))

    async def sometimes(core: Any, scope: str) -> None:
        if next(failures, None) is not None:
            raise NotCommitted("planted")
        await real(core, scope)

    monkeypatch.setattr(cleanup, "_clean_local", sometimes)
    before = cleanup.statistics()["retries_total"]
    cleanup.add(agent.progress.keys.scope)
    await cleanup.idle.wait()
    assert cleanup.statistics()["retries_total"] == before + 2  # type: ignore[operator]
    assert not alive(agent.place, agent)


async def test_the_state_of_a_name_outlives_an_incarnation(harness: StateCluster) -> None:
    place = harness.place("a")
    name = harness.name() + "/with/slashes and 100%"
    record = await place.start(name)
    agent = await place.open(record, keep_state=True)
    await both(agent, 1)
    agent.state.close()
    await place.bindings.stop(name)
    place.states.on_died(name, record.life, keep_state=True)
    await place.states.cleanup.idle.wait()
    next_life = await place.open(await place.start(name), keep_state=True)
    assert next_life.holder.life > record.life
    assert await next_life.state.get("e") == 1 and await next_life.state.get("s") == 1
    other = await place.open(await place.start(name.split("/")[0]), keep_state=True)
    assert await other.state.keys() == []
    await both(next_life, 2)
    assert (await shown(next_life))["c"] == 20


async def test_a_scope_in_use_is_not_cleaned(harness: StateCluster) -> None:
    agent = await harness.agent()
    await agent.put("k", 1)
    cleanup: Cleanup = agent.place.states.cleanup
    cleanup.add(agent.progress.keys.scope)
    await cleanup.idle.wait()
    assert await agent.state.get("k") == 1


async def test_a_sweep_finds_what_nobody_cleaned(harness: StateCluster) -> None:
    dead, living = await filled(harness), await filled(harness)
    kept = await harness.place("a").open(
        await harness.place("a").start(harness.name()), keep_state=True
    )
    await both(kept, 1)
    for agent in (dead, kept):
        agent.state.close()
        await agent.place.bindings.stop(agent.holder.name)
    for host_id in "abc":
        place = harness.place(host_id)
        machine = place.host.runtime.group.machine
        await until(place, lambda m=machine: m.agent(dead.holder.name) is None)
    for host_id in "abc":
        states = harness.place(host_id).states
        await states.sweeping.sweep()
        await states.cleanup.idle.wait()
    for host_id in "abc":
        place = harness.place(host_id)
        await until(place, lambda p=place: not alive(p, dead) and not strong_keys(p, dead))
        await until(place, lambda p=place: len(alive(p, living)) > 200)
        assert strong_keys(place, living) and strong_keys(place, kept)
    for host_id in "abc":
        assert await harness.place(host_id).states.sweeping.sweep() == 0
