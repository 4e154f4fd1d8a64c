"""The test clock omits exactly the time that the process spent waiting for a CPU."""

import asyncio
import time
from pathlib import Path

import pytest

from quorate.core.system.clock import SystemClock
from tests import fair_time
from tests.fair_time import FairTime


def test_it_stands_still_while_the_process_is_kept_waiting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fair_time, "LOOK_AFTER_S", 0.0)
    monkeypatch.setattr(fair_time.time, "monotonic", lambda: machine)
    waited = tmp_path / "schedstat"
    waited.write_text("5 0 1\n")
    machine = 100.0
    fair = FairTime(waited)
    assert fair.now() == 100.0
    machine, _ = 107.0, waited.write_text(f"5 {4 * 10**9} 2\n")
    assert fair.now() == 103.0, "four of the seven seconds were others'"
    machine, _ = 110.0, waited.write_text(f"5 {8 * 10**9} 3\n")
    first, second = fair.now(), fair.now()
    assert 103.0 < first < second < 103.001, "it neither goes back nor says a thing twice"


def test_without_the_kernels_word_it_is_the_machines_own(tmp_path: Path) -> None:
    before = time.monotonic()
    assert before <= FairTime(tmp_path / "nothing").now() <= time.monotonic()


def test_loops_and_hosts_of_this_process_go_by_it() -> None:
    async def both() -> tuple[float, float, float]:
        loop = asyncio.get_running_loop()
        return loop.time(), SystemClock().monotonic(), loop.time()

    before, clock, after = asyncio.run(both())
    assert before < clock - fair_time.SUSPENDED_S < after
