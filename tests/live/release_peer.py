"""A host, a member or a worker that any release can run. The arguments name a function below.

It prints "ready", and ends when its standard input is closed.
"""

import asyncio
import sys

import quorate


class Mirror(quorate.Agent):
    async def echo(self, value):
        return value

    async def note(self, value=None):
        notes = await self.state.get("notes", default=[])
        if value is not None:
            await self.state.put("notes", [*notes, value])
        return notes

    @getattr(quorate, "durable", lambda method: method)  # 78b4aa7 has no runs
    async def size(self, value):
        return len(value)


async def ready():
    print("ready", flush=True)
    await asyncio.to_thread(sys.stdin.read)


async def host(folder, address):
    async with quorate.Host("a", data=folder, admin=address) as own:
        await own.ready(60)
        await own.agents.start(Mirror, "mirror", timeout=60)
        await ready()


async def member(name, folder, a, b, secret, admin=None):
    peers = {"a": a, "b": b}
    async with quorate.Host(name, data=folder, peers=peers, secret=secret, admin=admin) as own:
        await own.ready(60)
        await ready()


async def worker(address):
    async def handle(value):
        return ["old", len(value)]

    async with quorate.connect(address, timeout=60) as client:
        working = asyncio.create_task(client.queue("q").work(handle, concurrency=4))
        await ready()
        working.cancel()
        await asyncio.wait([working])


async def chat_host(folder, address):
    from quorate.hosts.adapters import versions

    versions.require_version = lambda *_: None  # 0.2.0 accepts only an older Pydantic AI
    from quorate.ai import Chat

    async with quorate.Host("a", data=folder, admin=address) as own:
        await own.ready(60)
        await own.agents.start(Chat, "chat", args={"model": "test"}, timeout=60)
        await own.agents.start(Mirror, "mirror", timeout=60)
        await ready()


async def naive_reader(address):
    """Read naive datetimes in every way. Print each result, and the number of connections."""

    async def take():
        return await value(anext(client.queue("q").take()))

    async def work():
        seen = asyncio.Queue()
        async with asyncio.TaskGroup() as tasks:
            worker = tasks.create_task(client.queue("work").work(seen.put))
            while (last := await seen.get()) != "next":
                pass
            worker.cancel()
        return last

    async def result():
        return await (await client.queue("done").get("job"))

    async def tell():
        agent.options(delivery="at_least_once").tell.now()
        agent.options(delivery="at_least_once").tell.note()
        while not await client.kv.get("noted"):  # noqa: ASYNC110 - another process writes it
            await asyncio.sleep(0.05)
        return await client.agents.dead_letters()

    async def values(listing):
        return [item.value for item in await listing]

    async def value(item):
        return (await item).value

    async def answer(run):
        return await run

    async with quorate.connect(address, timeout=60, silence=60) as client:
        store, agent, run = client.store("s"), client.agents.get("till"), client.runs.get("run")
        reads = {
            "store": lambda: store.get("k"),
            "entry": lambda: store.get_entry("k"),
            "siblings": lambda: store.siblings("k"),
            "set": store.or_set("set").value,
            "request": lambda: client.request("kv.get", key="k"),
            "reply": lambda: agent.options(retry=3).now(),
            "stream": lambda: anext(aiter(agent.moments())),
            "agents": client.agents.list,
            "run": lambda: answer(run),
            "steps": lambda: value(anext(run.watch())),
            "key": lambda: client.kv.get("k"),
            "range": lambda: values(client.kv.range("k")),
            "watch": lambda: value(anext(client.kv.watch("k", after=0))),
            "job": take,
            "result": result,
            "tell": tell,
            "worker": work,
            "topic": lambda: value(anext(client.topic("t").watch(after=0))),
            "error": agent.fail,
            "bytes": lambda: store.get("bytes"),
        }
        for name, read in reads.items():
            try:
                result = repr(await asyncio.wait_for(read(), 20))
            except Exception as error:
                result = f"{type(error).__name__} {getattr(error, 'outcome', '')} {error}"
            print(name, " ".join(result.split()))
        print("connections", client.statistics()["connections_total"])


if __name__ == "__main__":
    asyncio.run(globals()[sys.argv[1]](*sys.argv[2:]))
