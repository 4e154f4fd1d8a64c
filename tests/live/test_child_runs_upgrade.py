"""Runs that release faa06acc left open continue, and their later calls are child runs."""

import json

import pytest

from tests.live.releases import run_python, source_tree
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

PROGRAM = """
import asyncio, json, sys
import quorate

EVENTS = []

async def note(label):
    EVENTS.append(label)
    return label

class Worker(quorate.Agent):
    @quorate.durable
    async def work(self, label):
        return await quorate.step("note", note, label)

    @quorate.durable
    async def hold(self):
        await quorate.step("note", note, "holding")
        await quorate.receive("never")

class Parent(quorate.Agent):
    @quorate.durable
    async def in_body(self):
        worker = self.agents.get(Worker, "worker")
        early = await worker.work("early")
        await quorate.step("between", note, "between")
        await quorate.receive("go")
        return [early, await worker.work("late")]

    @quorate.durable
    async def in_step(self):
        async def call():
            worker = self.agents.get(Worker, "worker")
            await worker.options(request_id=quorate.request_id.get()).hold()

        await quorate.step("call", call)

async def until(holds):
    async with asyncio.timeout(60):
        while not holds():
            await asyncio.sleep(0.05)

async def before(host):
    parent = host.agents.get(Parent, "parent")
    runs = [await host.runs.start(parent.in_body(), request_id="body")]
    await host.runs.start(parent.in_step(), request_id="step")
    await until(lambda: "holding" in EVENTS)
    runs.append(host.runs.get("step/call"))
    await until(lambda: all(run.describe()["steps"] for run in runs))

async def after(host):
    body, step = host.runs.get("body"), host.runs.get("step")
    await body.send("go")
    answer = await body
    await step.cancel()
    await until(lambda: step.status == "cancelled")
    children = len(body.describe()["children"])
    print(json.dumps([answer, EVENTS, children, host.runs.get("step/call").status]))

async def main():
    async with quorate.Host.open(sys.argv[1]) as host:
        host.agents.register(Worker)
        host.agents.register(Parent)
        await globals()[sys.argv[2]](host)

asyncio.run(main())
"""


def test_open_runs_of_faa06acc_continue(tmp_path):
    old = run_python(source_tree("faa06acc"), "-c", PROGRAM, tmp_path / "data", "before")
    assert old.returncode == 0, old.stderr
    new = run_python(ROOT, "-c", PROGRAM, tmp_path / "data", "after")
    assert new.returncode == 0, new.stderr
    answer, events, children, held = json.loads(new.stdout)
    assert answer == ["early", "late"]
    assert [events.count(label) for label in ("late", "between", "holding")] == [1, 0, 0]
    assert children == 1
    assert held == "cancelled"
