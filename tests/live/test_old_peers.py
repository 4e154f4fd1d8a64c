"""Hosts and clients work with the real ones of the previous release, and refuse earlier ones."""

import asyncio
import subprocess
import sys
from contextlib import asynccontextmanager
from enum import Enum
from typing import Any

import pytest

import quorate
from quorate.chaos.process.environment import child_environment
from quorate.core.version import COMMAND_VERSION_MIN, PREVIOUS_RELEASE
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.client.frames import PROTOCOL
from tests.hosts.client.cluster_support import PATIENT, hosts, ports, scenario
from tests.live import release_peer
from tests.live.releases import PREVIOUS, run_python, source_tree

pytestmark = pytest.mark.processes

REFUSED = ("c28c9a2", "faa06acc", "f6475690", "650d17a1", "16949e80")


@asynccontextmanager
async def host_of(commit, folder, *limit):
    """Run a host of a release, and yield its admin address."""
    tree = source_tree(commit)
    (address,) = free_addresses(1)
    command = [sys.executable, release_peer.__file__, "host", folder, address, *limit]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    process = await asyncio.create_subprocess_exec(
        *command, cwd=tree, env=child_environment(tree), **pipes
    )
    try:
        assert await process.stdout.readline()
        yield address
    finally:
        process.kill()
        await process.communicate()


async def run_client(commit, function, address):
    words = release_peer.__file__, function, address
    process = await asyncio.to_thread(run_python, source_tree(commit), *words)
    assert process.returncode == 0, process.stderr
    return process.stdout


class Status(Enum):
    PAID = "paid"


async def write_marked(side):
    await side.kv.put("marked", ((3, 7), Status.PAID))
    await side.kv.put("large", ((3, 7), Status.PAID, bytes(2 << 20)))
    await side.store("marked").put("key", ((3, 7), Status.PAID))
    assert await side.kv.get("marked", type=tuple[Any, Status]) == ((3, 7), Status.PAID)


@scenario
async def test_a_client_of_the_previous_release_works_with_a_host():
    async with hosts() as cluster:
        host = cluster.hosts["a"]
        await host.agents.start(release_peer.Mirror, "mirror")
        await run_client(PREVIOUS, "use_everything", host.admin_address)
        assert await host.kv.get("lasting") == 1
        await host.kv.put("zoned", release_peer.ZONED)
        await host.kv.put("noon", release_peer.ZONED.timetz())
        await run_client(PREVIOUS, "read_zoned", host.admin_address)
        assert (await host.kv.get("zoned")).hour == 13
        await write_marked(host)
        await run_client(PREVIOUS, "read_marked", host.admin_address)


@pytest.mark.parametrize("version", [COMMAND_VERSION_MIN, COMMAND_VERSION_MIN - 1])
@scenario
async def test_a_client_works_with_a_host_of_the_previous_release(tmp_path, version):
    async with host_of(PREVIOUS, tmp_path / "a", str(version)) as address:
        await release_peer.use_everything(address)
        async with quorate.connect(address, **PATIENT) as client:
            await release_peer.use_safe_defaults(client)
            if version == COMMAND_VERSION_MIN:  # before it, a host compares bytes
                await write_marked(client)
                await run_client(PREVIOUS, "read_marked", address)
            result = await client.kv.txn(quorate.If(), quorate.Then(quorate.get_prefix("row/")))
            (rows,) = result.results
            assert (rows.after is None) == (len(rows) == 1100), "a cut range must say so"


@pytest.mark.heavy_if(lambda commit: commit != "16949e80")
@pytest.mark.parametrize("commit", REFUSED)
@scenario
async def test_an_earlier_client_is_told_at_once_to_upgrade(commit, caplog):
    async with hosts() as cluster:
        output = await run_client(commit, "connect", ports(cluster))
    assert output.startswith("ConfigError")
    assert "use the release that the hosts have" in output
    assert "is too old for host 'a'" in caplog.text
    assert f"upgrade the client to {PREVIOUS_RELEASE} or later" in caplog.text


@pytest.mark.heavy_if(lambda commit: commit != "16949e80")
@pytest.mark.parametrize("commit", REFUSED)
@scenario
async def test_a_client_refuses_an_earlier_host_and_uses_a_newer_one(commit, tmp_path):
    async with host_of(commit, tmp_path / "a") as old, hosts() as cluster:
        with pytest.raises(quorate.ConfigError) as raised:
            await quorate.connect(old, **PATIENT | {"timeout": 600}).start()
        assert f"{old}: it does not speak {PROTOCOL}" in str(raised.value)
        assert f"upgrade the hosts to {PREVIOUS_RELEASE} or later" in str(raised.value)

        async with quorate.connect(f"{old},{ports(cluster)}", **PATIENT) as client:
            await client.kv.put("k", 1)
        assert await cluster.hosts["a"].kv.get("k") == 1
