"""A shared three-host cluster in virtual time, for tests that inject no faults."""

import asyncio
from collections.abc import Iterator

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.agents.state.state_cluster import StateCluster
from tests.scenarios import FAST, SCENARIO_S


@pytest.fixture(scope="session")
def harness() -> Iterator[StateCluster]:
    cluster = VirtualCluster(3, dict(FAST), seed=0)
    loop = cluster.loop
    loop.run_until_complete(asyncio.wait_for(cluster.start(), SCENARIO_S))
    try:
        yield StateCluster(loop, cluster)
    finally:
        loop.run_until_complete(asyncio.wait_for(cluster.stop(), SCENARIO_S))
        loop.run_until_complete(loop.shutdown_asyncgens())
        loop.close()
