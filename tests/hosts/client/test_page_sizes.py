"""Pages are limited by bytes as well as by rows, and no row is lost at a page boundary."""

import asyncio
import json
from functools import partial

import aiohttp
import pytest

import quorate
from quorate import Agent, Cluster, LimitExceeded, durable
from quorate.core.calls import pagination
from quorate.hosts.cli.main import main
from quorate.hosts.client import values
from quorate.hosts.queues import job_service
from tests.hosts.server.real_hosts import patch_global

pytestmark = pytest.mark.processes

ROWS, TEXT, SMALL_BYTES = 12, "é" * 1500, 10_000
NAMES = [f"r/{number:02}" for number in range(ROWS)]


class Holder(Agent):
    kind = "Holder"

    async def keep(self, key: str) -> None:
        await self.state.put(key, TEXT)

    @durable
    async def fail(self) -> None:
        raise ValueError(TEXT)


def with_client(scenario, count):
    async def whole():
        async with Cluster.local(count, admin="127.0.0.1:0", timeout_s=60) as cluster:
            address = cluster.hosts["a"].admin_address
            async with quorate.connect(address, timeout=60, silence=60, ttl=120) as client:
                await scenario(cluster, client)

    asyncio.run(whole())


async def pages_of(read):
    found = [await read(after="", limit=1000)]
    while found[-1].after is not None:
        found.append(await read(after=found[-1].after, limit=1000))
    return found


def test_a_page_takes_what_fits_and_always_one_row():
    assert pagination.cut([b"x" * 900] * 3, 10, 2100) == ([b"x" * 900] * 2, True)
    assert pagination.cut([b"x" * 900] * 2, 10, 100) == ([b"x" * 900], True)
    assert pagination.cut("abc", 2) == (["a", "b"], True)
    assert pagination.cut("abc", 3) == (["a", "b", "c"], False)
    assert pagination.size_of({"k": ["é" * 100]}) > 200


@pytest.mark.parametrize("bug", [False, True])
def test_a_client_lists_more_than_one_message_holds(bug, monkeypatch):
    monkeypatch.setattr(values, "BODY_BYTES_MAX", 16 << 20)
    if bug:
        monkeypatch.setattr("quorate.core.machine.reads._size_of", lambda _: 0)
        monkeypatch.setattr("quorate.core.machine.reads._PAGE_SCAN_BYTES", None)

    async def scenario(cluster, client):
        for number in range(20):
            await cluster.hosts["a"].kv.put(f"big/{number:02}", bytes(1_000_000))
        if bug:
            with pytest.raises(LimitExceeded):
                await client.kv.range("big/", limit=1000)
            return
        assert [len(page) for page in await pages_of(client.kv.range)] == [14, 6]
        assert len([row async for row in client.kv.range("big/")]) == 20
        assert len(await client.kv.follow("big/")) == 20

        def without_a_loop():
            address = cluster.hosts["a"].admin_address
            with quorate.sync.connect(address, timeout=60, silence=60, ttl=120) as plain:
                return len(list(plain.kv.range("big/")))

        assert await asyncio.to_thread(without_a_loop) == 20

    with_client(scenario, 1)


async def fill(host):
    host.agents.register(Holder)
    await host.agents.ready(30)
    for name in NAMES:
        await host.kv.put(name, TEXT)
        await host.registry.register(name, "here", meta=TEXT)
        agent = await host.agents.start(Holder, name, meta=TEXT)
        await host.queue("q").put(TEXT, request_id=name)
        with pytest.raises(Exception, match="é"):
            await (await host.runs.start(agent.fail(), request_id=name))


