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


async def member(name, folder, a, b, secret):
    async with quorate.Host(name, data=folder, peers={"a": a, "b": b}, secret=secret) as own:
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


if __name__ == "__main__":
    asyncio.run({"host": host, "member": member, "worker": worker}[sys.argv[1]](*sys.argv[2:]))
