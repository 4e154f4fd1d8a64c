"""Every token of three host processes is changed under load, and no call fails."""

import asyncio
from contextlib import AsyncExitStack

import aiohttp
import pytest

import quorate
from quorate.hosts.cli.client import AdminClient, Problem
from quorate.hosts.settings.roles import ROLES
from tests.hosts.client.cluster_support import PATIENT, TOKEN, hosts, ports, scenario, until
from tests.live.three_hosts import ThreeHosts

pytestmark = pytest.mark.processes


def token_of(role, version):
    return f"the-long-secret-{role}-{version}"


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    write_tokens(tmp_path, "old")
    monkeypatch.setenv("QUORATE_TOKEN", token_of("read", "old"))
    with ThreeHosts(
        tmp_path, *(f"--{role}-token-file={tmp_path / role}" for role in ROLES)
    ) as made:
        yield made


def write_tokens(folder, *versions):
    for role in ROLES:
        (folder / role).write_text("".join(f"{token_of(role, name)} {name}\n" for name in versions))


@scenario
async def test_every_token_changes_under_load(cluster, tmp_path):
    def logged(text):
        return sum(host.log.read_text().count(text) for host in cluster.hosts.values())

    async def load(role, version, address, reloads):
        """Call until the hosts have reloaded this many files each, and return the writes."""
        token, writes = token_of(role, version), 0
        async with quorate.connect(address, token=token, **PATIENT) as client:
            while logged("reloaded the token file") < 3 * reloads or not writes:
                await AdminClient(address, token, 60).ask("GET", "/v1/kv")
                await (client.kv.get("n") if role == "read" else client.kv.increment("n"))
                writes += 1
            await client.kv.get("n")
            assert client.statistics()["connections_total"] == 1
        return 0 if role == "read" else writes

    def loads(version, reloads):
        return asyncio.gather(
            *(load(role, version, at, reloads) for role in ROLES for at in admins)
        )

    admins, leaked = cluster.address.split(","), token_of("admin", "old")
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        forgotten = await enter(quorate.connect(cluster.address, token=leaked, **PATIENT))
        http = await enter(aiohttp.ClientSession(headers={"Authorization": f"Bearer {leaked}"}))
        watch = await http.get(f"http://{admins[0]}/v1/watch?prefix=other")
        write_tokens(tmp_path, "old", "new")
        writes = await loads("old", len(ROLES))
        write_tokens(tmp_path, "new")
        writes += await loads("new", 2 * len(ROLES))

        await until(lambda: forgotten.statistics()["host"] is None)
        with pytest.raises(aiohttp.ClientError):
            await watch.read()
        assert (await http.get(f"http://{admins[0]}/v1/kv")).status == 401
        token = token_of("operate", "new")
        client = await enter(quorate.connect(cluster.address, token=token, **PATIENT))
        assert await client.kv.get("n") == sum(writes)
        await client.request("snapshots.create")
        await AdminClient(cluster.address, token, 60).ask("POST", "/v1/snapshots")
        await until(lambda: logged("with the token 'new' of operate") == 2)
    assert not logged("long-secret") and not logged("stay in use")


@scenario
async def test_a_command_tries_the_next_host_after_a_401():
    async with hosts(admin_token=TOKEN * 2) as first, hosts(admin_token=TOKEN) as second:
        addresses = f"{ports(first)},{ports(second)}"
        await AdminClient(addresses, TOKEN, 60).ask("POST", "/v1/snapshots")
        with pytest.raises(Problem) as refusal:
            await AdminClient(addresses, "wrong", 60).ask("GET", "/v1/kv")
        assert refusal.value.body["status"] == 401
