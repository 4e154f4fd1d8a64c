"""A client whose host dies, falls silent or is cut off; and a host whose client is gone."""

import asyncio

import pytest

import quorate
from quorate.hosts.server.rpc import endpoint
from tests.hosts.client.cluster_support import (
    AGAIN,
    PATIENT,
    Item,
    Line,
    Shop,
    connected,
    hosts,
    ports,
    scenario,
    served,
    signs,
    until,
)

pytestmark = pytest.mark.processes


class Dictation(quorate.Agent):
    turn_timeout_s = None

    async def words(self):
        try:
            yield "Dear"
            await signs["continue"].wait()
            yield "reader"
            await signs["never"].wait()
        finally:
            signs["closed"].set()


@scenario
async def test_everything_goes_on_when_its_host_is_killed() -> None:
    async with hosts(3) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        first = client.statistics()["host"]
        runner = cluster.hosts["b" if first == "c" else "c"]
        runner.agents.register(Shop)
        writer, shop = [
            await client.agents.start(Shop, name, hints={"host": runner.id}, retry=AGAIN)
            for name in ("writer", "shop")
        ]
        watch = client.kv.watch("k/")
        stream = writer.options(retry=AGAIN).items(500)
        call = shop.options(request_id="order").order("tea")
        await client.kv.put("k/0", 0, retry=AGAIN)
        assert ((await anext(watch)).value, (await anext(stream)).count) == (0, 0)
        assert await anext(call) == "t"

        await cluster.kill(first)
        await runner.kv.put("k/1", 1, retry=AGAIN)
        await client.kv.put("k/2", 2, retry=AGAIN)
        assert [(await anext(watch)).value for _ in range(2)] == [1, 2]
        assert [item.count async for item in stream] == list(range(1, 500))
        await client.runs.get("order").send("count", 2, retry=AGAIN)
        assert ([piece async for piece in call], await call) == (["e", "a"], Item("tea", 2))
        assert client.statistics()["host"] != first


@scenario
async def test_a_host_without_a_majority_is_left_for_one_with() -> None:
    async with hosts(3) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        first = client.statistics()["host"]
        await cluster.hosts[first].runtime.mesh.close()
        await until(lambda: client.statistics()["host"] not in (first, None))
        assert await client.kv.increment("n", retry=AGAIN) == 1


@scenario
async def test_a_lost_answer_is_unknown_and_a_retry_happens_once() -> None:
    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        async with quorate.connect(f"{line.address},{ports(cluster)}", **PATIENT) as client:
            shop = await client.agents.start(Shop, "shop")
            line.back.clear()
            work = asyncio.gather(
                client.kv.put("plain", 1),
                shop.options(request_id="r").note("plain"),
                client.kv.put("again", 1, retry=AGAIN),
                shop.options(retry=AGAIN).note("again"),
                client.kv.get("none", default="read"),
                return_exceptions=True,
            )
            await asyncio.sleep(0)  # the calls above are sent first, so the tell follows them
            shop.options(delivery="exactly_once").tell.note("told")
            await signs["noted told"].wait()
            await until(lambda: not served())
            await line.cut()
            put, asked, receipt, notes, read = await work
            assert (type(put), asked.outcome, asked.request_id) == (
                quorate.OutcomeUnknown,
                "unknown",
                "r",
            )
            assert (notes, read) == (["plain", "again"], "read")
            assert (await host.kv.get_record("again"))[2:4] == (1, receipt.revision)
        assert await host.agents.get("shop").note() == ["plain", "again", "told"]


@scenario
async def test_a_silent_host_is_left_with_the_lock_and_the_place_in_line() -> None:
    async def wait_in_line() -> int:
        async with client.lock("report") as second:
            return second.token

    async with (
        hosts() as cluster,
        Line(cluster.hosts["a"]) as line,
        quorate.connect(f"{line.address},{ports(cluster)}", **PATIENT) as client,
    ):
        async with client.lock("report") as lock:
            token, waiting = lock.token, asyncio.create_task(wait_in_line())
            await until(lambda: "client: group.granted" in served())
            line.there.clear()
            dialler = client._parts.link._dialler
            dialler.silence_s = 0.5  # only now: a busy machine is silent too
            await until(lambda: client.statistics()["connections_total"] > 1)
            dialler.silence_s = 60
            assert not lock.lost
            assert not waiting.done()
        assert await waiting > token


@scenario
async def test_a_client_renews_its_lease_and_loses_it_with_the_last_host() -> None:
    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        async with quorate.connect(line.address, **PATIENT) as client:
            ttl = 0.5
            while "cut" not in signs:  # a busy machine loses a short lease too early
                ttl *= 2
                with pytest.raises((quorate.LockLost, quorate.LeaseExpired)):
                    async with client.lock("report", ttl=ttl) as lock:
                        token, hold = lock.token, lock._lease._hold
                        await until(lambda h=hold, at=hold.confirmed_at: h.confirmed_at > at)
                        line.there.clear()
                        await signs["cut"].wait()
            await line.cut()
            await until(lambda: client.statistics()["host"] is None)
            with pytest.raises(quorate.Timeout, match="was not sent") as unsent:
                await client.kv.put("k", 1, timeout=0.05)
            assert unsent.value.outcome == "not_applied"
        async with host.lock("report") as lock:
            assert lock.token > token


