"""Limits, breakers, semaphores, barriers and ranges, through a client."""

import asyncio

import pytest

import quorate
from quorate import Client
from quorate.hosts.client.dial import Connection
from tests.hosts.client.cluster_support import SoldOut, connected, scenario, until

pytestmark = pytest.mark.processes


async def guards(one: Client) -> None:
    await one.limit("api", 10, per=3600).take(10)
    with pytest.raises(quorate.Overloaded) as refused:
        await one.limit("api").take(wait=False)
    assert 3600 < refused.value.retry_after < 4000
    await one.limit("quick", 1, per=0.2).take()
    await one.limit("quick").take()
    changes = one.kv.namespace("quorate.breakers").watch("api\0state")
    with pytest.raises(SoldOut):
        async with one.breaker("api", failures=1, rest=3600):
            raise SoldOut("tea")
    await anext(changes)
    with pytest.raises(quorate.BreakerOpen, match="no tea"):
        await one.breaker("api").__aenter__()


async def together(one: Client) -> None:
    first, second = one.semaphore("gpu", 2, holder="ann"), one.semaphore("gpu", 2, wait=False)
    assert await first.acquire() == await second.acquire()
    with pytest.raises(quorate.Held, match="another: 'ann', '"):
        await one.lock("gpu", shared=True, wait=False).acquire()
    third = one.semaphore("gpu", 2, holder="bob")
    await asyncio.gather(third.acquire(), second.release())
    assert [holder.name for holder in await third.holders()] == ["ann", "bob"]
    barrier = one.barrier("all", 2, ttl=120)
    assert sorted(await asyncio.gather(barrier.wait(), barrier.wait())) == [0, 1]
    assert await one.kv.sequence("ids/a").next() == 1
    counted = quorate.If(quorate.count("ids/") == 1)
    done = await one.kv.txn(counted, quorate.Then(quorate.get_prefix("ids/")))
    assert done.results[0][0].value == 100


@pytest.mark.parametrize("exercise", [guards, together])
@scenario
async def test_a_client_does_what_a_host_does(exercise) -> None:
    async with connected() as (_, client):
        await exercise(client)


@scenario
async def test_readers_behind_a_writer_are_granted_without_a_round_trip_each(monkeypatch) -> None:
    async with connected() as (host, client):
        writer = host.lock("doc")
        written = await writer.acquire()
        readers = asyncio.gather(*(client.lock("doc", shared=True).acquire() for _ in range(100)))
        await until(lambda: len(host.runtime.group.machine.lock("doc").waiters) == 100)
        messages, send = [], Connection.send
        monkeypatch.setattr(Connection, "send", lambda *call: messages.append(1) or send(*call))
        await writer.release()
        assert min(await readers) > written
        assert len(messages) < 30
