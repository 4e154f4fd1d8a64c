"""Work that waits for a move or for the release of a run continues as soon as that is over."""

import asyncio

import pytest

import quorate
from quorate.core.errors import Fenced, NotCommitted
from quorate.core.machine import commands
from quorate.core.values import codec
from quorate.hosts.agents.model.lifecycle import BINDING, NO_MOVE, PAUSED, PAUSING
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.runs.local_runs import LocalRuns
from quorate.hosts.runs.rows import OPEN_RUNS, open_key
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import EFFECTS, Scripted, stage, step


@pytest.mark.parametrize("stays", [True, False])
async def test_a_step_waits_until_a_move_is_decided(stays, monkeypatch):
    activations = []

    async def body(agent):
        await quorate.step("reserve", agent.reserve, 1, 0)
        for phase in (PAUSING, PAUSED, BINDING):
            activations[0].advance_move(phase)
        await step("ship")

    async def reserved(_):
        activations.append(current_turn.get().activation)
        return 0

    monkeypatch.setattr(Scripted, "reserved", reserved)
    EFFECTS.clear()
    async with stage(1) as one:
        await one.start(body, wait_s=0.55)
        waiter = asyncio.create_task(activations[0].wait_holds())
        await pause(1)
        assert not EFFECTS
        if stays:
            activations[0].advance_move(NO_MOVE)
        else:
            await one.host.agents.stop("one")
        await pause(0.001)
        assert isinstance(waiter.exception(), type(None) if stays else Fenced)
        assert ["ship"] * stays == EFFECTS


async def test_delete_waits_until_the_host_has_released_the_run(monkeypatch):
    async with stage(1) as one:
        await one.start(lambda _: step("ship"))
        monkeypatch.setattr(LocalRuns, "_look_up", lambda *_: None)
        group, key = one.run._service._group, open_key("one", "r")
        await group.propose(commands.put(key, codec.encode_value(0), ns=OPEN_RUNS), 100, None)
        with pytest.raises(NotCommitted, match="has not released it"):
            await one.run.delete(timeout=0.2)
        deletion = asyncio.create_task(one.run.delete(timeout=60))
        await pause(0.2)
        await group.propose(commands.delete(key, OPEN_RUNS), 100, None)
        assert await asyncio.wait_for(deletion, 0.1)
