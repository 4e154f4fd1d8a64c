"""Keys, names, locks and leases, through calls by name and through their commands."""

import pytest

import quorate
from quorate import Host
from tests.hosts.cli.support import Capture, Shell, in_shell
from tests.hosts.client.cluster_support import PATIENT, hosts, ports, scenario


@scenario
async def test_a_client_uses_the_group_by_name() -> None:
    async with hosts() as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        receipt = await client.request("kv.put", key="k", value=b"\0", version=0)
        with pytest.raises(quorate.CompareFailed, match="wanted version 0") as failed:
            await client.request("kv.put", key="k", value=None, version=0)
        assert failed.value.present == 1
        with pytest.raises(quorate.UsageError, match="only over HTTP"):
            await client.request("kv.delete", key="k", if_match='"0"')
        assert (await client.request("kv.get", key="k"))["value"] == b"\0"
        await client.request("kv.delete", key="k", revision=receipt["revision"])
        assert (await client.request("kv.list"))["records"] == []
        async with client.lock("door") as held:
            (lock,) = (await client.request("locks.list"))["locks"]
            assert (lock["name"], lock["token"]) == ("door", held.token)


@pytest.mark.runner(run=in_shell, forward=["capsys"])
async def test_the_command_grants_renews_and_revokes_a_lease(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    assert await shell.run("lease", "grant", "600", "--request-id", "r") == 0
    lease = shell.out.strip()
    assert await shell.run("lease", "grant", "600", "--request-id", "r") == 0
    assert shell.out.strip() == lease
    assert await shell.run("lease", "keep", lease) == 0
    assert await shell.run("lease", "revoke", lease) == 0
    assert await shell.run("lease", "keep", lease) == 1
    assert "is gone" in shell.err


@pytest.mark.runner(run=in_shell, forward=["capsys"])
async def test_the_command_looks_up_a_name(shell: Shell, host: Host, /, capsys: Capture) -> None:
    assert await shell.run("whereis", "db/main") == 1
    await host.registry.register("db/main", "port 5432")
    assert await shell.run("whereis", "db/main") == 0
    assert "port 5432" in shell.out
    assert await shell.run("register", "db/main", '"port 5433"', "0") == 1
    assert await shell.run("unregister", "db/main") == 0
    assert await shell.run("register", "db/main", '"port 5433"', "0") == 0
    assert await shell.run("whereis", "db/main") == 0
    assert "port 5433" in shell.out


@pytest.mark.runner(run=in_shell, forward=["capsys"])
async def test_the_command_reads_extends_and_watches_a_ttl(
    shell: Shell, host: Host, /, capsys: Capture
) -> None:
    await host.kv.put("a/b", 1, ttl=600)
    assert await shell.run("kv", "extend", "a/b", "6000") == 0
    assert await shell.run("kv", "ttl", "a/b") == 0
    assert 600 < float(shell.out) <= 6000
    start = (await host.kv.put("a/b", 1, ttl=0.5)).revision + 1
    assert await shell.run("kv", "watch", "--from-revision", str(start), "--count", "1") == 0
    assert shell.out.split()[1:] == ["delete", "a/b", "(expired)"]
    async with quorate.connect(host.admin_address, **PATIENT) as client:
        assert (await anext(client.kv.watch(after=start))).meta == "expired"
    assert await shell.run("kv", "ttl", "a/b") == 1
