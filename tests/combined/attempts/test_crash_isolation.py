"""How suspects of different kinds wait for each other, in virtual time."""

import asyncio

import pytest

from quorate.core.group.crash_suspect_lock import APART_FIRST_S, CrashIsolation


@pytest.mark.parametrize("leaves_s", [0.01, 3.0, 100.0])
async def test_a_suspect_enters_when_the_other_kind_has_left_or_its_time_is_over(
    monkeypatch, leaves_s
):
    attempts, try_enter = [], CrashIsolation.try_enter
    monkeypatch.setattr(
        CrashIsolation, "try_enter", lambda *args: attempts.append(1) or try_enter(*args)
    )
    loop, suspects = asyncio.get_running_loop(), CrashIsolation()
    began = loop.time()
    await suspects.enter("one", "job", 1)
    await suspects.enter("two", "job", 1)
    loop.call_later(leaves_s / 2, suspects.leave, "one")
    loop.call_later(leaves_s, suspects.leave, "two")
    await asyncio.gather(*(suspects.enter(work, "agent", 1) for work in ("three", "four")))
    assert loop.time() - began == pytest.approx(min(leaves_s, APART_FIRST_S), abs=0.005)
    assert len(attempts) <= 8
    assert not suspects.try_enter("five", "job", 1)
