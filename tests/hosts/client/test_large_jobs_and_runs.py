"""Large runs, calls and jobs through a client and over HTTP."""

import asyncio
import os

import aiohttp
import pytest

import quorate
from quorate.hosts.cli.deploy_check.backup_runs import snapshot_of
from quorate.hosts.cli.deploy_check.check import RunCheck
from tests.hosts.client.cluster_support import AGAIN, PATIENT, connected, hosts, scenario

pytestmark = pytest.mark.processes

SIZE_BYTES = 32 << 20 if os.environ.get("QUORATE_SOAK") else 1_100_000


async def reverse(data):
    return data[::-1]


class Mirror(quorate.Agent):
    turn_timeout_s = 120

    async def echo(self, data):
        return data

    @quorate.durable
    async def reflect(self, data):
        return await quorate.step("reverse", reverse, data)

    @quorate.durable
    async def hold(self, data):
        if await quorate.step("reverse", reverse, data) == data[::-1] and len(data) > 1 << 20:
            await quorate.step("intact", reverse, b"")
        await quorate.receive("go")


@scenario
async def test_runs_and_jobs_through_a_host_that_does_not_have_the_agent():
    data = os.urandom(SIZE_BYTES)
    async with hosts(3) as cluster:
        await cluster.hosts["c"].agents.start(Mirror, "mirror", hints={"host": "c"})
        async with quorate.connect(cluster.hosts["a"].admin_address, **PATIENT) as client:
            mirror, queue = client.agents.get("mirror"), client.queue("q")
            assert await mirror.echo(data) == data
            assert await mirror.reflect(data) == data[::-1]
            assert await (await client.runs.start(mirror.reflect(data), retry=AGAIN)) == data[::-1]
            job = await queue.put(data, retry=AGAIN)
            assert [one.size_bytes for one in await queue.list()] == [SIZE_BYTES + 5]
            worker = asyncio.ensure_future(queue.work(reverse, ttl=120))
            assert await job == data[::-1]
            worker.cancel()
            await asyncio.wait([worker])


@scenario
async def test_http_lists_the_size_of_a_job_and_gives_its_value_to_a_worker():
    async with connected() as (host, _), aiohttp.ClientSession() as http:
        await host.queue("q").put("x" * 1_100_000)
        url = f"http://{host.admin_address}/v1/queues/q"
        (listed,) = (await (await http.get(f"{url}/jobs")).json())["jobs"]
        assert (listed["value"], listed["value_cut"]) == ("a large value of 1,100,005 bytes", True)
        taken = await (await http.post(f"{url}/jobs:take", json={})).json()
        assert taken["job"]["value"] == "x" * 1_100_000


@scenario
async def test_run_check_replays_large_arguments_and_step_results(tmp_path):
    async with connected() as (host, _):
        mirror = await host.agents.start(Mirror, "mirror")
        run = await host.runs.start(mirror.hold(os.urandom(1_100_000)))
        async for step in run.watch():
            if step.value == b"":
                break
        await host.backup(tmp_path / "backup")
    with snapshot_of(tmp_path / "backup") as snapshot:
        report = await RunCheck([Mirror]).of(snapshot)
    assert (report.passed, report.suspended, report.not_checked) == (1, [], [])
