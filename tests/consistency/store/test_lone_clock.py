"""A single host that started with a wrong clock writes again once the clock is corrected."""

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.versions.hlc import ClockAhead
from tests.hosts.runs.hosts import set_clocks
from tests.scenarios import FAST, run_scenario


async def update_after_correction(inject_bug):
    async with VirtualCluster.local(1, **FAST) as cluster:
        await (
            cluster.hosts["a"]
            .store("s", consistency="eventual")
            .put("key", 1, consistency="strong")
        )
        await cluster.kill("a")
        set_clocks(cluster, -600)
        host = await cluster.restart("a")
        store = host.store("s", consistency="eventual")
        with pytest.raises(ClockAhead):
            await store.put("key", 2)
        if inject_bug:
            host.runtime.stores.replica.hlc.walls_agree = lambda: False
        set_clocks(cluster, 600)
        await store.put("key", 3)
        return await store.get("key")


def test_a_corrected_clock_is_followed():
    assert run_scenario(update_after_correction(inject_bug=False)) == 3


def test_injected_bug_the_host_waits_for_peers_to_agree():
    with pytest.raises(ClockAhead):
        run_scenario(update_after_correction(inject_bug=True))
