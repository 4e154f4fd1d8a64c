"""A shared three-host cluster in virtual time, which runs the agents of `sample_agents.py`.

Tests that inject faults start their own cluster with the helpers here.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from typing import Any

import pytest

from quorate import Cluster, Host
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.agents import sample_agents
from tests.scenarios import FAST, SCENARIO_S


class AgentCluster:
    """A running cluster and its event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, cluster: Cluster) -> None:
        self.loop = loop
        self.cluster = cluster
        self._names = 0

    def run(self, scenario: Coroutine[Any, Any, Any]) -> Any:
        """Run a scenario once the cluster, which was paused during other tests, has renewed its
        leases.
        """

        async def awake() -> Any:
            await settle(*self.hosts)
            return await scenario

        return self.loop.run_until_complete(asyncio.wait_for(awake(), SCENARIO_S))

    @property
    def hosts(self) -> tuple[Host, ...]:
        return tuple(self.cluster.hosts.values())

    def name(self, kind: str = "agent") -> str:
        """An unused name."""
        self._names += 1
        return f"{kind}:{self._names}"


@pytest.fixture(scope="session")
def harness() -> Iterator[AgentCluster]:
    cluster = VirtualCluster(3, dict(FAST), seed=0)
    loop = cluster.loop
    loop.run_until_complete(asyncio.wait_for(begin(cluster), SCENARIO_S))
    # otherwise agents left by earlier tests would cause this test's agents to move
    for host in cluster.hosts.values():
        host.runtime.agents.parts.placement.balancer.stop()
    try:
        yield AgentCluster(loop, cluster)
    finally:
        loop.run_until_complete(asyncio.wait_for(cluster.stop(), SCENARIO_S))
        loop.run_until_complete(loop.shutdown_asyncgens())
        loop.close()


async def begin(cluster: Cluster) -> None:
    """Start the cluster and register all classes on all hosts."""
    await cluster.start()
    await settle(*cluster.hosts.values())


async def settle(*hosts: Host) -> None:
    """Wait until every host can run agents, and all hosts know it."""
    for host in hosts:
        for cls in sample_agents.ALL:
            host.agents.register(cls)
    for host in hosts:
        await host.agents.ready(10)
    ids = {host.id for host in hosts}

    def known() -> bool:
        return all(
            ids <= {one for one, at in host.agents.classes().get("people.Shop", {}).items() if at}
            for host in hosts
        )

    await until(known)


async def until(holds: Callable[[], object]) -> None:
    """Run the hosts until the condition holds, or until the scenario times out."""
    while not holds():  # noqa: ASYNC110 - there is no one event: everything the hosts do may be it
        await asyncio.sleep(0.001)  # tidy-ok: the scenario has a deadline
