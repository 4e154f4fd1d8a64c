"""A member of an enum of strings is the same key or name as its value, on a host and a client."""

import asyncio
from enum import Enum, StrEnum

import pytest

import quorate
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.processes


class Keeper(quorate.Agent):
    async def use_state(self, kind, text):
        name = KINDS[kind]("Name", {"IT": text}).IT
        await self.state.put(name, 1)
        await self.state.pn_counter(KINDS[kind]("Name", {"IT": f"{text}-n"}).IT).increment()
        await self.state.events(name).append(1)
        await self.state.cached(name).get_or_compute(name, lambda: 1)
        await self.remind(name, after=3600)
        assert await self.state.get(text) == await self.state.get(name) == 1
        assert await self.state.keys(name) == [text, f"{text}-n"]
        assert len(await self.state.events(text).read()) == 1
        assert await self.state.cached(text).get(text) == 1
        await self.forget(text)
        assert not self.reminders()
        await self.state.delete(name)

    async def own_name(self):
        return self.name

    @quorate.durable
    async def wait(self, kind, text):
        name = KINDS[kind]("Name", {"IT": text}).IT
        return await quorate.step(name, int, await quorate.receive(name))


async def keys(side, name, text):
    kv = side.kv.namespace(name)
    watch = kv.watch(name)
    await kv.put(name, 1, request_id=name)
    await kv.cas(name, 2, expected=1)
    await kv.update(name, lambda n: n + 1)
    await kv.increment(name)
    await kv.txn(quorate.If(quorate.value(name) == 4), quorate.Then(quorate.put(name, 5, ttl=99)))
    await kv.extend(name, 99)
    assert await side.kv.namespace(text).get(text) == await kv.get(name) == 5
    assert await kv.ttl(name) and (await kv.get_record(name)).value == 5
    assert await kv.get_many([name]) == {text: 5}
    assert [type(row.key) for row in await kv.range(name)] == [str]
    assert type((await anext(aiter(watch))).key) is str
    await kv.delete(name)
    await kv.delete_prefix(name)
    assert await kv.get(text) is None


async def stores(side, name, text):
    store = side.store(name)
    await store.put(name, 1, request_id=name)
    await store.cas(name, 2, version=(await store.get_entry(name)).version.seq)
    await store.put(name, 3, consistency="eventual")
    assert (
        await side.store(text).get(text, level="local") == await store.get(name, level="local") == 3
    )
    await store.put(name, 3)
    assert [(key, type(key)) for key in await store.keys(name)] == [(text, str)]
    await store.delete(name)
    await side.store(f"{text}-crdt").or_map(name).counter(name).increment()
    assert await side.store(f"{text}-crdt").or_map(text).counter(text).value() == 1


async def logs_and_caches(side, name, text):
    if isinstance(side, quorate.Host):
        await side.store("logs").events(name).append(1, event_id=name)
        assert len(await side.store("logs").events(text).read()) == 1
        await side.cache(name).get_or_compute(name, lambda: 1)
        assert await side.cache(text).get(text) == await side.cache(name).get(name) == 1


async def locks(side, name, text):
    async with side.lock(name):
        with pytest.raises(quorate.QuorateError):
            await asyncio.create_task(side.lock(text, wait=False).acquire())
    async with side.semaphore(name, 1):
        pass
    async with side.election(name).campaign(7):
        assert (await side.election(text).leader()).value == 7


async def guards(side, name, text):
    await side.barrier(name, 1).wait()
    assert await side.kv.sequence(name).next() != await side.kv.sequence(text).next()
    await side.limit(name, 1, per=3600).take()
    async with side.breaker(name):
        pass


async def names(side, name, text):
    await side.registry.register(name, 1)
    assert (await side.registry.whereis(text)).value == (await side.registry.whereis(name)).value
    assert len(await side.registry.list(prefix=name)) == 1
    await side.registry.unregister(name)


async def queues(side, name, text):
    job = await side.queue(name).put(1, request_id=name, key=name)
    assert (job.id, (await side.queue(text).get(name)).key) == (text, text)


async def topics(side, name, text):
    await side.topic(name).publish(name, 1)
    message = await anext(aiter(side.topic(text).watch(name, group=name, after=0)))
    assert (message.subject, message.topic) == (text, text)


async def agents(side, name, text):
    keeper = await side.agents.start(Keeper, name)
    assert await side.agents.get(Keeper, name).own_name() == text
    await keeper.options(request_id=name).use_state(type(name).__mro__[1].__name__, text)
    assert await side.agents.whereis(name)
    await side.agents.stop(name)
    assert not await side.agents.list(text)


async def runs(side, name, text):
    call = side.agents.get(Keeper, "runs").wait(type(name).__mro__[1].__name__, text)
    await side.runs.start(call, request_id=name, key=name, key_limit=1)
    await side.runs.get(name).send(name, "7")
    assert await side.runs.get(text) == 7


class Mixed(str, Enum):  # noqa: UP042 (it formats as "Name.IT", unlike a StrEnum)
    """Its members work as their values, or are refused."""


KINDS = {"StrEnum": StrEnum, "Mixed": Mixed}
USES = keys, stores, logs_and_caches, locks, guards, names, queues, topics, agents, runs


@scenario
async def test_a_member_is_the_same_name_as_its_value():
    async with connected() as (host, client):
        host.agents.register(Keeper)
        for use in USES:
            is_refused = []
            for number, side in enumerate((host, client)):
                text = f"{use.__name__}-{number}"
                await use(side, StrEnum("Name", {"IT": text}).IT, text)
                try:
                    await use(side, Mixed("Name", {"IT": f"{text}m"}).IT, f"{text}m")
                    is_refused.append(False)
                except quorate.UsageError as error:
                    assert "must be a str, not Name" in str(error)
                    is_refused.append(True)
            assert is_refused[0] == is_refused[1], use
