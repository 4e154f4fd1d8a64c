"""A naive datetime comes back naive from everywhere that values go."""

import asyncio
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import pydantic

import quorate
from quorate.core.values import codec, typed
from quorate.hosts.operations.json_values import from_json, to_json
from tests.hosts.queues.support import on_three_hosts
from tests.hosts.runs.hosts import pause

NOON = datetime(2026, 1, 1, 12, 0, 0, 5)


@dataclass
class Receipt:
    created: datetime


class Till(quorate.Agent):
    async def keep(self, value):
        await self.state.put("value", value)

    async def values(self):
        yield await self.state.get("value")
        yield self.args["opened"]

    async def fail(self):
        raise KeyError(NOON)

    @quorate.durable
    async def charge(self, receipt: Receipt) -> Receipt:
        return Receipt(await quorate.step("charge", lambda: receipt.created))


def test_a_model_keeps_the_form_that_earlier_releases_read():
    for annotation, stored in ((datetime, NOON.isoformat()), (Any, NOON)):
        model = pydantic.create_model("Model", at=(annotation, ...))
        plain = codec.decode_value(codec.encode_value(model(at=NOON)))
        assert plain == {"at": stored}
        assert typed.read(plain, model, "it").at == NOON


def test_the_json_form_has_no_offset():
    assert to_json(NOON) == {"$datetime": "2026-01-01T12:00:00.000005"}
    assert from_json(to_json(NOON)) == NOON


@on_three_hosts
async def test_stored_values(cluster, beside):
    a, b, _ = cluster.hosts.values()
    await a.kv.put("k", {NOON: Receipt(NOON)})
    assert await b.kv.get("k", type=dict[datetime, Receipt]) == {NOON: Receipt(NOON)}
    await a.store("s").put("k", NOON, consistency="eventual")
    await a.store("s").or_set("set").add(NOON)
    await a.store("s").events("log").append(NOON)
    await a.topic("t").publish("noon", NOON)
    await pause(2)
    assert await b.store("s").get("k") == NOON
    assert list(await b.store("s").or_set("set").value()) == [NOON]
    assert await b.store("s").events("log").rebuild(lambda _, event: event.value) == NOON
    assert (await anext(b.topic("t").watch(after=0))).value == NOON
    beside(b.queue("q").work(lambda value: [value]))
    assert await (await a.queue("q", type=datetime).put(NOON)) == [NOON]


@on_three_hosts
async def test_agents_and_runs(cluster, _):
    await cluster.hosts["a"].agents.start(Till, "till", args={"opened": NOON}, meta={"at": NOON})
    for host in cluster.hosts.values():
        till = host.agents.get(Till, "till")
        await till.options(retry=2).keep(NOON)
        assert [value async for value in till.values()] == [NOON, NOON]
        assert await till.charge(Receipt(NOON)) == Receipt(NOON)
        (error,) = await asyncio.gather(till.fail(), return_exceptions=True)
        assert error.args == (NOON,)
