"""What the guide to deploying says about changed steps holds."""

from collections import Counter

import pytest

import quorate
from tests.hosts.cli.deploy_check.clusters import deploy, running
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


def version_with(*steps, done, version=1, patch=""):
    """Return a class whose run does these steps and then waits."""

    async def place(self):
        if patch and quorate.patched(patch):
            await quorate.step(patch, note, patch)
        for name in steps:
            await quorate.step(name, note, name)
        await quorate.receive("go")

    async def note(name):
        done[name] += 1

    members = {"kind": "shop:Order", "version": version, "place": quorate.durable(place)}
    return type("Order", (quorate.Agent,), members)


@pytest.mark.parametrize(
    ("steps", "options", "added"),
    [
        ("ab", {}, ""),
        ("b", {}, ""),
        ("ba", {}, ""),
        ("ab", {"patch": "x"}, ""),
        ("xb", {"version": 2}, "x"),
        ("xb", {}, None),
        ("axb", {}, None),
        ("abx", {}, "x"),
    ],
)
async def test_changed_steps_resume_or_suspend_a_run_as_documented(steps, options, added):
    done = Counter()

    old = version_with(*"ab", done=done)
    async with running(old, hosts=1) as cluster:
        host = cluster.hosts["a"]
        await host.runs.start(host.agents.get(old, "order").place(), request_id="run")
        await pause(1)
        host = await deploy(cluster, version_with(*steps, done=done, **options))
        await pause(10)
        assert (host.runs.get("run").status == "suspended") == (added is None)
        await host.runs.get("run").send("go")
        if added is None:
            host = await deploy(cluster, old)
        await host.runs.get("run")
        assert done == Counter(f"ab{added or ''}")


async def test_a_run_whose_patch_replaced_a_step_waits_on_an_old_host():
    done = Counter()

    old, new = version_with("a", done=done), version_with(done=done, patch="x")
    async with running(old) as cluster:
        host = await deploy(cluster, new, on="a")
        order = await host.agents.start(new, "order", hints={"host": "a"})
        run = await host.runs.start(order.place())
        await pause(1)
        await host.agents.move("order", "b")
        await pause(10)
        assert run.status == "suspended"
        await run.send("go")
        await host.agents.move("order", "a")
        await pause(10)
        assert (run.status, done) == ("done", Counter("x"))