@scenario
async def test_a_client_that_leaves_leaves_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.hosts.client.services.GIVE_UP_S", 60)
    monkeypatch.setattr("quorate.core.coordination.background_release.TRY_S", 60)

    async def hold() -> None:
        async with client.lock("report"):
            await signs["holding"].wait()

    async with connected() as (host, client):
        shop = await client.agents.start(Shop, "stays")
        await client.agents.start(Shop, "goes", owner=asyncio.current_task())
        await client.registry.register("web", 1)
        async for _ in client.registry.watch(from_revision=1):
            break
        await until(lambda: len(served()) == 1)  # the client watches its own name
        ends = asyncio.gather(hold(), anext(client.kv.watch()), return_exceptions=True)
        await until(lambda: "holding" in signs)
        shop.tell.note("last")
        await client.stop()
        assert list(map(type, await ends)) == [quorate.LockLost, quorate.Stopped]
        await until(lambda: not served() and host.runtime.group.machine.lock("report") is None)
        assert [one.name for one in await host.agents.list()] == ["stays"]
        assert (await host.registry.count(), await host.agents.get("stays").note()) == (0, ["last"])
        with pytest.raises(quorate.Stopped):
            await client.kv.get("k")


@scenario
async def test_a_silent_client_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(endpoint, "SILENT_S", 1.0)
    async with (
        hosts() as cluster,
        Line(cluster.hosts["a"]) as line,
        quorate.connect(line.address, **PATIENT) as client,
    ):
        change = asyncio.ensure_future(anext(client.kv.watch()))
        await until(served)
        line.there.clear()
        await until(lambda: not served())
        await cluster.hosts["a"].kv.put("meanwhile", 1)
        line.there.set()
        assert (await change).key == "meanwhile"


@scenario
async def test_a_stream_that_finds_no_other_host_does_not_deny_that_it_began() -> None:
    async with (
        hosts() as cluster,
        Line(cluster.hosts["a"]) as line,
        quorate.connect(line.address, **PATIENT) as client,
    ):
        stream = client.agents.get(Shop, "shop").options(request_id="s").items(1000)
        await anext(stream)
        client._parts.link.timeout_s = 0.05
        await line.cut()
        with pytest.raises(quorate.OutcomeUnknown):
            async for _ in stream:
                pass


@scenario
async def test_a_stream_with_retries_outlives_its_connection_but_not_its_reader() -> None:
    async with (
        hosts() as cluster,
        Line(cluster.hosts["a"]) as line,
        quorate.connect(line.address, **PATIENT) as client,
    ):
        cluster.hosts["a"].agents.register(Dictation)
        stream = client.agents.get(Dictation, "letter").options(retry=3).words()
        assert await anext(stream) == "Dear"
        await line.drop_connections()
        await until(lambda: not served())
        signs["continue"].set()
        assert await anext(stream) == "reader"
        await stream.aclose()
        await asyncio.wait_for(signs["closed"].wait(), 30)


@pytest.mark.parametrize(
    "failure", [quorate.WrongDataFolder, quorate.InvariantBroken, quorate.StorageFailed]
)
@scenario
async def test_the_failure_of_a_host_does_not_reach_its_clients(failure) -> None:
    tokens = []

    async def lead(token):
        tokens.append(token)
        await asyncio.Event().wait()

    async with hosts(3) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        failing, other = cluster.hosts["a"], cluster.hosts["c"]
        config, members = await client.kv.follow("config/"), await client.registry.follow("fleet/")
        topic = client.topic("t").watch(after=0)
        async with other.lock("l"):
            waits = [client.singleton("s", lead), anext(topic), client.lock("l").__aenter__()]
            singleton, message, lock = map(asyncio.ensure_future, waits)
            await until(lambda: tokens)
            assert client.statistics()["host"] == "a"
            failing.runtime.on_fatal(failure("injected"))
            assert await client.kv.get("config/k") is None
            await other.kv.put("config/k", 1, retry=AGAIN)
        await other.registry.keep_registered("fleet/c", 2)
        await other.topic("t").publish("s", 3, consistency="strong", retry=AGAIN)
        await until(lambda: config.copy() == {"config/k": 1} and members.copy() == {"fleet/c": 2})
        assert (await message).value == 3 and await lock
        assert len(tokens) == 1 and not singleton.done()
        singleton.cancel()


@scenario
async def test_the_client_of_a_failed_lone_host_learns_the_cause() -> None:
    async with connected() as (host, client):
        host.runtime.on_fatal(quorate.StorageFailed("the disk is gone"))
        await until(lambda: "no host can be reached" in client._parts.link.last_error)
        with pytest.raises(quorate.Timeout, match="has failed: the disk is gone"):
            await client.kv.get("k", timeout=0.1)
