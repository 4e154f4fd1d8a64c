"""Every feature that carries typed values delivers them equal, or refuses them."""

import asyncio
from collections.abc import AsyncIterator
from functools import partial

import pytest

import quorate
import quorate.sync
from quorate.hosts.cli.client import AdminClient, Problem
from tests.core.values.typed import kinds as k
from tests.core.values.typed.cases import ACCOUNT, CARD, TRANSFER, URL
from tests.hosts.topics.hosts import scenario

Value = k.Transfer | k.Card | k.Account | k.Batch
VALUES = [TRANSFER, CARD, ACCOUNT, k.Batch({"a": TRANSFER}, URL)]
SUBCLASS = k.GoldCard("1", 2)
CHANGED = "is a GoldCard and would come back as a Card"


async def same(value: Value) -> Value:
    return value


async def wrong() -> k.Card:
    return SUBCLASS


class Teller(quorate.Agent):
    kind = "values.Teller"

    async def echo(self, value: Value) -> Value:
        assert value in VALUES
        return value

    async def keep(self, value: Value) -> None:
        await self.state.put("kept", await self.echo(value))

    async def kept(self) -> Value | None:
        return await self.state.get("kept", type=Value)

    async def each(self, *values: Value) -> AsyncIterator[Value]:
        for value in values:
            yield await self.echo(value)

    async def forward(self, to: str, value: Value) -> None:
        self.agents.get(Teller, to).options(delivery="exactly_once").tell.keep(value)

    async def keep_and_answer_wrongly(self) -> k.Card:
        await self.state.put("kept", CARD)
        return SUBCLASS

    async def stream_wrongly(self) -> AsyncIterator[k.Card]:
        yield SUBCLASS

    @quorate.on("values", "*")
    async def published(self, message: quorate.Message[Value]) -> None:
        await self.keep(message.value)

    @quorate.durable
    async def relay(self, value: Value) -> list[Value]:
        other = self.agents.get(Teller, "other")
        return [
            await quorate.step("function", same, value),
            await quorate.step("method", self.echo, value),
            await quorate.step("proxy", other.echo, value),
            await quorate.receive("more", type=Value),
        ]

    @quorate.durable
    async def classes(self, value: Value) -> str:
        other = self.agents.get(Teller, "other")
        return type(await quorate.step("proxy", other.echo, value)).__name__

    @quorate.durable
    async def run_wrongly(self, in_step: bool) -> k.Card:
        return await quorate.step("wrong", wrong) if in_step else SUBCLASS


async def until_kept(teller, value):
    async with asyncio.timeout(20):
        while await teller.kept() != value:
            await teller.options(timeout=5).echo(CARD)


@scenario(Teller)
async def test_calls_local_and_remote(cluster, a, b, c):
    teller = await a.agents.start(Teller, "teller", hints={"host": a.id})
    other = await a.agents.start(Teller, "other", hints={"host": b.id})
    for proxy in (teller, other):
        assert [await proxy.echo(value) for value in VALUES] == VALUES
        assert [one async for one in proxy.each(*VALUES)] == VALUES
        proxy.tell.keep(TRANSFER)
        assert await proxy.kept() == TRANSFER
    await teller.forward("other", ACCOUNT)
    await until_kept(other, ACCOUNT)
    assert await a.agents.get("other").echo(TRANSFER) == {"max_cents": 500, "dry_run": True}


@scenario(Teller)
async def test_calls_that_would_change_a_value_are_refused(cluster, a, b, c):
    teller = await a.agents.start(Teller, "teller", hints={"host": b.id})
    for proxy in (teller, a.agents.get("teller")):
        with pytest.raises(quorate.UsageError, match=CHANGED):
            await proxy.echo(SUBCLASS)
        for options in ({}, {"delivery": "at_least_once"}):
            with pytest.raises(quorate.UsageError, match=CHANGED):
                proxy.options(**options).tell.keep(SUBCLASS)
    for call in (
        teller.keep_and_answer_wrongly,
        lambda: anext(aiter(teller.stream_wrongly())),
        lambda: teller.run_wrongly(True),
        lambda: teller.run_wrongly(False),
    ):
        with pytest.raises(quorate.QuorateError, match=CHANGED):
            await call()
    assert await teller.kept() is None


