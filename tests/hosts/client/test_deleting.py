"""Topics, limits, breakers and runs can be deleted from a client and over HTTP."""

import asyncio
import gc

import aiohttp
import pytest

from quorate.core.coordination.guards.circuit import Circuit
from quorate.core.coordination.guards.local_quota import LocalQuota
from quorate.core.errors import NotFound, Refused, UsageError
from quorate.hosts.cli.main import main
from quorate.hosts.client.consumer_groups import RemoteGroupConsumer
from tests import churn
from tests.hosts.client.cluster_support import connected, scenario
from tests.hosts.runs.support import Echo

pytestmark = pytest.mark.processes


@scenario
async def test_from_a_client_and_over_http():
    async with connected() as (host, client), aiohttp.ClientSession() as http:
        topic = client.topic("t", ttl=100)
        await topic.publish("n", 1)
        for path in ("t/messages", "t"):
            url = f"http://{host.admin_address}/v1/topics/{path}"
            async with http.delete(url, json={"pattern": "a"}) as got:
                assert got.status == 400
        assert await topic.purge() == 1
        assert [await topic.delete() for _ in range(2)] == [True, False]
        assert (await topic.info())["ttl"] == 100
        await client.limit("l", 5).take()
        assert await client.limit("l").delete()
        assert not await client.breaker("b").delete()
        await client.limit("l", 5).take()
        for path, expected in {
            "topics/t/messages": {"purged": 0},
            "topics/t": {"deleted": True},
            "limits/l": {"deleted": True},
            "breakers/b": {"deleted": False},
        }.items():
            async with http.delete(f"http://{host.admin_address}/v1/{path}") as got:
                assert await got.json(content_type=None) == expected


@scenario
async def test_runs_and_their_retention_from_a_client_and_the_command_line(capsys):
    async with connected() as (host, client):

        async def command(*words):
            arguments = ["run", *words, "--admin", str(host.admin_address)]
            return await asyncio.to_thread(main, arguments), capsys.readouterr().out.strip()

        await client.runs.set_retention(120, retry=2)
        with pytest.raises(UsageError):
            await client.runs.set_retention(1)
        assert await command("retention") == (0, "ended runs are kept for 120 s")
        assert await command("set-retention", "3600") == (0, "ended runs are kept for 3600 s")
        assert await client.runs.retention() == 3600
        echo = await host.agents.start(Echo, "echo")
        run = await client.runs.start(client.agents.get(Echo, "echo").wait())
        with pytest.raises(Refused):
            await run.delete()
        await run.send("go")
        await run
        assert [await run.delete(), await run.delete()] == [True, False]
        with pytest.raises(NotFound):
            run.describe()
        await (await host.runs.start(echo.echo(1), request_id="r"))
        assert await command("delete", "r") == (0, "deleted")
        assert await command("delete", "r") == (0, "it does not exist")


@scenario
async def test_a_client_frees_deleted_groups_and_guards():
    async with connected() as (_, client):
        await churn.topics(client, "x")
        await churn.guards(client, "x")

        def is_ours(thing):
            if type(thing) is RemoteGroupConsumer:
                return thing._link is client._parts.link
            return (
                type(thing) in (LocalQuota, Circuit) and thing._transport is client._parts.transport
            )

        while any(map(is_ours, gc.get_objects())):
            gc.collect()
            await asyncio.sleep(0.1)  # tidy-ok: no event reports that an object was freed
