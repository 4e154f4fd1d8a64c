"""The watchdog lets an idle loop sleep, and still detects what blocks the loop."""

import asyncio
import ctypes
import gc
import sys
import time
from functools import partial
from pathlib import Path
from types import FunctionType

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


def imported_from(file, function):
    """Return a copy of `function` that belongs to the module in `file`."""
    return FunctionType(function.__code__, {"__name__": Path(file).stem, "__file__": file})


@pytest.mark.parametrize("folder", ["/srv/shop", "/env/site-packages/shop"])
def test_a_report_names_the_application_below_any_number_of_library_frames(folder):
    def driver(describe, get_frame, depth, itself):
        return itself(describe, get_frame, depth - 1, itself) if depth else describe(get_frame())

    async def handler(query):
        return query()

    library = imported_from("/env/site-packages/driver.py", driver)
    query = partial(library, watchdog._where, sys._getframe, 9, library)
    report = asyncio.run(imported_from(f"{folder}/views.py", handler)(query))
    assert report.count("<locals>.driver") == watchdog.FRAMES_SHOWN
    assert "<locals>.handler" in report


def test_a_call_that_holds_the_gil_is_reported_with_its_caller(monkeypatch):
    monkeypatch.setattr(watchdog, "STARVED_RATIO", 0)

    async def serializer():
        dog, stalls = watchdog.Watchdog(asyncio.get_running_loop(), time.monotonic), []
        dog.listen(stalls.append)
        try:
            for _ in range(5):  # a busy machine may delay the watchdog until the call has returned
                await asyncio.sleep(0.2)
                ctypes.PyDLL(None).usleep(500_000)
                await asyncio.sleep(0.2)
                if any("serializer" in stall.where and stall.seconds > 0.3 for stall in dog.last):
                    return
            raise AssertionError(list(dog.last))
        finally:
            dog.unlisten(stalls.append)

    asyncio.run(serializer())
