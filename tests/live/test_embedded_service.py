"""`examples/embed/service.py` fails over after `kill -9` and after SIGTERM."""

import signal

import pytest

from tests.live.measure_failover import Replicas

pytestmark = pytest.mark.processes


@pytest.mark.parametrize(("stop", "lease"), [(signal.SIGKILL, 3), (signal.SIGTERM, 600)])
def test_the_task_the_lock_and_the_configuration_fail_over(tmp_path, stop, lease):
    with Replicas(tmp_path, lease) as replicas:
        assert max(replicas.trial(raft_leader=True, stop=stop).values()) < 120
