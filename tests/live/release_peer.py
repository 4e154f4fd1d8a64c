"""A host or a client that any release can run. The arguments name a function below."""

import asyncio
import sys
from datetime import datetime, time
from zoneinfo import ZoneInfo

import quorate

LARGE = bytes(17 << 20)
"""More than fits into a message unless both sides have agreed on the larger limit."""
ZONED = datetime(2031, 3, 1, 12, tzinfo=ZoneInfo("Europe/Berlin"))


class Mirror(quorate.Agent):
    async def echo(self, value):
        return value

    async def note(self, value=None):
        notes = await self.state.get("notes", default=[])
        if value is not None:
            await self.state.put("notes", [*notes, value])
        return notes

    async def count(self, stop):
        for number in range(stop):
            yield number

    @quorate.durable
    async def size(self, value):
        await quorate.receive("go")
        return len(value)


async def until(read):
    while not (value := await read()):  # noqa: ASYNC110 - another process has the state
        await asyncio.sleep(0.05)
    return value


async def use_keys(client):
    kv, noon = client.kv, datetime(2031, 3, 1, 12)
    await kv.put("a", noon, retry=3)
    assert await kv.get_many(["a"]) == {"a": noon}
    assert [await kv.increment("n", request_id="once") for _ in range(2)] == [1, 1]
    await kv.put("long", "x" * 5000)
    await asyncio.gather(*(kv.update("long", lambda text: text + "x") for _ in range(10)))
    assert len(await kv.get("long")) == 5010
    result = await kv.txn(quorate.If(quorate.count("a") == 1), quorate.Then(quorate.put("b", 1)))
    assert result.succeeded
    await kv.put("large", LARGE)
    assert await kv.get("large") == LARGE
    await kv.put("lasting", 1, ttl=600)
    await kv.put("brief", 1, ttl=1)
    await kv.increment("counted", ttl=1)

    async def have_expired():
        return [await kv.get("brief"), await kv.get("counted")] == [None, None]

    await until(have_expired)
    assert await kv.get("lasting") == 1


async def use_locks(client):
    async with client.lock("l") as first:
        token = first.token
    async with client.lock("l") as second:
        assert second.token > token


async def use_stores(client):
    store = client.store("s", consistency="strong")
    await store.cas("k", 1, version=0)
    assert await store.get("k") == 1
    await client.store("weak").or_set("set").add("a")
    assert set(await client.store("weak").or_set("set").value()) == {"a"}
    assert await client.delete_store("s")


async def use_queues(client):
    async def size(value):
        return len(value)

    queue = client.queue("q", retry=quorate.Retry(2, on=OSError), key_limit=1)
    jobs = [await client.queue("q").put("a"), await queue.put(LARGE, key="k", expires=600)]
    jobs += await queue.put_many(["bb", "ccc"])
    pipeline = client.queue("p", stages=[size, str])
    jobs.append(await pipeline.put("dddd"))
    workers = [asyncio.create_task(queue.work(size)), asyncio.create_task(pipeline.work())]
    assert await asyncio.gather(*jobs) == [1, len(LARGE), 2, 3, "4"]
    for worker in workers:
        worker.cancel()
    await asyncio.wait(workers)
    job = await queue.put("by hand")
    await (await anext(queue.take())).done("ok")
    assert await job == "ok"
    await queue.delete()


async def use_topics(client):
    topic = client.topic("t")
    await topic.publish("subject", 1)
    assert (await anext(topic.watch(after=0))).value == 1
    assert (await anext(topic.watch(group="g", after=0))).value == 1
    brief = client.topic("brief", ttl=600)
    await brief.publish("subject", 1, consistency="strong")
    assert ((await brief.info())["ttl"], await brief.dead_letters()) == (600, [])
    assert not await brief.retry(f"{0:016x}-{0:016x}")
    assert not await brief.forget("nobody")
    assert (await brief.purge(), await brief.delete()) == (1, True)


