"""Whatever a body awaits gives it an ordinary list or dict, also in a replay."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.values.typed.details import plain_value
from quorate.hosts.runs import call_scopes

ROUTES = 11


async def same(value):
    return value


class Collector(quorate.Agent):
    executions: asyncio.Queue

    async def echo(self, value):
        return value

    @quorate.durable
    async def child(self, value):
        return value

    @quorate.durable
    async def collect(self, value):
        host, other = quorate.host_of(self), self.agents.get(Collector, "other")
        await host.kv.put("key", value)
        await host.store("values").put("key", value)
        results = [
            value,
            await quorate.step("step", same, value),
            await other.echo(value),
            await other.ask.echo(value),
            await other.options(delivery="exactly_once").echo(value),
            await other.child(value),
            await (await host.runs.start(other.child(value))),
            await (await host.queue("jobs").put(value)),
            await (await host.queue("jobs").put(value, delivery="exactly_once")),
            await host.kv.get("key"),
            await host.store("values").get("key"),
        ]
        Collector.executions.put_nowait(results)
        await quorate.receive("never")


@pytest.mark.parametrize("value", [{"total": 2}, [1, 2]], ids=["dict", "list"])
@pytest.mark.parametrize("has_bug", [False, True], ids=["plain", "injected-wrapper"])
async def test_every_result_in_a_body_is_plain(value, has_bug, monkeypatch):
    if has_bug:  # only the job's result stays wrapped, so that the body reaches its end
        monkeypatch.setattr(
            call_scopes,
            "plain_value",
            lambda result: result if plain_value(result) == value else plain_value(result),
        )
    Collector.executions = asyncio.Queue()
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        host.agents.register(Collector)
        worker = asyncio.create_task(host.queue("jobs").work(same))
        await host.runs.start(host.agents.get(Collector, "collector").collect(value))
        first = await Collector.executions.get()
        worker.cancel()
        await cluster.stop_host("a")
        host = await cluster.restart("a")
        host.agents.register(Collector)
        worker = asyncio.create_task(host.queue("jobs").work(same))
        replayed = await Collector.executions.get()
        worker.cancel()
    assert (first == replayed == ROUTES * [value]) is not has_bug
