"""Runs that began on Python 3.11, whose asyncio creates other tasks, resume unchanged.

The archive holds the folder of a host on which `unchanged.start` has started every body.
"""

from pathlib import Path

import pytest

import quorate
from tests.hosts.runs import unchanged
from tests.released.support import unpack
from tests.scenarios import run_real

pytestmark = pytest.mark.processes


@pytest.mark.runner(run=run_real)
async def test_runs_from_an_earlier_python_resume(tmp_path):
    unpack(Path(__file__).with_name("runs-python311.tar.xz"), tmp_path)
    async with quorate.Host("a", data=tmp_path / "a", listen="127.0.0.1:0", timeout_s=60) as host:
        host.agents.register(unchanged.Clerk)
        host.agents.register(unchanged.Unchanged)
        await host.agents.ready(60)
        for name in unchanged.BODIES:
            await unchanged.resume(host, name)
