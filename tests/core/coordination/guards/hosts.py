"""Three hosts in virtual time, for the tests of limits and breakers."""

import asyncio
import inspect

from quorate.chaos.virtual.cluster import VirtualCluster
from tests.scenarios import FAST, run_scenario


def scenario(test):
    """Wrap an `async def` test, which may take any of the arguments `cluster`, `a`, `b` and `c`."""

    async def main():
        async with VirtualCluster.local(3, **FAST) as cluster:
            known = {"cluster": cluster, **cluster.hosts}
            await test(*(known[name] for name in inspect.signature(test).parameters))

    return lambda: run_scenario(main())


def now():
    return asyncio.get_running_loop().time()


def cut_off(cluster, host):
    for link in cluster.world.network.of(host.id):
        cluster.world.network.block(link, 0.1)


def heal(cluster):
    cluster.world.network.heal()
