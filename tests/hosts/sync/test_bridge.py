"""Calls from several threads share a wake-up of the loop, and still end one by one."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar

import pytest

from quorate.core.errors import OutcomeUnknown, Stopped
from quorate.hosts.sync.bridge import Bridge
from tests.live.examples_support import wait_for

pytestmark = [pytest.mark.processes, pytest.mark.quick]

NUMBER = ContextVar[int]("number")
WAIT_S = 60


@pytest.fixture
def bridge():
    made = Bridge()
    yield made
    made.close()


async def own_number():
    if NUMBER.get() == 3:
        raise LookupError("three")
    return NUMBER.get()


def call_as(bridge, number):
    NUMBER.set(number)
    return bridge.run(own_number)


def test_waiting_calls_share_a_wake_up_and_keep_their_context_and_outcome(bridge, monkeypatch):
    is_free, wake_ups, soon = threading.Event(), [], bridge.soon
    bridge.soon(lambda: is_free.wait(WAIT_S))
    monkeypatch.setattr(bridge, "soon", lambda act: (wake_ups.append(act), soon(act)))
    with ThreadPoolExecutor(8) as threads:
        calls = [threads.submit(call_as, bridge, 0)]
        wait_for(lambda: wake_ups, "the first wake-up")
        calls += [threads.submit(call_as, bridge, number) for number in range(1, 8)]
        wait_for(lambda: len(bridge._new) == 8, "all calls")
        is_free.set()
    assert isinstance(calls.pop(3).exception(), LookupError)
    assert [call.result() for call in calls] == [0, 1, 2, 4, 5, 6, 7]
    assert len(wake_ups) == 1


def test_a_call_that_shares_a_wake_up_follows_what_its_thread_has_scheduled(bridge):
    is_free, order, tasks = threading.Event(), [], []

    async def note(name):
        order.append(name)

    def schedule_and_call():
        bridge.soon(lambda: tasks.append(asyncio.ensure_future(note("scheduled"))))
        bridge.run(lambda: note("called"))

    bridge.soon(lambda: is_free.wait(WAIT_S))
    with ThreadPoolExecutor(2) as threads:
        threads.submit(call_as, bridge, 0)
        wait_for(lambda: bridge._woken_by, "the wake-up")
        threads.submit(schedule_and_call)
        wait_for(lambda: len(bridge._new) == 2, "both calls")
        is_free.set()
    assert order == ["scheduled", "called"]


@pytest.mark.parametrize("interrupts", [False, True])
def test_a_signal_just_before_the_wake_up_blocks_no_caller(bridge, monkeypatch, interrupts):
    soon = bridge.soon

    def handle_signal(act):
        monkeypatch.undo()
        if interrupts:
            raise KeyboardInterrupt
        assert call_as(bridge, 1) == 1
        soon(act)

    monkeypatch.setattr(bridge, "soon", handle_signal)
    if interrupts:
        with pytest.raises(KeyboardInterrupt):
            call_as(bridge, 2)
    else:
        assert call_as(bridge, 2) == 2
    with ThreadPoolExecutor(1) as thread:
        assert thread.submit(call_as, bridge, 4).result(WAIT_S) == 4


def test_closing_ends_a_waiting_call_and_refuses_the_next(bridge):
    has_begun = threading.Event()

    async def forever():
        has_begun.set()
        await asyncio.Future()

    with ThreadPoolExecutor(1) as thread:
        call = thread.submit(bridge.run, forever)
        assert has_begun.wait(WAIT_S)
        bridge.close()
        with pytest.raises(OutcomeUnknown, match="was closed"):
            call.result(WAIT_S)
    with pytest.raises(Stopped):
        bridge.run(forever)


def test_a_call_that_was_interrupted_before_its_start_never_runs(bridge, monkeypatch):
    ran = []

    async def note(name):
        ran.append(name)

    def interrupt():
        raise KeyboardInterrupt

    is_free = threading.Event()
    bridge.soon(lambda: is_free.wait(WAIT_S))
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(bridge._thread, "waiter", lambda: (lambda: None, interrupt))
        bridge.run(lambda: note("interrupted"))
    is_free.set()
    bridge.run(lambda: note("next"))
    assert ran == ["next"]
