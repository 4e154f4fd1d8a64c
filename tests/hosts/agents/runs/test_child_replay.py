"""A replay neither repeats a run's calls nor mistakes one of them for another."""

import uuid

import pytest

import quorate
from tests.hosts.agents.runs.hosts import pause
from tests.hosts.agents.runs.test_children import (
    EVENTS,
    HERE,
    Worker,
    family,
    replay,
    run_scenario,
)


async def child(agent, recipient, label):
    await agent.agents.get(Worker, recipient).work(label)


async def job(agent, recipient, label):
    await agent.agents.queue(recipient).put(label, delivery="exactly_once")


async def tell(agent, recipient, label):
    agent.agents.get(Worker, recipient).options(delivery="exactly_once").tell.hear(label)


def body_of(call, labels):
    async def body(agent, worker):
        for label in labels.split():
            await call(agent, "other" if label == "elsewhere" else "worker", label)
        await quorate.receive("go")

    return body


async def effects(host):
    jobs = [one.value for name in ("worker", "other") for one in await host.queue(name).list()]
    return sorted(jobs + [event for event in EVENTS if not event.startswith("begin")])


@pytest.mark.parametrize("call", [child, job, tell])
@pytest.mark.parametrize(
    "changed", ["fraud charge ship", "elsewhere ship", "ship", "charge x ship"]
)
def test_a_call_at_the_position_of_another_suspends_the_run(call, changed):
    async def scenario():
        async with family(body_of(call, "charge ship")) as (_, host, run):
            await pause(2)
            HERE["body"] = body_of(call, changed)
            await replay(host, 1)
            await pause(2)
            assert run.status == "suspended"
            assert "patched" in run.describe()["suspended"]
            await run.retry()
            await pause(2)
            assert run.status == "suspended"
            assert await effects(host) == ["charge", "ship"]

    run_scenario(scenario())


@pytest.mark.parametrize("call", [child, job, tell])
def test_other_arguments_only_give_a_warning(call):
    async def body(agent, worker):
        for label in (uuid.uuid4().hex, "same", "same"):
            await call(agent, "worker", label)
            await quorate.sleep(3)

    async def scenario():
        async with family(body) as (_, host, run):
            await replay(host)
            await run
            assert "other arguments" in (await run.timeline())["warning"]
            assert len(await effects(host)) == 3

    run_scenario(scenario())
