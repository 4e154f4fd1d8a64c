"""A shared three-host cluster in virtual time. Tests that inject faults start their own real
one.
"""

import asyncio
from collections.abc import Coroutine, Iterator
from typing import Any

import pytest

from quorate import Cluster, Host
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine.watches import Space
from tests.scenarios import FAST, SCENARIO_S


class HostCluster:
    """A running cluster and its event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, cluster: Cluster) -> None:
        self.loop = loop
        self.cluster = cluster

    def run(self, scenario: Coroutine[Any, Any, Any]) -> Any:
        """Run a scenario once the cluster, which was paused during other tests, has a leader."""

        async def awake() -> Any:
            await self.cluster.ready()
            return await scenario

        return self.loop.run_until_complete(asyncio.wait_for(awake(), SCENARIO_S))


@pytest.fixture(scope="session")
def harness() -> Iterator[HostCluster]:
    cluster = VirtualCluster(3, dict(FAST), seed=0)
    loop = cluster.loop
    loop.run_until_complete(asyncio.wait_for(cluster.start(), SCENARIO_S))
    try:
        yield HostCluster(loop, cluster)
    finally:
        loop.run_until_complete(asyncio.wait_for(cluster.stop(), SCENARIO_S))
        loop.run_until_complete(loop.shutdown_asyncgens())
        loop.close()


def hosts(harness: HostCluster) -> tuple[Host, Host, Host]:
    """The three hosts of the shared cluster."""
    a, b, c = harness.cluster.hosts.values()
    return a, b, c


async def changed(host: Host, space: Space) -> None:
    """Return when the host sees another change of this kind."""
    with host.runtime.group.subscriptions.under(space) as changes:
        await changes.wait()
