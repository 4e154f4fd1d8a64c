"""The watchdog lets an idle loop sleep, and still detects what blocks the loop."""

import asyncio
import gc
import time

import pytest
import uvloop

from quorate.hosts.agents.health import watchdog

pytestmark = pytest.mark.processes

WITHIN_S = 60


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_loop_that_sleeps_is_not_woken_and_one_that_stands_is_named(run, monkeypatch):
    monkeypatch.setattr(watchdog, "ASLEEP_S", WITHIN_S)
    monkeypatch.setattr(watchdog, "STARVED_RATIO", 0)

    async def hog():
        dog, stalls = watchdog.Watchdog(asyncio.get_running_loop(), time.monotonic), []
        dog.listen(stalls.append)
        until, woken_at = time.monotonic() + WITHIN_S / 2, 0
        try:
            while not woken_at or woken_at != dog._answered_at:
                assert time.monotonic() < until
                gc.collect(0)
                woken_at = dog._answered_at
                await asyncio.sleep(0.3)
            dog.last.clear()
            while not any("hog" in blocked.where for blocked in dog.last):
                dog._seen = None  # a busy machine may have held the loop up elsewhere
                while dog._seen is None:
                    assert time.monotonic() < until
                await asyncio.sleep(0.01)
        finally:
            dog.unlisten(stalls.append)

    run(hog())
