"""Code that is shared by `test_children.py` and related tests."""

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.cluster import run as run_virtual
from quorate.hosts.runs.call_scopes import BodyScope
from quorate.hosts.runs.rows import RunRow
from tests.hosts.runs.hosts import pause

EVENTS = []
FAILING = {}
"""Label -> how many more times it fails."""
HERE = {}


def run_scenario(scenario):
    """These scenarios wait for runs to be unloaded, so they need more than the usual limit."""

    async def bounded():
        async with asyncio.timeout(300):
            await scenario

    run_virtual(bounded())


async def note(label):
    if FAILING.get(label, 0) > 0:
        FAILING[label] -= 1
        raise ConnectionError(label)
    EVENTS.append(label)
    return label


async def undo(label):
    await pause(1)
    EVENTS.append(f"undo {label}")


@dataclass
class Receipt:
    label: str


class Worker(quorate.Agent):
    @quorate.durable
    async def work(self, label, seconds=0):
        await quorate.step("begin", note, f"begin {label}", undo=undo if seconds else None)
        await quorate.sleep(seconds)
        return await quorate.step("end", note, label)

    @quorate.durable
    async def typed(self, receipt: Receipt) -> Receipt:
        return receipt

    @quorate.durable
    async def nest(self, depth):
        if not depth:
            return await self.me.work("leaf", 20)
        return await self.agents.get(Worker, f"level {depth % 3}").nest(depth - 1)

    @quorate.durable
    async def speak(self):
        await quorate.step("speak", quorate.emit, "word")
        return await quorate.step("end", note, "spoken")

    async def hear(self, label):
        EVENTS.append(label)
        return label


class Parent(quorate.Agent):
    @quorate.durable
    async def play(self, *args):
        return await HERE["body"](self, self.agents.get(Worker, "worker"), *args)

    async def own_step(self):
        return await self.me.idle()

    @quorate.durable
    async def idle(self):
        return "idle"


@asynccontextmanager
async def family(body):
    """Start `body` as the run "p" of an agent on host b."""
    EVENTS.clear()
    async with VirtualCluster.local(3) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Parent)
            host.agents.register(Worker)
        for host in cluster.hosts.values():
            await host.agents.ready()
        host = cluster.hosts["a"]
        HERE.update(body=body, runs=host.agents.runs, host=host)
        await host.agents.start(Parent, "parent", hints={"host": "b"})
        run = await host.runs.start(host.agents.get(Parent, "parent").play(), request_id="p")
        try:
            yield cluster, host, run
        finally:
            FAILING.clear()


def store_runs_without_links(monkeypatch):
    """Write the rows that runs had before command version 9."""
    encode = RunRow.encode
    monkeypatch.setattr(RunRow, "encode", lambda row: encode(row._replace(predates_links=True)))
    monkeypatch.setattr(BodyScope, "records", lambda *_: False)


async def ended(run):
    with suppress(quorate.QuorateError):
        await run
    return run.status


async def replay(host, times=2):
    for name in "cbcb"[:times]:
        await pause(1)
        await host.agents.move("parent", name)


def children_of(host, id_="p"):
    return [host.runs.get(child) for child in host.runs.get(id_).describe()["children"]]


def in_step(worker):
    return worker.options(request_id=quorate.request_id.get())


async def awaited(agent, worker, *args):
    return await worker.work(*args)


async def by_name(agent, worker, *args):
    await agent.agents.start(Worker, "worker", on_conflict="use_existing")
    return await agent.agents.get("worker").work(*args)


async def started(agent, worker, *args):
    return await (await agent.agents.runs.start(worker.work(*args)))


async def started_in_step(agent, worker, *args):
    async def start():
        return (await HERE["runs"].start(in_step(worker).work(*args))).id

    async def wait(id_):
        return await HERE["runs"].get(id_)

    return await quorate.step("wait", wait, await quorate.step("start", start))
