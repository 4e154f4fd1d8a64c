"""Release 0.3.0 reads the values that have unset fields or reordered dicts."""

import asyncio

import pytest

import quorate
from quorate.core.wire.port_allocator import free_addresses
from tests.core.typed.test_details import Address, Query
from tests.hosts.client.cluster_support import hosts, scenario
from tests.live.releases import run_python, source_tree
from tests.live.test_old_peers import started

pytestmark = pytest.mark.processes

V0_3_0 = "650d17a1"
ADDRESS = Address(scores={"b": 1, "a": 2})
OLD_CLIENT = """
import asyncio, dataclasses, sys, quorate

@dataclasses.dataclass
class Query:
    order_by: dict[str, int]

async def main():
    async with quorate.connect(sys.argv[1], timeout=60) as client:
        print(await client.agents.get("homes").find())
        print((await client.queue("q").get("job")).value)
        await client.kv.cas("k", 1, expected=await client.kv.get("k", type=Query))

asyncio.run(main())
"""


class Homes(quorate.Agent):
    async def find(self) -> Address:
        return ADDRESS


@scenario
async def test_an_old_client_reads_and_compares_them():
    async with hosts() as cluster:
        host = cluster.hosts["a"]
        await host.agents.start(Homes, "homes")
        await host.queue("q").put(ADDRESS, request_id="job")
        await host.kv.put("k", Query(ADDRESS.scores))
        words = "-c", OLD_CLIENT, host.admin_address
        process = await asyncio.to_thread(run_python, source_tree(V0_3_0), *words)
        assert process.returncode == 0, process.stderr
        assert process.stdout.splitlines() == [str(dict(sorted(ADDRESS)))] * 2
        assert await host.kv.get("k") == 1


@scenario
async def test_an_old_host_reads_and_compares_them(tmp_path):
    (admin,) = free_addresses(1)
    with started(source_tree(V0_3_0), "host", tmp_path / "a", admin) as process:
        assert await asyncio.to_thread(process.stdout.readline)
        async with quorate.connect(admin, timeout=60) as client:
            assert await client.agents.get("mirror").echo(ADDRESS) == ADDRESS.model_dump()
            await client.kv.put("k", Query({"b": 1, "a": 2}))
            await client.kv.cas("k", Query({"b": 1, "a": 2}), expected=await client.kv.get("k"))
            await client.kv.cas("k", 1, expected=Query({"a": 2, "b": 1}))
