"""A client leaves a host that has vanished, and stays on one that is only busy.

With `-s`, the first test prints the failover times that the README states.
"""

import asyncio
import random
import signal
import statistics
import time

import pytest

import quorate
from tests.hosts.client.cluster_support import PATIENT
from tests.live.processes import cluster, wait_for_leader

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("silent hosts")]  # one fixture


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with cluster(tmp_path_factory.mktemp("hosts"), *"abc", program="tests.live.busy_host") as made:
        yield made


def write_after(hosts, role, number):
    """Signal a client's host. Return the seconds until a write succeeds, and whether it moved."""
    leader = wait_for_leader(hosts)
    host = hosts[leader if role == "leader" else min(hosts.keys() - {leader})]

    async def measure():
        async with quorate.connect(host.admin, **PATIENT) as client:
            until = time.monotonic() + random.uniform(2, 2.5)  # any phase of the client's pulses
            while time.monotonic() < until:
                await asyncio.sleep(0.02)
                await client.kv.put("key", 0, retry=10)
            before, began = client.statistics()["host"], time.monotonic()
            process = hosts[before].process
            process.send_signal(number)
            try:
                await client.kv.put("key", 1, retry=quorate.Retry(100, delay=0.01))
            finally:
                process.send_signal(signal.SIGCONT)
            return time.monotonic() - began, client.statistics()["host"] != before

    return asyncio.run(measure())


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_client_leaves_a_frozen_host_long_before_its_silence_ends(hosts, role):
    times_s = [write_after(hosts, role, signal.SIGSTOP)[0] for _ in range(5)]
    print(f"\nsilent {role}: median {statistics.median(times_s):.2f} s, worst {max(times_s):.2f} s")
    assert min(times_s) < 3 and max(times_s) < PATIENT["silence"] / 2


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_client_stays_on_a_busy_host(hosts, role):
    seconds, has_moved = write_after(hosts, role, signal.SIGUSR1)
    assert seconds > 2 and not has_moved


def test_a_busy_host_without_heartbeats_loses_its_client(tmp_path):
    with cluster(tmp_path, *"abc", program="tests.live.busy_host") as hosts:
        assert write_after(hosts, "follower", signal.SIGUSR2)[1]
