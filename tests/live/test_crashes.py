"""A step that kills its real process is marked as failed, on a one-host cluster that is
restarted.
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses

pytestmark = pytest.mark.processes

PROGRAM = """
import asyncio, json, os, sys
import quorate

CRASHED = 9

async def crash():
    await asyncio.sleep(0.2)
    os._exit(CRASHED)

async def wait():
    await asyncio.sleep(1)

class Worker(quorate.Agent):
    crashes_max = 3

    @quorate.durable
    async def job(self, kind):
        await quorate.step(kind, crash if kind == "poison" else wait)

async def main():
    async with quorate.Host("a", data=sys.argv[1], listen=sys.argv[2]) as host:
        host.agents.register(Worker)
        await host.ready(timeout=60)
        agent = await host.agents.start(Worker, "worker", on_conflict="use_existing", timeout=60)
        runs = [
            await host.runs.start(agent.job(kind), request_id=kind, timeout=60)
            for kind in ("innocent", "poison")
        ]
        ends = await asyncio.gather(*runs, return_exceptions=True)
        print(json.dumps([runs[0].status, type(ends[1]).__name__]))

asyncio.run(main())
"""
CRASHED = 9


def test_a_step_that_ends_its_process_is_given_up(tmp_path: Path) -> None:
    program = tmp_path / "program.py"
    program.write_text(PROGRAM)
    words = [sys.executable, str(program), str(tmp_path / "data"), *free_addresses(1)]
    for crashes in range(8):
        ended = subprocess.run(
            words, capture_output=True, text=True, timeout=120, env=child_environment(), check=False
        )
        if ended.returncode != CRASHED:
            assert ended.returncode == 0, ended.stderr
            assert json.loads(ended.stdout) == ["done", "TooManyCrashes"]
            assert 3 <= crashes <= 5  # a crash beside the innocent step proves nothing
            assert "step 'poison' of run 'poison' was marked as failed" in ended.stderr
            return
    raise AssertionError("the step was never given up")
