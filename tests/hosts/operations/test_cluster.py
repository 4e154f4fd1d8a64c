"""The operations on members and stores work from a client and from the command line."""

import json

import pytest

import quorate
from tests.hosts.cli.support import Capture, Shell, in_shell
from tests.hosts.client.cluster_support import PATIENT, scenario
from tests.hosts.server.real_hosts import added, served


@scenario
async def test_a_client_inspects_the_cluster_and_its_stores() -> None:
    async with served() as host, quorate.connect(host.admin_address, **PATIENT) as client:
        await host.store("s", consistency="eventual").put("first", 1)
        put = await client.request("stores.put", store="s", key="k", value=b"\0")
        entry = await client.request("stores.get", store="s", key="k", session=put["session"])
        assert (entry["value"], entry["version"]) == (b"\0", put["version"])
        assert (await client.request("stores.conflicts", store="s"))["conflicts"] == []
        await client.request("snapshots.create")
        for name, field in {
            "stores.list": "ring",
            "partition.status": "reaches_quorum",
            "members.list": "members",
            "cluster.status": "leader_admin",
            "cluster.reachability": "a",
            "cluster.overview": "role",
            "cluster.statistics": "agents",
            "health.get": "level",
            "health.live": "live",
            "snapshots.list": "snapshots",
        }.items():
            assert field in await client.request(name), name
        with pytest.raises(quorate.NotFound):
            await client.request("stores.keys", store="other")


@pytest.mark.runner(run=in_shell, forward=["capsys"])
async def test_a_learner_is_promoted(shell: Shell, host: quorate.Host, /, capsys: Capture) -> None:
    async with added(host, "b"):
        for _ in range(2):
            assert await shell.run("member", "promote", "b", "--request-id", "once") == 0
            assert shell.out == "b is a voter\n"
        assert host.members.get("b").role == "voter"
        assert await shell.run("member", "promote", "nobody") == 1


@pytest.mark.runner(run=in_shell, forward=["capsys"])
async def test_a_promoted_key_continues_a_session(
    shell: Shell, host: quorate.Host, /, capsys: Capture
) -> None:
    await host.store("s", consistency="eventual").put("first", 1)
    assert await shell.run("store", "put", "s", "k", "1", "--json") == 0
    options = (f"--session={json.loads(shell.out)['session']}", "--request-id=once", "--json")
    assert await shell.run("store", "promote", "s", "k", *options) == 0
    assert json.loads(shell.out)["achieved"] == "strong"
    assert await shell.run("store", "promote", "s", "k", "--session=Zm9yZ2Vk") != 0


@pytest.mark.runner(run=in_shell, forward=["capsys"])
async def test_the_counters_are_printed(
    shell: Shell, host: quorate.Host, /, capsys: Capture
) -> None:
    assert await shell.run("statistics") == 0
    assert {"agents", "admin"} <= json.loads(shell.out).keys()
