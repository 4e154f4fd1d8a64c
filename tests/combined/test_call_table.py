"""Every kind of call does in every kind of caller what the table of the manual says.

The caller makes each call, fails, and runs again. The number of effects after each execution, and
the values that it has read, tell the rules apart.
"""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.hosts.agents.model.repeated_attempts import IdempotentAttempt
from quorate.hosts.queues import queue
from quorate.hosts.runs.body_calls import BodyCalls
from tests.async_tests import run_test
from tests.hosts.client.cluster_support import PATIENT, until
from tests.hosts.server.real_hosts import run
from tests.tidy.source import ROOT

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=run)]

EFFECTS = {
    "Take effect with its commit": (0, 1),
    "Happen at once": (1, 2),
    "Are recorded": (1, 1),
    "Take effect once": (1, 1),
}
"""The effects of a call after the execution that fails, and after the next one."""
READS = {"Are current": ["old", "new"], "Are recorded": ["old", "old"]}
COLUMNS = {
    "Tells, jobs and publishes": ("tell", "job", "publish"),
    "Asks": ("ask", "pending ask"),
    "Writes": ("kv", "store", "event"),
}


def read_table():
    """Return the cells of the manual's table, by caller and column."""
    page = (ROOT / "docs/reference/calls.md").read_text(encoding="utf-8")
    lines = page[page.index("| The caller") :].partition("\n\n")[0].splitlines()
    (_, *columns), _, *rows = ([cell.strip() for cell in line[1:-1].split("|")] for line in lines)
    return {caller: dict(zip(columns, cells, strict=True)) for caller, *cells in rows}


TABLE = read_table()


class Counter(quorate.Agent):
    async def add(self):
        await self.state.put("count", await self.count() + 1)

    async def count(self):
        return await self.state.get("count", default=0)


class Program:
    """The code of the caller. Its first execution fails, and its second waits to be let go."""

    def __init__(self, via, host):
        self.via, self.host = via, host
        self.reads = {"kv": [], "store": [], "range": []}
        self.executions = 0
        self.may_repeat = asyncio.Event()

    async def call(self, agent=None):
        """Make each call once. A turn sends its messages through its own agent."""
        via, store = self.via, self.via.store("data")
        agents = agent.agents if agent else via.agents
        self.reads["kv"].append(await via.kv.get("setting"))
        self.reads["store"].append(await store.get("setting"))
        self.reads["range"].append((await via.kv.range("setting"))[0].value)
        await agents.get(Counter, "ask").add()
        await agents.get(Counter, "pending ask").ask.add()
        agents.get(Counter, "tell").tell.add()
        await (agents if agent else via).queue("job").put(1)
        await (agents if agent else via).topic("publish").publish("subject", 1)
        await via.kv.increment("count")
        await store.g_counter("count").increment()
        await self.host.store("data").events("log").append(1)  # a client has no event logs

    def end(self):
        self.executions += 1
        if self.executions == 1:
            raise ConnectionError("the first execution fails")

    async def __call__(self, _=None):
        if self.executions:
            await self.may_repeat.wait()
        await self.call()
        self.end()


class Callers(quorate.Agent):
    program = None
    has_own_handles = False

    async def turn(self):
        await self.program.call(self if self.has_own_handles else None)
        self.program.end()

    @quorate.durable
    async def body(self):
        await self.program.call()
        await quorate.step("effect", str, "kept")
        await quorate.step("end", self.program.end)

    @quorate.durable
    async def step(self):
        await quorate.step("call", self.program, retry=2)


async def execute(caller, via, program):
    """Run the program twice as that kind of caller."""
    callers = via.agents.get(Callers, "callers")
    if caller == "A run's body":
        started = await via.runs.start(callers.body())
        await asyncio.gather(started, return_exceptions=True)
        await program.may_repeat.wait()
        await started.retry()
        await started
    elif caller == "A step":
        await callers.step()
    elif caller == "A job handler":
        await via.queue("work").put(1)
        await via.queue("work").work(program)
    elif caller == "A group handler":
        await via.topic("work").publish("subject", 1)
        await via.topic("work").watch(group="g", after=0).work(program)
    else:
        once = {"A strong turn": callers.turn, "Other code": program}[caller]
        with suppress(ConnectionError):
            await once()
        await program.may_repeat.wait()
        await once()


async def effects(host):
    found = {name: await host.agents.get(Counter, name).count() for name in COLUMNS["Asks"]}
    return found | {
        "tell": await host.agents.get(Counter, "tell").count(),
        "job": len(await host.queue("job").list()),
        "publish": (await host.topic("publish").info())["messages"],
        "kv": await host.kv.get("count"),
        "store": await host.store("data").g_counter("count").value(),
        "event": len(await host.store("data").events("log").read()),
    }


async def settled(host, expected):
    """Return the effects, once none is missing. Some arrive in the background."""
    with suppress(TimeoutError):
        async with asyncio.timeout(5):
            while any(count < expected[name] for name, count in (await effects(host)).items()):
                pass
    return await effects(host)


@pytest.mark.parametrize("side", ["host", "client"])
@pytest.mark.parametrize("caller", TABLE)
async def test_a_call_does_what_the_table_says(host, _http, _url, /, caller, side, monkeypatch):
    row = TABLE["Other code" if (caller, side) == ("A strong turn", "client") else caller]
    host.agents.register(Counter)
    host.agents.register(Callers)
    await host.topic("publish").info()
    async with quorate.connect(host.admin_address, **PATIENT) as client:
        program = Program(client if side == "client" else host, host)
        monkeypatch.setattr(Callers, "program", program)
        monkeypatch.setattr(Callers, "has_own_handles", side == "host")
        running = None
        try:
            for execution, setting in enumerate(("old", "new")):
                await host.kv.put("setting", setting)
                await host.store("data").put("setting", setting)
                if running:
                    program.may_repeat.set()
                running = running or asyncio.create_task(execute(caller, program.via, program))
                await until(
                    lambda done=execution, task=running: program.executions > done or task.done()
                )
                assert program.executions > execution, running
                expected = {
                    name: EFFECTS[row[column]][execution]
                    for column, names in COLUMNS.items()
                    for name in names
                }
                assert await settled(host, expected) == expected
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)
        assert program.reads == dict.fromkeys(program.reads, READS[row["Reads"]])


@pytest.mark.parametrize(
    ("caller", "owner", "name", "bug"),
    [
        ("A strong turn", queue, "committing_turn", lambda *_: None),
        ("A run's body", BodyCalls, "_records", lambda *_: False),
        ("A job handler", IdempotentAttempt, "is_current", lambda _: False),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, caller, owner, name, bug):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(AssertionError):
        run_test(
            test_a_call_does_what_the_table_says,
            caller=caller,
            side="host",
            monkeypatch=monkeypatch,
        )
