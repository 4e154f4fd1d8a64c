"""Ray's Python is too old for quorate, so its worker must run without the package."""

import ast
import json
import os
import sys

import pytest

from quorate.bench.systems.base import Missing
from quorate.bench.systems.peer_python import locate
from quorate.bench.systems.ray import Ray
from quorate.chaos.process.child import Child
from quorate.chaos.process.errors import ChildFailed
from tests.scenarios import run_real
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes
WORKER = ROOT / "bench/peers/ray_worker.py"
FAKE_RAY = """
import runpy, sys, types
from unittest.mock import MagicMock

class Remote:
    "Runs an actor or its method in this process."
    def __init__(self, target): self.target = target
    def __getattr__(self, name): return Remote(getattr(self.target, name))
    def options(self, **_): return self
    def remote(self, *args):
        result = self.target(*args)
        return Remote(result) if isinstance(self.target, type) else result

async def bump(): return "node", 1

ray = MagicMock(remote=lambda **_: Remote, get=lambda calls: [call.close() for call in calls])
ray.get_actor = lambda name: Remote(types.SimpleNamespace(bump=bump))
for name in "ray", "ray.cluster_utils", "ray.util.scheduling_strategies":
    sys.modules[name] = ray
sys.modules["quorate"] = None
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
"""


@pytest.mark.parametrize(
    "path", [WORKER, ROOT / "bench/load/failover_calls.py"], ids=os.path.basename
)
def test_the_worker_has_the_syntax_of_rays_python(path):
    for version in Ray.peer.pythons:
        ast.parse(path.read_text("utf-8"), feature_version=tuple(map(int, version.split("."))))


@pytest.mark.runner(run=run_real)
async def test_the_worker_answers_the_harness_without_importing_quorate(tmp_path):
    try:
        python = str(locate(Ray.peer)[0])
    except Missing:
        python = sys.executable
    settings = json.dumps({"folder": str(tmp_path), "hosts": ["a"]})
    command = [python, "-c", FAKE_RAY, str(WORKER), settings]
    child = await Child.start("driver", command, log=tmp_path / "stderr")
    try:
        with pytest.raises(ChildFailed, match="nothing is watched"):
            await child.call("watched", host="a")
        limits = {"interval_s": 60, "ask_timeout_s": 60, "within_s": 60}
        await child.call("watch", host="a", names=["counter"], op="bump", **limits)
        seen = await child.call("unwatch", host="a")
        assert list(seen["hosts"]) == ["node"] and seen["failures"] == 0
    finally:
        assert await child.stop(30) == 0
