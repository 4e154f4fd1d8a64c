"""A host ends or resumes its agents a slice at a time when its lease changes."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.system import time_slicing
from quorate.hosts.agents.activation.activation import Activation

AGENTS, SLICE = 120, 4


class Idle(quorate.Agent):
    kind = "slices.Idle"

    async def ping(self) -> str:
        return "pong"


async def start_agents(cluster: VirtualCluster):
    (host,) = cluster.hosts.values()
    host.agents.register(Idle)
    await host.agents.ready(30)
    await asyncio.gather(*(host.agents.start(Idle, f"idle:{n}") for n in range(AGENTS)))
    await asyncio.gather(*(host.agents.get(f"idle:{n}").ping() for n in range(AGENTS)))
    return host, host.runtime.agents.parts


@pytest.mark.parametrize("slice_agents", [SLICE, AGENTS], ids=["sliced", "injected-no-slices"])
@pytest.mark.parametrize(("state", "method"), [("held", "nudge"), ("lost", "drop")])
@pytest.mark.runner(run=run)
async def test_agents_handled_per_loop_iteration(
    monkeypatch: pytest.MonkeyPatch, state: str, method: str, slice_agents: int
) -> None:
    monkeypatch.setattr(time_slicing, "SLICE_ITEMS_MAX", slice_agents)
    async with VirtualCluster.local(1) as cluster:
        host, parts = await start_agents(cluster)
        counts, original = [0], getattr(Activation, method)

        def counting(*args: object) -> object:
            counts[-1] += 1
            return original(*args)

        monkeypatch.setattr(Activation, method, counting)
        if state == "lost":
            parts.lease.on_gone([parts.lease.lease])
        else:
            parts.lease._become("held")
        for _ in range(AGENTS):
            counts.append(0)
            await asyncio.sleep(0)
        assert (sum(counts), max(counts)) == (AGENTS, slice_agents)
        assert await host.agents.get("idle:0").ping() == "pong"


@pytest.mark.parametrize("waits", [True, False], ids=["waits", "injected-early-lease"])
@pytest.mark.runner(run=run)
async def test_no_agent_of_a_lost_lease_may_act_however_slow_the_slices_are(
    monkeypatch: pytest.MonkeyPatch, waits: bool
) -> None:
    monkeypatch.setattr(time_slicing, "SLICE_ITEMS_MAX", SLICE)
    in_slices = time_slicing.in_slices

    def slowly(loop: asyncio.AbstractEventLoop, *args: object) -> None:
        loop.call_later(0.1, in_slices, loop, *args)

    async with VirtualCluster.local(1) as cluster:
        _, parts = await start_agents(cluster)
        former = list(parts.activations.live.values())
        monkeypatch.setattr(time_slicing, "in_slices", slowly)
        # Otherwise the new bindings would end the activations before the slices do.
        monkeypatch.setattr(parts.activations, "on_changes", lambda changes: None)
        parts.lease.on_gone([parts.lease.lease])
        if not waits:
            parts.lease.released.set()
        could_act = False
        for _ in range(100):
            could_act |= any(activation.holds for activation in former)
            await asyncio.sleep(0.05)  # tidy-ok: virtual time
        assert parts.lease.valid()
        assert could_act is not waits
