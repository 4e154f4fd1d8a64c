"""A single host from the public test fixture has the same semantics as a cluster."""

import pytest

from quorate.core.errors import AgentError, AgentNotFound, ClusterAtCapacity
from quorate.hosts.testing.pytest_plugin import RunningCluster
from tests.hosts.agents.sample_agents import Scribe, Shop, Starts


@pytest.mark.quorate(agents=[Shop, Starts])
async def test_everything_works_on_one_host(quorate_cluster: RunningCluster) -> None:
    (host,) = quorate_cluster.hosts.values()

    shop = await host.agents.start(Shop, "shop")
    assert await shop.sell(2) == 2
    shop.tell.look()
    with pytest.raises(AgentError):
        await shop.sell_and_fail()
    assert await shop.ask.report() == {
        "sold": 2,
        "looks": 1,
        "note": None,
        "host": "a",
        "epoch": (await host.agents.whereis("shop")).epoch,
    }
    owner = await host.agents.start(Starts, "owner")
    await host.agents.start(Shop, "owned", owner=owner)
    exit_of_owned = host.agents.monitor("owned")
    await host.agents.stop("owner", "enough")
    assert "owner" in await exit_of_owned
    with pytest.raises(AgentNotFound):
        await host.agents.get("owned").sell()
    with pytest.raises(ClusterAtCapacity):
        await host.agents.start(Shop, "big", resources={"memory_mb": 1e12})


async def test_one_class_after_the_other_needs_no_registering(
    quorate_cluster: RunningCluster,
) -> None:
    """What a host runs is known to the cluster a moment after the first start of a class."""
    (host,) = quorate_cluster.hosts.values()

    for number, cls in enumerate((Shop, Scribe, Starts)):
        await host.agents.start(cls, f"agent:{number}")
    assert host.agents.count("agent:") == 3


@pytest.mark.quorate(hosts=2, agents=[Shop])
async def test_the_marker_says_how_many_hosts(quorate_cluster: RunningCluster) -> None:
    a, b = quorate_cluster.hosts.values()
    await a.agents.start(Shop, "shop", hints={"host": "b"})
    assert await b.agents.get("shop").sell() == 1
