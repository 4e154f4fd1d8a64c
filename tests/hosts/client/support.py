"""Code that is shared by the tests of this folder."""

import shutil
from contextlib import asynccontextmanager

import quorate
import quorate.sync
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.topics import attempts, rows
from tests.hosts.client.cluster_support import AGAIN
from tests.scenarios import FAST


def watch(side, **options):
    return side.topic("t").watch(group="g", after=0, **options)


async def publish(side, *values):
    for value in values:
        await side.topic("t").publish("s", value, consistency="strong", retry=AGAIN)


def open_claims(host):
    return [
        attempts.read_claim(one)
        for one in rows.under(host.runtime.group.machine, rows.CLAIM).values()
    ]


async def dead(side):
    return {one.message.value: one.attempts for one in await side.topic("t").dead_letters()}


SETTINGS = {**FAST, "timeout_s": 60, "stop_timeout_s": 1, "drain_timeout_s": 0.5}


class Site:
    """Host a at fixed addresses. What happens after `checkpoint` is lost in `strike`."""

    def __init__(self, cluster, disaster):
        self.cluster, self.disaster, self.folder = cluster, disaster, cluster.folder
        self.admin = free_addresses(1)[0]

    @property
    def host(self):
        return self.cluster.hosts["a"]

    async def start(self, **settings):
        await self.cluster.restart("a", admin=self.admin, **settings)
        await self.host.ready(60)

    async def checkpoint(self):
        if self.disaster == "restore":
            await self.host.backup(self.folder / "backup")
        elif self.disaster != "wipe":
            await self.cluster.stop_host("a")
            shutil.copytree(self.folder / "a", self.folder / "copy")
            await self.start()

    async def strike(self):
        await self.cluster.stop()
        shutil.rmtree(self.folder / "a")
        listen = self.cluster.peers["a"]
        if self.disaster == "restore":
            quorate.restore(self.folder / "backup", [self.folder / "a"], peers={"a": listen})
        elif self.disaster != "wipe":
            shutil.move(self.folder / "copy", self.folder / "a")
        if self.disaster == "recover":
            quorate.recover(self.folder / "a")
        await self.start(peers={}, listen=listen)


@asynccontextmanager
async def site_of(folder, disaster):
    size = 3 if disaster == "recover" else 1
    async with quorate.Cluster.local(size, folder=folder, **SETTINGS) as cluster:
        site = Site(cluster, disaster)
        await site.start()
        yield site
