"""`examples/embed/service.py` fails over after `kill -9` and after SIGTERM."""

import runpy
import signal

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from tests.live.examples_support import EXAMPLES
from tests.live.measure_failover import Replicas

pytestmark = pytest.mark.processes


@pytest.mark.parametrize(("stop", "lease"), [(signal.SIGKILL, 3), (signal.SIGTERM, 600)])
def test_the_task_the_lock_and_the_configuration_fail_over(tmp_path, stop, lease):
    with Replicas(tmp_path, lease) as replicas:
        assert max(replicas.trial(raft_leader=True, stop=stop).values()) < 120


async def test_a_stale_token_cannot_overwrite_a_result():
    service = runpy.run_path(str(EXAMPLES / "embed/service.py"))
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        saved = await service["save_fenced"](host, "result", 8)
        with pytest.raises(service["StaleToken"]):
            await service["save_fenced"](host, "result", 7)
        assert await host.kv.get("result") == saved
