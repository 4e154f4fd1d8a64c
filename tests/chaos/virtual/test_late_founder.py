"""An initial host that has never arrived does not hold back the command version."""

import asyncio
from contextlib import asynccontextmanager

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group.command_versions import COMMANDS, CommandVersions
from quorate.core.version import COMMAND_VERSION, PREVIOUS_RELEASE
from tests.scenarios import FAST


@asynccontextmanager
async def two_of_three():
    cluster = VirtualCluster.local(3, found=True, **FAST)
    cluster.hosts = {host_id: cluster.make(host_id) for host_id in "ab"}
    async with cluster:
        yield cluster


async def test_a_new_cluster_starts_at_the_current_version_and_admits_the_late_host():
    async with two_of_three() as cluster:
        await cluster.hosts["b"].kv.put("key", 1, retry=3)
        await asyncio.sleep(1)
        assert cluster.hosts["b"].status()["command_version"] == COMMAND_VERSION
        late = await cluster.restart("c")
        await late.ready(30)
        assert await late.kv.get("key") == 1
        await asyncio.sleep(10)
        assert await late.health()


async def test_a_late_host_of_an_older_release_is_rejected_with_the_reason(monkeypatch):
    announcement = CommandVersions.announcement

    def old_on_c(self):
        return announcement(self) | ({COMMANDS: 4} if self._group.host_id == "c" else {})

    monkeypatch.setattr(CommandVersions, "announcement", old_on_c)
    async with two_of_three() as cluster:
        await asyncio.sleep(1)
        await cluster.restart("c")
        await asyncio.sleep(5)
        a = cluster.hosts["a"]
        assert f"cluster to {PREVIOUS_RELEASE} first" in a.runtime.group.versions.rejected["c"]
        await a.kv.put("key", 1, retry=3)