@scenario(Teller)
async def test_runs_deliver_typed_values_unchanged(cluster, a, b, c):
    teller = await a.agents.start(Teller, "teller", hints={"host": b.id})
    for value in VALUES:
        run = await a.runs.start(teller.relay(value))
        await run.send("more", value)
        assert await run == 4 * [value]
    assert await teller.classes(CARD) == "Card"


@scenario(Teller)
async def test_keys_stores_topics_and_queues(cluster, a, b, c):
    teller = await a.agents.start(Teller, "teller")
    store, topic = a.store("values", type=Value), a.topic("values", type=Value)
    queue, watch = a.queue("values", type=Value), b.topic("values", type=Value).watch()
    jobs = aiter(queue.take())
    for value in VALUES:
        await a.kv.put("key", value)
        await store.put("key", value)
        await topic.publish("subject", value)
        await queue.put(value)
        assert await b.kv.get("key", type=Value) == await store.get("key") == value
        assert (await anext(watch)).value == (await anext(jobs)).value == value
        await until_kept(teller, value)
    for write in (store.put, topic.publish, lambda _, value: queue.put(value)):
        with pytest.raises(quorate.WrongType, match=CHANGED):
            await write("key", SUBCLASS)
    with pytest.raises(quorate.UsageError, match="does not survive"):
        await a.kv.put("key", k.Doubled(n=1))


@scenario()
async def test_caches_deliver_typed_values_unchanged(cluster, a, b, c):
    for key, value in enumerate(VALUES):
        for host in (a, a, b):
            assert await host.cache("c").get_or_compute(str(key), partial(same, value)) == value
    with pytest.raises(quorate.UsageError, match=CHANGED):
        await a.cache("c").get_or_compute("wrong", wrong)


@scenario()
async def test_stages_of_a_pipeline(cluster, a, b, c):
    seen = []

    async def last(value: Value) -> None:
        seen.append(value)

    pipeline = a.pipeline("values", same, last)
    worker = asyncio.ensure_future(pipeline.work())
    for value in VALUES:
        await (await pipeline.put(value))
    worker.cancel()
    await asyncio.wait([worker])
    assert seen == VALUES


@pytest.mark.quorate(agents=[Teller], admin="127.0.0.1:0", timeout_s=30)
async def test_clients_and_http_deliver_typed_values_unchanged(quorate_cluster):
    address = quorate_cluster.hosts["a"].admin_address

    def without_a_loop():
        with quorate.sync.connect(address, timeout=30) as client:
            return [client.agents.get(Teller, "teller").echo(value) for value in VALUES]

    async with quorate.connect(address, timeout=30) as client:
        teller, store = client.agents.get(Teller, "teller"), client.store("s", type=Value)
        assert [await teller.echo(value) for value in VALUES] == VALUES
        assert [one async for one in teller.each(*VALUES)] == VALUES
        for value in VALUES:
            await store.put("key", value)
            await client.kv.put("key", value)
            assert await store.get("key") == await client.kv.get("key", type=Value) == value
        for call in (teller.echo, lambda value: store.put("key", value)):
            with pytest.raises(quorate.UsageError, match=CHANGED):
                await call(SUBCLASS)
    assert await asyncio.to_thread(without_a_loop) == VALUES

    async with AdminClient(address, None, 30.0) as http:

        async def echo(value):
            body = {"method": "echo", "args": [value]}
            return (await http.ask("POST", "/v1/agents/teller/call", body=body))["answer"]

        assert await echo({"maxCents": 500, "dryRun": True}) == TRANSFER.model_dump()
        assert await echo({"last4": "1234"}) == {"last4": "1234"}
        with pytest.raises(Problem, match="the argument 'value'"):
            await echo(3)
