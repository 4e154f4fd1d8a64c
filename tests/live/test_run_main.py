"""SIGTERM ends a `quorate.run(main())` process, whatever is still running in it."""

import asyncio
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from quorate import Host
from quorate.chaos.process.environment import child_environment

pytestmark = pytest.mark.processes

ENDS_S = 60.0
"""The slowest needs 2 s."""
CLEANED_UP = {
    "others": (0, "cleaned up"),
    "main": (0, ""),
    "loop": (1, ""),
}
"""What goes on (a task, an agent and a thread; `main` too; a call that blocks the loop) -> the exit
code, and what `main` says at its end."""


def start(what: str, folder: Path) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "tests.live.stubborn_program", what, str(folder / what)],
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        env=child_environment(),
        text=True,
    )


def test_sigterm_ends_a_program_whatever_is_still_running(tmp_path: Path) -> None:
    programs = {what: start(what, tmp_path) for what in CLEANED_UP}
    try:
        for program in programs.values():
            assert program.stdout is not None
            assert program.stdout.readline() == "running\n"
        for program in programs.values():
            program.send_signal(signal.SIGTERM)
        ended: dict[str, tuple[int, str]] = {}
        for what, program in programs.items():
            said, _ = program.communicate(timeout=ENDS_S)
            ended[what] = (program.returncode, said.strip())
    finally:
        for program in programs.values():
            program.kill()
            program.wait()
    assert ended == CLEANED_UP

    async def last_word() -> object:
        async with Host.open(tmp_path / "others") as host:
            await host.ready(120)
            return await host.kv.get("last")

    assert asyncio.run(last_word()) == "word"
