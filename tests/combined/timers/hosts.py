"""A cluster in virtual time whose hosts have their own wall clocks, and faults for it."""

import asyncio
from collections import defaultdict
from dataclasses import replace

from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.runs.hosts import pause

DAY_S = 86_400


class SkewedClock:
    def __init__(self, clock, skews_s, host_id):
        self._clock, self._skews_s, self._host_id = clock, skews_s, host_id

    def wall(self):
        return self._clock.wall() + self._skews_s[self._host_id]

    def __getattr__(self, name):
        return getattr(self._clock, name)


class SkewedCluster(VirtualCluster):
    """`skews_s[host_id]` is how far that host's wall clock is ahead."""

    classes = ()

    def __init__(self, *args, **options):
        self.skews_s = defaultdict(float)
        super().__init__(*args, **options)

    def make(self, host_id, **more):
        host = super().make(host_id, **more)
        host.dependencies = replace(
            host.dependencies, clock=SkewedClock(self.incarnation, self.skews_s, host_id)
        )
        return host

    def true_time(self):
        return self.incarnation.wall()

    async def register(self, *classes):
        self.classes = classes
        for host in self.hosts.values():
            for one in classes:
                host.agents.register(one)
            await host.agents.ready()

    async def skew(self, who, by_s):
        """Set the clock of the "leader", of a "follower" or of "all"; 0 corrects every clock."""
        leader = (await self.leader()).id
        others = [one for one in self.hosts if one != leader]
        self.skews_s.clear()
        for host_id in {"leader": [leader], "follower": others[:1], "all": self.hosts}[who]:
            self.skews_s[host_id] = by_s

    async def change_leader(self):
        await (await self.leader()).transfer_leadership()

    async def restart_all(self, down_s=0.5):
        ids = list(self.hosts)
        for host_id in ids:
            await self.kill(host_id)
        await pause(down_s)
        await asyncio.gather(*map(self.restart, ids))
        await self.ready()
        await self.register(*self.classes)


def wrong_clock(who, by_s):
    async def fault(cluster, seconds):
        await cluster.skew(who, by_s)
        await pause(seconds)
        await cluster.skew(who, 0)

    return fault


def repeated(act, every_s):
    async def fault(cluster, seconds):
        until = cluster.true_time() + seconds
        while cluster.true_time() + every_s < until:
            await pause(every_s)
            await act(cluster)

    return fault


FAULTS = {
    "leader ahead": (3, wrong_clock("leader", 30 * DAY_S)),
    "leader behind": (3, wrong_clock("leader", -30 * DAY_S)),
    "follower ahead": (5, wrong_clock("follower", 30 * DAY_S)),
    "follower behind": (3, wrong_clock("follower", -30 * DAY_S)),
    "all ahead": (3, wrong_clock("all", 30 * DAY_S)),
    "all behind": (3, wrong_clock("all", -30 * DAY_S)),
    "only host ahead": (1, wrong_clock("all", 30 * DAY_S)),
    "leader changes": (3, repeated(SkewedCluster.change_leader, 1.5)),
    "restarts": (3, repeated(SkewedCluster.restart_all, 3)),
}
"""name -> (hosts, `await fault(cluster, seconds)`)"""
