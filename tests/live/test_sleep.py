"""A host's machine is suspended while the host holds a lock.

A test cannot suspend the machine, so it stops the process briefly and simulates the kernel's clocks
after a suspend. The clock that counts suspended time has advanced, and the other has not.
"""

import asyncio
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from quorate import Host, LockLost
from quorate.chaos.process.environment import child_environment
from quorate.core.system.clock import SystemClock
from quorate.core.system.platform import ELAPSED_CLOCK, elapsed_s

pytestmark = pytest.mark.processes

TTL_S = 90.0
SLEPT_S = 100.0
NOTICED_S = 15.0
"""The next timer of the lock would end twice as late, after a third of its time to live."""


def test_a_suspended_holder_stops_working_under_its_lock_when_it_wakes(tmp_path: Path) -> None:
    program = subprocess.Popen(
        [sys.executable, "-m", "tests.live.test_sleep", str(tmp_path)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=child_environment(),
        text=True,
    )
    assert program.stdin is not None and program.stdout is not None
    with program:
        try:
            assert program.stdout.readline() == "held\n"
            program.send_signal(signal.SIGSTOP)
            (tmp_path / "slept").touch()
            time.sleep(1)
            program.send_signal(signal.SIGCONT)
            word, _, after_s = program.stdout.readline().partition(" ")
            assert word == "lost"
            assert float(after_s) < NOTICED_S
        finally:
            program.kill()


async def hold(folder: Path) -> None:
    read = time.clock_gettime

    def clock_gettime(clock: int) -> float:
        slept = clock == ELAPSED_CLOCK and (folder / "slept").exists()
        return read(clock) + (SLEPT_S if slept else 0.0)

    assert elapsed_s.func is read and SystemClock.monotonic is elapsed_s
    elapsed_s.__setstate__((clock_gettime, elapsed_s.args, None, None))
    async with Host("a", data=folder / "a") as host:
        try:
            async with host.lock("job", ttl=TTL_S):
                print("held", flush=True)
                began = time.monotonic()
                await asyncio.Event().wait()
        except LockLost:
            print("lost", time.monotonic() - began, flush=True)


if __name__ == "__main__":
    asyncio.run(hold(Path(sys.argv[1])))
