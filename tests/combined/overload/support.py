"""Code that is shared by the tests of this folder."""

import os

from quorate.chaos.virtual.cluster import run
from tests.combined.overload.load import cluster_of, follower_of

VALUE = os.urandom(50_000)


def on_follower(scenario, hosts=3, bytes_per_s=1e6, **conditions):
    async def main():
        async with cluster_of(hosts, bytes_per_s, **conditions) as cluster:
            return await scenario(await follower_of(cluster), cluster)

    return run(main())