async def use_agents(client):
    mirror = client.agents.get("mirror")
    assert await mirror.echo(LARGE) == LARGE
    assert [number async for number in mirror.count(3)] == [0, 1, 2]
    mirror.options(delivery="at_least_once").tell.note("told")
    assert await until(mirror.note) == ["told"]
    assert await client.agents.dead_letters() == []
    run = await client.runs.start(mirror.size("abc"))
    await run.send("go", None)
    assert await run == 3
    assert [listed.id for listed in await client.runs.list()] == [run.id]
    await client.runs.schedule("hourly", mirror.size("a"), every=3600)
    assert [schedule.name for schedule in await client.runs.schedules()] == ["hourly"]
    await client.runs.pause_schedule("hourly")
    await client.runs.forget("hourly")
    assert (await client.runs.count())["done"] == len(await client.runs.list(agent="mirror")) == 1
    assert (await run.timeline())["answer"] == 3
    assert await run.delete()
    assert (await client.runs.start(mirror.size("a"), key="k", key_limit=1)).describe()[
        "key"
    ] == "k"
    await client.runs.set_retention(600)
    assert await client.runs.retention() == 600
    kind = (await client.agents.describe("mirror"))["kind"]
    await client.agents.start(kind, "second", meta=1)
    assert [agent.name for agent in await client.agents.list(meta=1)] == ["second"]
    assert await client.agents.stop("second")


async def use_everything(address):
    async with quorate.connect(address, timeout=60, ttl=120, silence=60) as client:
        for use in (use_keys, use_locks, use_stores, use_queues, use_topics, use_agents):
            await use(client)
        assert client.statistics()["connections_total"] == 1


async def read_zoned(address):
    async with quorate.connect(address, timeout=60, ttl=120, silence=60) as client:
        moment = await client.kv.get("zoned")
        assert (moment, moment.utcoffset()) == (ZONED, ZONED.utcoffset())
        assert (await client.kv.get("noon", type=time)).hour == 12
        await client.kv.update("zoned", lambda old: old.replace(hour=13))


async def read_marked(address):
    """Read and compare a tuple and an enum member, whose marks the previous release ignores."""
    async with quorate.connect(address, timeout=60, ttl=120, silence=60) as client:
        assert await client.kv.get("marked") == [[3, 7], "paid"]
        assert await client.store("marked").get("key") == [[3, 7], "paid"]
        await client.kv.cas("marked", 1, expected=[[3, 7], "paid"])
        await client.kv.cas("large", 1, expected=[[3, 7], "paid", bytes(2 << 20)])


async def use_safe_defaults(client):
    """Make the calls that command version 12 changes. An older cluster must not refuse them."""
    kv, store = client.kv, client.store("default")
    weak = client.store("single", replicas=1, consistency="eventual")
    keys = [f"row/{number:04}" for number in range(1100)]
    async with client.lock("l") as lock:
        assert (await store.put("k", ZONED, request_id="r")).achieved == "strong"
        assert await store.get("k") == ZONED
        assert await store.delete("k")
        if isinstance(client, quorate.Host):
            await asyncio.gather(*(store.update("n", lambda n: n + 1, default=0) for _ in range(5)))
            assert await store.get("n") == 5
            assert (await store.events("log").append(1)).level == "strong"
            assert [event.value for event in await store.events("log").read()] == [1]
        await asyncio.gather(*(part.put(key, 1) for key in keys for part in (kv, store)))
        for key in keys[:9]:  # some have another owner
            assert await weak.put(key, 1, request_id=key)
            assert await weak.delete(key, request_id=f"not {key}")
        condition = quorate.If(lock.held, quorate.value(keys[0]) > 0)
        assert await kv.txn(condition, quorate.Then(quorate.get_prefix("row/000")))
        await client.queue("q").put(1, request_id="job")
        await client.topic("t").publish("subject", 1, request_id="message")
    assert [row.key for row in await kv.range("row/")] == keys == await store.keys("row/")
    await store.pn_counter("counter").increment()
    assert await store.pn_counter("counter").value() == 1
    await client.registry.register("name", 1, request_id="name")
    assert await client.registry.unregister("name")
    await (await client.leases.grant(10)).revoke()


async def connect(address):
    """Print the error of `connect`, whose timeout is longer than that of the test."""
    try:
        async with quorate.connect(address, timeout=600):
            print("connected")
    except quorate.QuorateError as error:
        print(type(error).__name__, error)


async def host(folder, address, limit=None):
    """Print "ready", and serve until the standard input is closed."""
    settings = {"command_version_max": int(limit)} if limit else {}
    async with quorate.Host("a", data=folder, admin=address, **settings) as own:
        await own.ready(60)
        await own.agents.start(Mirror, "mirror", timeout=60)
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(globals()[sys.argv[1]](*sys.argv[2:]))