def test_every_list_is_cut_on_every_transport(monkeypatch, capsys):
    monkeypatch.setattr(pagination, "PAGE_BYTES_MAX", SMALL_BYTES)
    monkeypatch.setattr(job_service, "PAGE_BYTES", SMALL_BYTES)
    monkeypatch.setattr("quorate.hosts.operations.pagination.LIST_BYTES_MAX", SMALL_BYTES)

    async def scenario(cluster, client):
        host = cluster.hosts["a"]
        await fill(host)
        for side in (host, client):
            for read, field in (
                (partial(side.kv.range, "r/"), "key"),
                (partial(side.registry.list, "r/*"), "name"),
                (side.agents.list, "name"),
                (side.runs.list, "id"),
                (side.queue("q").list, "id"),
            ):
                found = await pages_of(read)
                assert [getattr(row, field) for page in found for row in page] == NAMES
                assert max(map(len, found)) < ROWS, field
                if read == side.runs.list:  # only the handles count towards its size
                    assert len(await read()) == ROWS
                    continue
                with pytest.raises(LimitExceeded, match="async for"):
                    await read()
        async with aiohttp.ClientSession(f"http://{host.admin_address}") as http:
            for path, rows, field in (
                ("kv", "records", "key"),
                ("names", "names", "name"),
                ("agents", "agents", "name"),
                ("runs", "runs", "id"),
                ("queues/q/jobs", "jobs", "id"),
            ):
                after, names = "", []
                while after is not None:
                    async with http.get(f"/v1/{path}", params={"after": after}) as answer:
                        body = await answer.json()
                    assert len(body[rows]) < ROWS, path
                    after = body["after"]
                    names += [row[field] for row in body[rows]]
                assert names == NAMES, path
        words = ["kv", "list", "--json", "--admin", str(host.admin_address)]
        assert await asyncio.to_thread(main, words) == 0
        assert json.loads(capsys.readouterr().out)["more"]

    with_client(scenario, 1)


def test_state_conflicts_and_dead_letters_say_that_more_exist(monkeypatch):
    monkeypatch.setattr(pagination, "PAGE_BYTES_MAX", SMALL_BYTES)
    patch_global(monkeypatch, "LIST_BYTES_MAX", SMALL_BYTES)

    async def scenario(cluster, client):
        a, b = cluster.hosts.values()
        for host in (a, b):
            host.agents.register(Holder)
            await host.agents.ready(30)
            await host.store("s", consistency="eventual").put("ready", 1, wait_for=2)
        agent = await a.agents.start(Holder, "holder")
        for name in NAMES:
            await agent.keep(name)
            await asyncio.gather(
                *(
                    h.store("s", consistency="eventual").put(name, TEXT + h.id, wait_for=2)
                    for h in (a, b)
                )
            )
        for side in (a, b, client):
            state = await side.agents.inspect("holder")
            assert (list(state["keys"]), state["more"]) == (NAMES[:3], True)
        for _ in range(200):
            a.agents.get("nobody").tell.keep("k")
        with pytest.raises(quorate.AgentNotFound):  # it is answered after the tells
            await a.agents.get("nobody").keep("k")
        expected = [
            one.key async for one in a.store("s", consistency="eventual").conflicts(follow=False)
        ]
        async with aiohttp.ClientSession(f"http://{a.admin_address}") as http:
            body, keys = {"more": True, "next": ""}, []
            while body["more"]:
                query = {"after": body["next"]}
                async with http.get("/v1/stores/s/conflicts", params=query) as answer:
                    body = await answer.json()
                assert len(body["conflicts"]) <= 2
                keys += [row["key"] for row in body["conflicts"]]
            assert keys == expected and len(keys) > 2
            async with http.get("/v1/dead-letters") as answer:
                body = await answer.json()
            assert body["more"] and 0 < len(body["dead_letters"]) < 200
            count = len(body["dead_letters"])
            while body["more"]:
                async with http.get("/v1/dead-letters", params={"skip": count}) as answer:
                    body = await answer.json()
                count += len(body["dead_letters"])
            assert count == len(a.agents.dead_letters())
        counts = [len(host.agents.dead_letters()) for host in (a, b)]
        assert len(await client.agents.dead_letters()) in counts

    with_client(scenario, 2)


@pytest.mark.runner(1, run=with_client)
async def test_a_client_lists_schedules_that_do_not_fit_one_message(
    cluster, client, /, monkeypatch
):
    host = cluster.hosts["a"]
    agent = await host.agents.start(Holder, "h" * 200)
    for name in NAMES:
        await host.runs.schedule(name, agent.fail(), every=86_400)
    monkeypatch.setattr(values, "BODY_BYTES_MAX", 1500)
    found = await pages_of(client.runs.schedules)
    assert [one.name for page in found for one in page] == NAMES and len(found) > 1
