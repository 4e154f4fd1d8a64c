"""A worker that only uses HTTP is a member of a consumer group."""

import asyncio
import json
from contextlib import asynccontextmanager

import aiohttp
import pytest

from quorate.hosts.cli.main import _command
from quorate.hosts.cli.parser import build
from quorate.hosts.topics import rows
from tests.hosts.client.cluster_support import hosts, ports, scenario, until
from tests.hosts.client.support import dead, open_claims, publish, watch

pytestmark = pytest.mark.sockets

NOTHING = {"message": None, "token": None}


class Worker:
    def __init__(self, http):
        self._http = http

    async def __call__(self, host, verb, *, status=200, wait_s=60, **body):
        url = f"http://{host.admin_address}/v1/topics/t/messages:{verb}?timeout={wait_s}"
        async with self._http.post(url, json=body) as answer:
            assert answer.status == status, await answer.text()
            return await answer.json(content_type=None)

    async def take(self, host, **options):
        taken = await self(host, "take", group="g", after=0, delay=0, **options)
        return taken["message"]["value"], taken["token"]


@asynccontextmanager
async def served(count=1):
    async with hosts(count) as cluster, aiohttp.ClientSession() as http:
        yield cluster, Worker(http)


@scenario
async def test_releases_and_repeated_reports_use_no_extra_attempts():
    async with served() as (cluster, worker):
        host = cluster.hosts["a"]
        assert await worker(host, "take", group="g", wait_s=0.05) == NOTHING
        await publish(host, "bad")
        for verb, more in (("release", {}), ("release", {"delay": 0.05}), ("fail", {})):
            _, token = await worker.take(host, tries=2)
            for _ in range(2):
                await worker(host, verb, token=token, **more)
        _, last = await worker.take(host, tries=2)
        await worker(host, "fail", token=token)
        assert [one.attempts for one in open_claims(host)] == [2]
        await worker(host, "fail", token=last, reason="no address")
        assert (await host.topic("t").dead_letters())[0].why == "no address"
        await publish(host, "final", {"bytes": b"\0"})
        await worker(host, "fail", token=(await worker.take(host))[1], again=False)
        value, token = await worker.take(host)
        assert value == {"bytes": {"$bytes": "AA=="}}
        for verb in ("extend", "done", "done"):
            await worker(host, verb, token=token)
        assert (open_claims(host), await dead(host)) == ([], {"bad": 2, "final": 1})
        await publish(host, "purged")
        _, token = await worker.take(host)
        await host.topic("t").purge()
        await worker(host, "extend", token=token, status=410)


@scenario
async def test_a_take_outlives_its_host_and_an_expired_one_goes_to_another_member():
    async with served(3) as (cluster, worker):
        a, b, c = cluster.hosts.values()
        await publish(a, "finished", "abandoned")
        _, finished = await worker.take(a, ttl=120)
        _, abandoned = await worker.take(b, ttl=0.5)
        loop = watch(c)
        assert (await anext(loop)).value == "abandoned"
        await worker(c, "extend", token=abandoned, status=410)
        await loop.done()
        await cluster.kill("a")
        await publish(b, "after the failover")
        await worker(b, "done", token=finished)
        assert (await worker.take(c))[0] == "after the failover"
        assert len(open_claims(c)) == 1


@scenario
async def test_waiting_workers_share_messages_and_learn_of_dropped_ones():
    async with served() as (cluster, worker):
        host = cluster.hosts["a"]
        taking = asyncio.gather(*(worker.take(host) for _ in range(4)))
        await publish(host, *range(4))
        assert sorted(value for value, _ in await taking) == [0, 1, 2, 3]
        await publish(host, "dropped", "last")
        await host.topic("t", messages_max=1).info()
        await until(lambda: len(rows.under(host.runtime.group.machine, rows.MESSAGE)) == 1)
        await worker(host, "take", group="g", status=410)
        assert (await worker.take(host))[0] == "last"


@scenario
async def test_the_command_and_mistakes(capsys):
    async def command(*words):
        parsed = build().parse_args(["topic", *words, "--admin", ports(cluster), "--json"])
        assert await _command(parsed) == 0
        return json.loads(capsys.readouterr().out)

    async with served() as (cluster, worker):
        await publish(host := cluster.hosts["a"], "one")
        token = (await command("take", "t", "g", "--after", "0"))["token"]
        for wrong in ("", "x", "é", "AAAA", token[:-8]):
            await worker(host, "done", token=wrong, status=400)
        for wrong in ({"group": "a*"}, {"ttl": 0.1}, {"tries": 0}, {"after": "x"}, {"delay": -1}):
            await worker(host, "take", **{"group": "g", **wrong}, status=400)
        await command("fail", "t", token, "--reason", "no", "--no-again")
        assert await dead(host) == {"one": 1}
