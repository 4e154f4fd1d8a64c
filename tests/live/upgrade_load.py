"""A host or a client that keeps work in flight. It runs on every release since c28c9a2.

Usage: `upgrade_load.py FOLDER ID ADDRESSES`, where ID is a host's ID or `client`, and ADDRESSES is
JSON with `peers`, `admins` and more `settings`. All processes append to one ledger. They submit
work until the file `FOLDER/quiet` exists, and stop in order at SIGTERM or when their standard input
is closed.
"""

import asyncio
import json
import os
import random
import signal
import sys
import time
from contextlib import suppress
from itertools import count
from pathlib import Path

import quorate

SECRET = "a-shared-secret-for-tests"
DELAY_S = 3.0
"""Of jobs, sleeps, reminders and TTLs: long enough to span the replacement of a host."""
INTERVAL_S = 0.6 if os.environ.get("QUORATE_SOAK") == "1" else 1.5
"""The mean pause between items of one kind. Even the longest is shorter than `DELAY_S`."""
AGENTS = 4
KINDS = ("key", "ttl", "job", "delayed-job", "failing-job", "run", "message", "reminder")
RETRY = quorate.Retry(10, delay=0.3, delay_max=1)


def record(event, item):
    """Append one line to the ledger. The monotonic clock is the same in all processes."""
    with Path(sys.argv[1], "ledger").open("a") as file:
        file.write(json.dumps([event, item, time.monotonic()]) + "\n")


def fail_once(item):
    with suppress(FileExistsError):
        Path(sys.argv[1], f"failed-{item}").touch(exist_ok=False)
        raise ValueError("the first attempt fails")


async def do_job(item: str) -> str:
    record("started", item)
    await asyncio.sleep(0.2)
    if item.startswith("failing"):
        fail_once(item)
    return item


async def flaky_step(item: str) -> None:
    fail_once(item)


class Worker(quorate.Agent):
    kind = "worker"
    consistency = "strong"

    async def tally(self, item: str) -> None:
        await self.state.put(item, await self.state.get(item, default=0) + 1)

    async def tallies(self) -> dict[str, int]:
        counts = {}
        while keys := await self.state.keys("", after=max(counts, default="")):
            counts |= {key: await self.state.get(key) for key in keys}
        return counts

    @quorate.durable
    async def process(self, item: str) -> str:
        await quorate.step("tally", self.tally, item)
        await quorate.sleep(DELAY_S)
        await quorate.step("job", do_job, item, retry=RETRY)
        await quorate.step("flaky", flaky_step, item, retry=RETRY)
        return item

    @quorate.on("events", "*", agent="worker:{key}", retry=RETRY)
    async def on_event(self, message: quorate.Message[str]) -> None:
        await self.tally(message.value)

    async def set_reminder(self, item: str) -> None:
        await self.remind(item, after=DELAY_S)

    async def on_reminder(self, id, data) -> None:
        record("started", id)
        await self.tally(id)


async def submit(cluster, kind, item, number):
    how = {"request_id": item, "retry": 5, "timeout": 10}
    worker = cluster.agents.get(Worker, f"worker:{number % AGENTS}")
    if kind == "key":
        await cluster.kv.put(f"item/{item}", item, timeout=10)
    elif kind == "ttl":
        await cluster.kv.put(f"item/{item}", item, ttl=DELAY_S, timeout=10)
    elif kind.endswith("job"):
        delay = DELAY_S if kind == "delayed-job" else 0
        await cluster.queue("jobs", retry=RETRY).put(item, delay=delay, **how)
    elif kind == "run":
        await cluster.runs.start(worker.process(item), **how)
    elif kind == "message":
        level = "strong" if number % 3 else "eventual"
        await cluster.topic("events").publish(str(number % AGENTS), item, consistency=level, **how)
    else:
        await worker.options(**how).set_reminder(item)


async def load(cluster, kind):
    folder = Path(sys.argv[1])
    for number in count():
        if (folder / "quiet").exists():
            return
        item = f"{kind}.{sys.argv[2]}.{os.getpid()}.{number}"
        record("submitted", item)
        with suppress(quorate.QuorateError):
            await submit(cluster, kind, item, number)
            record("acknowledged", item)
        await asyncio.sleep(INTERVAL_S * random.uniform(0.7, 1.3))  # spreads the kinds over time


async def consume(host):
    async for message in host.topic("events").watch(group="readers", after=0):
        record("consumed", message.value)


async def serve(cluster, *background):
    """Submit work until the process is told to stop. An error in a task ends the process."""
    loop, stop = asyncio.get_running_loop(), asyncio.Event()
    loop.add_signal_handler(signal.SIGTERM, stop.set)
    loop.add_reader(sys.stdin, stop.set)
    record("ready", f"{sys.argv[2]}.{os.getpid()}")
    async with asyncio.TaskGroup() as group:
        loads = [load(cluster, kind) for kind in KINDS]
        tasks = [group.create_task(work) for work in (*loads, *background)]
        await stop.wait()
        loop.remove_reader(sys.stdin)
        for task in tasks:
            task.cancel()


async def main(folder, name, addresses):
    assert Path(quorate.hosts.__file__).is_relative_to(Path.cwd()), "the wrong tree was imported"
    peers, admins = addresses["peers"], addresses["admins"]
    if name == "client":
        async with quorate.connect(",".join(admins.values()), timeout=60) as client:
            await serve(client)
        return
    settings = {"listen": peers[name], "peers": peers, "admin": admins[name], "secret": SECRET}
    async with quorate.Host(name, data=folder / name, **settings, **addresses["settings"]) as host:
        host.agents.register(Worker)
        await host.agents.ready(120)
        jobs = host.queue("jobs", retry=RETRY)
        await serve(host, jobs.work(do_job, concurrency=8, ttl=3), consume(host))


if __name__ == "__main__":
    import quorate.hosts

    asyncio.run(main(Path(sys.argv[1]), sys.argv[2], json.loads(sys.argv[3])))
