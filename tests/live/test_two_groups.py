"""Two groups that have the names of their hosts, their addresses and their secret in common."""

import asyncio
from pathlib import Path

import pytest

import quorate
from quorate import Cluster, Host
from quorate.core.wire.port_allocator import free_ports
from quorate.hosts.node.bootstrap import bootstrap
from tests.hosts.client.cluster_support import until
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.processes


async def refuse_each_other(old: Host, new: list[Host]) -> None:
    """Until every host has heard why it cannot reach those of the other group."""
    pairs = [(old, host) for host in new] + [(host, old) for host in new]
    while not all(  # noqa: ASYNC110 - the story has its end
        "belongs to group" in str(one.runtime.mesh.reachability()[other.id]) for one, other in pairs
    ):
        await asyncio.sleep(0.05)


@pytest.mark.runner(run=run_real)
async def test_old_hosts_and_restored_ones_never_mix(tmp_path: Path) -> None:
    """One host of the old cluster still runs where the new ones expect a host of that name."""

    async with Cluster.local(3, folder=tmp_path / "old", **FAST) as old:
        a, b, c = old.hosts.values()
        await a.store("carts", consistency="eventual").put("ann", "old", wait_for=3)
        await a.backup(tmp_path / "all.backup")
        await old.kill(a)
        await old.kill(c)
        folders = [tmp_path / "new" / name for name in "abc"]
        quorate.restore(tmp_path / "all.backup", folders, peers=old.peers)
        new = [Host(f.name, data=f, peers=old.peers, **FAST) for f in folders if f.name != "b"]
        try:
            for host in new:
                await host.start()
            for host in new:
                await host.ready(120)
            await refuse_each_other(b, new)
            await new[0].kv.put("only", "new")
            await new[0].store("carts", consistency="eventual").put("ann", "new", wait_for=2)
            await b.store("carts", consistency="eventual").put("bob", "old")
            await asyncio.sleep(1)
            assert await b.store("carts", consistency="eventual").get("ann") == "old"
            assert await new[0].store("carts", consistency="eventual").get("bob") is None
            assert await b.kv.get("only", level="local") is None
        finally:
            for host in new:
                await host.stop(hand_over=False)


@pytest.mark.runner(run=run_real)
async def test_a_second_cluster_stops_and_does_not_start_again(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(bootstrap, "LISTEN_S", 0)
    first, second = (f"127.0.0.1:{port}" for port in free_ports(2))

    def host(folder: str, **settings) -> Host:
        listen = first if folder[0] == "a" else second
        return Host(folder[0], data=tmp_path / folder, listen=listen, **FAST, **settings)

    async with host("a") as a, host("b", join=first) as b:
        await b.ready(60)
        await b.kill()
        await a.kill()
    async with host("a-empty") as a:
        await a.ready(60)
        await a.kv.put("written", 1)
        async with host("b") as b:
            await asyncio.wait_for(asyncio.gather(a.wait_stopped(), return_exceptions=True), 60)
            assert "second cluster" in str(a.failure) and b.failure is None
            await b.kill()
    with pytest.raises(quorate.WrongDataFolder, match="second cluster"):
        await host("a-empty").start()
    (tmp_path / "a-empty/SECOND-CLUSTER").unlink()
    async with host("a-empty") as a:
        assert await a.kv.get("written", timeout=60) == 1


@pytest.mark.runner(run=run_real)
async def test_a_recovered_host_survives_the_return_of_an_old_member(tmp_path: Path) -> None:
    async with Cluster.local(3, folder=tmp_path, **FAST) as cluster:
        a, b, c = cluster.hosts.values()
        await a.kv.put("kept", 1)
        await cluster.kill(c)
        await cluster.stop_host(a)
        quorate.recover(a.data)
        async with Host("a", data=a.data, listen=cluster.peers["a"], **FAST) as alone:
            await until(lambda: "belongs to group" in str(b.runtime.mesh.reachability()["a"]))
            assert await alone.kv.get("kept", timeout=60) == 1
            assert "old_members" in [problem.kind for problem in (await alone.health()).problems]
            health = await b.health()
            assert "belongs to group" in str(health) and "`quorate recover`" not in str(health)


@pytest.mark.runner(run=run_real)
async def test_a_lone_host_survives_a_cluster_that_was_restored_from_it(tmp_path: Path) -> None:
    peers = {host: f"127.0.0.1:{port}" for host, port in zip("abc", free_ports(3), strict=True)}
    async with Host("a", data=tmp_path / "source", listen=peers["a"], **FAST) as source:
        await source.ready(60)
        await source.kv.put("kept", 1)
        await source.backup(tmp_path / "backup")
        quorate.restore(tmp_path / "backup", [tmp_path / host for host in peers], peers=peers)
        async with Host("b", data=tmp_path / "b", peers=peers, **FAST):
            await until(source.runtime.bootstrap.rivals)
            assert await source.kv.get("kept") == 1
