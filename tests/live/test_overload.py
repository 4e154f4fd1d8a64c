"""Overload through real sockets: clients, HTTP callers that do not wait, and thread pools."""

import asyncio
import time
from collections import Counter

import aiohttp
import pytest

import quorate
from tests.combined.overload.load import Worker, counted, offer, outcome
from tests.scenarios import run_real

pytestmark = [pytest.mark.processes, pytest.mark.runner(run=run_real)]


def one_host(**settings):
    return quorate.Cluster.local(1, admin="127.0.0.1:0", **settings)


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
