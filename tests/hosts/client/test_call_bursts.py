"""A client's calls wait for room on its host, and waits for results leave room for other calls."""

import asyncio

import pytest

import quorate
from quorate.hosts.client import calls, connection, frames
from quorate.hosts.server.rpc.connection import CallHandler
from tests.hosts.client.cluster_support import Shop, connected, scenario, served, signs, until
from tests.hosts.client.frame_support import replies

pytestmark = pytest.mark.sockets


@pytest.fixture(autouse=True)
def small_host(monkeypatch):
    monkeypatch.setattr(frames, "CALLS_MAX", 20)
    monkeypatch.setattr(frames, "CALLS_BYTES_MAX", 50_000)


@pytest.mark.parametrize("size_bytes", [1, 10_000])
@scenario
async def test_writes_wait_for_room_in_order(size_bytes):
    async with connected() as (host, client):
        await asyncio.gather(*(client.kv.put(f"k/{n:02}", bytes(size_bytes)) for n in range(60)))
        watch = host.kv.watch("k/", after=0)
        assert [(await anext(watch)).key for _ in range(60)] == [f"k/{n:02}" for n in range(60)]


@scenario
async def test_without_room_a_call_expires_and_a_tell_does_not(monkeypatch):
    monkeypatch.setattr(calls, "TELL_KEPT_S", 0.01)
    async with connected() as (host, client):
        shop = await client.agents.start(Shop, "shop")
        asks = [shop.ask.hang() for _ in range(20)]
        shop.tell.note("told")
        await signs["noted hanging"].wait()
        with pytest.raises(quorate.Overloaded) as refusal:
            await client.kv.put("k", 1, timeout=0.2)
        assert isinstance(refusal.value, TimeoutError)
        assert refusal.value.retry_after
        signs["never"].set()
        await asyncio.gather(*(ask.future for ask in asks))
        assert (await shop.note())[-1] == "told"
        assert await host.kv.get("k") is None


@scenario
async def test_a_client_can_work_on_the_jobs_that_it_awaits(timeout_s=60):
    async with connected() as (_, client):
        queue = client.queue("q")
        results = asyncio.gather(*await queue.put_many(range(30)), return_exceptions=True)
        await until(lambda: len(served()) >= 18)
        await client.kv.get("k", timeout=timeout_s)
        for _ in range(30):
            job = await anext(queue.take(ttl=600))
            await job.done("done")
        assert await results == ["done"] * 30


def test_waits_that_use_all_the_room_are_noticed(monkeypatch):
    monkeypatch.setattr(connection, "WAIT_RATIOS", {})
    with pytest.raises(quorate.Overloaded):
        test_a_client_can_work_on_the_jobs_that_it_awaits(timeout_s=0.2)


@scenario
async def test_tells_are_limited_in_bytes(monkeypatch):
    monkeypatch.setattr(calls, "WAITING_BYTES_MAX", 5000)
    async with connected() as (_, client):
        shop = await client.agents.start(Shop, "shop")
        for count in (1, 2):
            shop.tell.note("x" * 5000)
            with pytest.raises(quorate.Overloaded):
                shop.tell.note("refused")
            assert len(await shop.note()) == count


@scenario
async def test_tells_that_the_host_refuses_reach_the_log_and_health(monkeypatch, caplog):
    monkeypatch.setattr(Shop, "mailbox_messages_max", 1)
    async with connected() as (_, client):
        shop = await client.agents.start(Shop, "shop")
        shop.tell.hang()
        await signs["noted hanging"].wait()
        for number in range(4):
            shop.tell.note(number)
        assert "3 tells were lost" in (await client.health()).text
        signs["never"].set()
    assert "may not have arrived" in caplog.text


@scenario
async def test_reads_wait_for_room_for_their_replies(monkeypatch):
    monkeypatch.setattr("quorate.hosts.server.rpc.connection.UNSENT_BYTES_MAX", 100_000)
    async with connected() as (host, client):
        await host.kv.put("k", value := bytes(20_000))
        assert await asyncio.gather(*(client.kv.get("k") for _ in range(15))) == [value] * 15


class Reader(quorate.Agent):
    async def read(self):
        return bytes(20_000)


@scenario
async def test_the_replies_to_asks_wait_for_room(monkeypatch):
    monkeypatch.setattr("quorate.hosts.server.rpc.connection.UNSENT_BYTES_MAX", 50_000)
    async with connected() as (host, client):
        await host.agents.start(Reader, "reader")
        asks = (client.agents.get("reader").read() for _ in range(15))
        assert await asyncio.gather(*asks) == [bytes(20_000)] * 15


def test_the_replies_that_wait_are_limited_in_bytes(monkeypatch):
    monkeypatch.setattr("quorate.hosts.server.rpc.connection.DEFERRED_BYTES_MAX", 20_000)
    with pytest.raises(quorate.OutcomeUnknown):
        test_the_replies_to_asks_wait_for_room(monkeypatch=monkeypatch)


@scenario
async def test_a_reply_that_has_waited_for_its_timeout_is_dropped(monkeypatch):
    monkeypatch.setattr("quorate.hosts.server.rpc.connection.UNSENT_BYTES_MAX", 10_000)
    async with connected() as (host, _):
        handler = CallHandler(host, "admin", lambda *_: None)
        for id_, timeout_ms in enumerate((60_000, 0, 60_000)):
            request = frames.Request(frames.CALL, id_, timeout_ms, "agents.ask")
            handler.send(frames.ANSWER, request, bytes(20_000))
        kinds = [reply.kind for reply in await replies(handler, 3)]
        assert kinds == [frames.ANSWER, frames.DROPPED, frames.ANSWER]


@pytest.mark.parametrize("slots", [1, 3])
@scenario
async def test_waiters_for_a_lock_leave_room_for_its_release(slots):
    async with connected() as (_, client):
        order = []

        async def hold(number):
            async with client.semaphore("door", slots, timeout=20):
                await client.kv.put("holder", number)
                order.append(number)

        await asyncio.gather(*map(hold, range(40)))
        assert sorted(order) == list(range(40))


@scenario
async def test_waits_for_results_leave_room_for_a_lock():
    async with connected() as (host, client):
        results = asyncio.gather(*await client.queue("q").put_many(range(30)))
        await until(lambda: len(served()) >= 18)
        async with host.lock("door"):
            waiting = asyncio.ensure_future(client.lock("door", timeout=20).acquire())
            await until(lambda: host.runtime.group.machine.lock("door").waiters)
        assert await waiting
        results.cancel()
        await asyncio.gather(results, return_exceptions=True)
