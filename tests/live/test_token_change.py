"""Every token of three host processes is changed under load, and no call fails."""

import asyncio
import os
import subprocess
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
import pytest

import quorate
from quorate.hosts.cli.client import AdminClient, Problem
from quorate.hosts.settings.roles import ROLES
from tests.hosts.client.cluster_support import PATIENT, TOKEN, hosts, ports, scenario, until
from tests.hosts.server.support import command
from tests.live.examples_support import EXAMPLES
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
    assert not logged("long-secret") and not logged("is faulty")


@scenario
async def test_a_command_tries_the_next_host_after_a_401():
    async with hosts(admin_token=TOKEN * 2) as first, hosts(admin_token=TOKEN) as second:
        addresses = f"{ports(first)},{ports(second)}"
        await AdminClient(addresses, TOKEN, 60).ask("POST", "/v1/snapshots")
        with pytest.raises(Problem) as refusal:
            await AdminClient(addresses, "wrong", 60).ask("GET", "/v1/kv")
        assert refusal.value.body["status"] == 401


async def status_of(host, token, path="/v1/members"):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    async with aiohttp.request("GET", f"http://{host.admin_address}{path}", headers=headers) as got:
        return got.status


async def until_status(host, token, status):
    while await status_of(host, token) != status:  # noqa: ASYNC110 - the host polls its files
        await asyncio.sleep(0.1)


@scenario
async def test_the_api_stays_closed_without_its_last_token(tmp_path):
    (file := tmp_path / "admin").write_text(TOKEN)
    settings = {"admin": "127.0.0.1:0", "admin_token_files": {"admin": str(file)}, "timeout_s": 60}
    async with quorate.Host.open(tmp_path / "a", **settings) as host:
        assert await status_of(host, TOKEN) == 200
        file.write_text("short")
        await until(lambda: host.survey.token_problems)
        assert "token_file" in [problem.kind for problem in (await host.health()).problems]
        assert [await status_of(host, token) for token in (TOKEN, "short", "")] == [401] * 3
        file.write_text("")
        await until(lambda: not host.survey.token_problems)
        assert await status_of(host, "") == 401
    async with quorate.Host.open(tmp_path / "a", **settings) as host:
        assert [await status_of(host, token) for token in (TOKEN, "")] == [401] * 2


@scenario
async def test_the_callers_of_the_examples_work_while_a_token_changes(tmp_path, monkeypatch):
    def distribute(text):
        (tmp_path / "certs/read.token").write_text(text)
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        env = {**os.environ, "HOSTS": "a", "PATH": path}
        subprocess.run(["sh", EXAMPLES / "operate/keys.sh"], cwd=tmp_path, env=env, check=True)

    def credentials():
        return [(tmp_path / f"{name}/read.token").read_text() for name in ("prometheus", "a")]

    old, new = (f"{token_of('read', name)} {name}\n" for name in ("old", "new"))
    (tmp_path / "certs").mkdir()
    distribute(old)
    files = {"read": str(tmp_path / "a/read.token")}
    async with quorate.Host.open(
        tmp_path / "data", admin="127.0.0.1:0", admin_token_files=files, timeout_s=60
    ) as host:
        for text, removed in ((old + new, None), (new + old, None), (new, token_of("read", "old"))):
            before = credentials()
            await asyncio.to_thread(distribute, text)
            await until_status(host, token_of("read", "new"), 200)
            await until_status(host, removed, 401)
            # A caller may get its file later than the host does.
            for scraped_with, listed in (before, credentials()):
                assert await status_of(host, scraped_with.strip(), "/metrics") == 200
                monkeypatch.setenv("QUORATE_TOKEN", listed)
                assert await command(host.admin_address, "member list") == 0
