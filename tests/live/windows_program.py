"""Uses both clients without the POSIX-only parts of Python. The argument is a host's admin port."""

import asyncio
import sys
import threading

from tests.live import other_systems

other_systems.imitate_windows("psutil", "lmdb", "pysyncobj", "prometheus_client")

import quorate  # noqa: E402
import quorate.sync  # noqa: E402

OPTIONS = {"timeout": 60, "ttl": 120, "silence": 60}


class Counter(quorate.Agent):
    kind = "counter"

    async def add(self, amount: int) -> int:
        return amount + 1


async def with_a_loop():
    async with quorate.connect(sys.argv[1], **OPTIONS) as client:
        async with client.lock("lock"):
            await client.kv.put("key", 1)
        await client.store("notes").put("note", "tea")
        assert await client.store("notes").get("note") == "tea"
        assert await client.agents.get(Counter, "counter").add(1) == 2
        worker = asyncio.create_task(client.queue("async").work(lambda text: text.upper()))
        assert await (await client.queue("async").put("tea")) == "TEA"
        worker.cancel()


def without_a_loop():
    with quorate.sync.connect(sys.argv[1], **OPTIONS) as client:
        cursor = client.kv.range("key").result().cursor
        with client.lock("lock"):
            client.kv.increment("key")
        assert client.kv.watch("key", after=cursor).next(60).value == 2
        assert client.agents.get(Counter, "counter").add(2) == 3
        jobs = client.queue("sync")
        threading.Thread(target=jobs.work, args=(str.upper,), daemon=True).start()
        assert jobs.put("milk").result(60) == "MILK"


asyncio.run(with_a_loop())
without_a_loop()
assert all(hasattr(quorate, name) for name in quorate.__all__)
try:
    quorate.sync.Host("a", data="a").start()
except quorate.UsageError as error:
    print(error)
