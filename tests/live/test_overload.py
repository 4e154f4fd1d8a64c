"""Overload through real sockets: a client on a narrow link, and HTTP callers that do not wait."""

import asyncio
import os
import time
from collections import Counter

import aiohttp
import pytest

import quorate
from quorate.chaos.live.toxiproxy.api import Toxic
from quorate.chaos.live.toxiproxy.server import ToxiproxyServer
from tests.chaos.live.toxiproxy.support import create_proxy
from tests.combined.overload.load import Worker, counted, offer, outcome
from tests.scenarios import run_real

pytestmark = [pytest.mark.processes, pytest.mark.runner(run=run_real)]


def one_host(**settings):
    return quorate.Cluster.local(1, admin="127.0.0.1:0", **settings)


async def test_a_client_on_a_narrow_link_refuses_the_excess_and_keeps_its_lease():
    async with one_host() as cluster, ToxiproxyServer() as toxiproxy:
        upstream = cluster.hosts["a"].admin_address
        proxy = await create_proxy(toxiproxy.api, "client", upstream)
        await toxiproxy.api.add_toxic("client", Toxic("bandwidth", {"rate": 2000}))
        async with quorate.connect(proxy.listen) as client:
            lease, value = await client.leases.grant(ttl=10), os.urandom(50_000)
            burst = await offer(lambda: client.kv.put("key", value), 200, 10)
            await asyncio.sleep(3)  # tidy-ok: the time that the manual allows for recovery
            after = await offer(lambda: client.kv.put("key", value), 10, 1)
            assert cluster.hosts["a"].runtime.group.machine.lease(lease.id) is not None
            assert client.statistics()["connections_total"] == 1
            burst = counted(await burst)
            after = counted(await after)
    assert burst["ok"] >= 0.6 * 400
    assert burst["Overloaded"] >= 0.8 * (burst.total() - burst["ok"])
    assert after.keys() == {"ok"}


async def test_a_client_on_a_narrow_link_is_refused_the_excess_of_large_replies():
    async with one_host() as cluster, ToxiproxyServer() as toxiproxy:
        await cluster.hosts["a"].kv.put("key", os.urandom(200_000))
        upstream = cluster.hosts["a"].admin_address
        proxy = await create_proxy(toxiproxy.api, "client", upstream)
        narrow = Toxic("bandwidth", {"rate": 2000}, "downstream")
        await toxiproxy.api.add_toxic("client", narrow)
        async with quorate.connect(proxy.listen) as client:
            burst = await offer(lambda: client.kv.get("key"), 50, 10)
            await asyncio.sleep(3)  # tidy-ok: the time that the manual allows for recovery
            after = await offer(lambda: client.kv.get("key"), 5, 1)
            assert client.statistics()["connections_total"] == 1
            burst = counted(await burst)
            after = counted(await after)
    assert burst["ok"] >= 0.6 * 100
    assert burst["Overloaded"] >= 0.8 * (burst.total() - burst["ok"])
    assert after.keys() == {"ok"}


async def test_a_client_and_http_get_the_hint_of_an_overloaded_agent():
    async with one_host() as cluster, aiohttp.ClientSession() as http:
        host = cluster.hosts["a"]
        agent = await host.agents.start(Worker, "worker")
        for _ in range(600):
            agent.tell.work(0.1)
        while (await outcome(agent.options(timeout=0.5).work))[0] != "Overloaded":
            pass
        async with quorate.connect(host.admin_address) as client:
            assert (await outcome(client.agents.get(Worker, "worker").work))[0] == "Overloaded"
        url = f"http://{host.admin_address}"
        async with http.post(f"{url}/v1/agents/worker/call", json={"method": "work"}) as answer:
            problem = await answer.json(content_type=None)
            assert (answer.status, problem["outcome"]) == (503, "not_applied")
            assert 1 < problem["retry_after"] <= int(answer.headers["Retry-After"])
        async with http.get(f"{url}/metrics") as answer:
            metrics = await answer.text()
    assert 'quorate_overload_lines_refused_total{host="a",line="mailboxes"} 0.0' not in metrics
    assert 'quorate_overload_lines_refused_total{host="a",line="mailboxes"}' in metrics
    assert 'quorate_wait_seconds_count{host="a",line="writes"}' in metrics


async def test_http_writes_are_refused_before_they_take_all_connections():
    connector = aiohttp.TCPConnector(limit=0)
    async with (
        one_host(admin_connections_max=40) as cluster,
        aiohttp.ClientSession(connector=connector) as http,
    ):
        host = cluster.hosts["a"]
        url = f"http://{host.admin_address}"
        slow = await host.agents.start(Worker, "slow")
        await host.agents.start(Worker, "other")
        slow.tell.work(25)

        async def call(agent):
            path = f"{url}/v1/agents/{agent}/call?timeout=60"
            async with http.post(path, json={"method": "quick"}) as answer:
                await answer.read()
                return answer.status, answer.headers.get("Retry-After")

        waiting = [asyncio.create_task(call("slow")) for _ in range(32)]
        while (await host.agents.describe("slow"))["mailbox"] < 32:  # noqa: ASYNC110
            await asyncio.sleep(0.01)  # tidy-ok: the scenario's deadline ends it
        answers = Counter([await call(agent) for agent in ("slow", "other") * 20])
        for task in waiting:
            task.cancel()
        await asyncio.gather(*waiting, return_exceptions=True)
        assert answers == {(503, "1"): 20, (200, None): 20}


class Renderer(quorate.Agent):
    @quorate.shared
    @quorate.blocking(pool="render", concurrency=2)
    def render(self):
        time.sleep(0.1)  # tidy-ok: the work itself


async def test_a_thread_pool_refuses_what_it_cannot_do_in_time():
    async with one_host() as cluster:
        agent = await cluster.hosts["a"].agents.start(Renderer, "renderer")
        burst = await offer(agent.render, 100, 8)
        await asyncio.sleep(3)  # tidy-ok: the time that the manual allows for recovery
        burst = counted(await burst)
        after, _ = await outcome(agent.render)
    assert burst["ok"] >= 0.8 * 160
    assert burst["Overloaded"] >= 0.8 * (burst.total() - burst["ok"])
    assert after == "ok"
