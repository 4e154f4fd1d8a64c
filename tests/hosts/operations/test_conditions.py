"""An operation with a condition acts only on the state that its caller has seen."""

from contextlib import suppress
from functools import partial

import pytest

import quorate
from tests.hosts.server.real_hosts import run
from tests.hosts.server.support import command

on_a_host = pytest.mark.runner(run=run)


class Flaky(quorate.Agent):
    @quorate.durable
    async def work(self):
        await quorate.receive("go")
        raise ValueError("no stock")


async def dead_letter(queue, *ids):
    for id_ in ids:
        await queue.put(id_, request_id=id_)
        await (await anext(queue.take(ttl=600))).fail("broken", again=False)


async def statuses(queue):
    return {job.id: job.status for job in await queue.list()}


@on_a_host
async def test_a_job_that_has_changed_is_neither_deleted_nor_retried(host, session, url, /):
    queue, request = host.queue("q"), partial(host.request, name="q", id="a")
    await dead_letter(queue, "a")
    seen = (await request("queues.get"))["revision"]
    for _ in range(2):  # a repeat is not refused
        await request("queues.retry", revision=seen, request_id="retry")
    with pytest.raises(quorate.Refused, match="is now waiting"):
        await request("queues.cancel", revision=seen)
    await (await anext(queue.take(ttl=600))).fail("broken", again=False)
    for verb in ("retry", "cancel"):
        assert await command(host.admin_address, f"queue {verb} q a --revision {seen}") != 0
    # The state machine refuses by itself, if the change follows the handler's read.
    jobs = host.runtime.queues
    for change in (partial(jobs.retry, request_id=""), jobs.cancel):
        with pytest.raises(quorate.Refused, match="has changed since"):
            await change(60, "q", "a", revision=seen)
    assert await statuses(queue) == {"a": "failed"}

    seen = (await request("queues.get"))["revision"]
    for _ in range(2):
        await request("queues.cancel", revision=seen, request_id="cancel")
    assert await statuses(queue) == {}
    with pytest.raises(quorate.NotFound):
        await request("queues.cancel", revision=seen)


@on_a_host
async def test_only_the_counted_jobs_are_purged_or_retried(host, session, url, /):
    for name, fields, answer, retried in (
        ("purge", {"status": "failed"}, {"deleted": 2}, {}),
        ("retry_failed", {}, {"retried": 2}, {"c": "waiting", "e": "waiting"}),
    ):
        queue = host.queue(name)
        await dead_letter(queue, "b", "c", "e")
        seen = (await host.request("queues.show", name=name))["revision"]
        await (await queue.get("b")).retry()
        await dead_letter(queue, "b", "a", "d", "f")
        assert await host.request(f"queues.{name}", name=name, revision=seen, **fields) == answer
        assert await statuses(queue) == dict.fromkeys("abdf", "failed") | retried


@on_a_host
async def test_a_run_that_has_changed_is_not_cancelled_retried_or_deleted(host, session, url, /):
    agent, request = await host.agents.start(Flaky, "flaky"), partial(host.request, id="r")
    flaky = await host.runs.start(agent.work(), request_id="r")

    async def etag():
        return (await request("runs.timeline"))["etag"]

    async def are_refused(stale):
        before = await etag()
        for operation in ("runs.cancel", "runs.retry"):
            with pytest.raises(quorate.Refused, match="has changed"):
                await request(operation, etag=stale)
        assert await etag() == before

    while_open = await etag()
    await request("runs.cancel", etag=while_open, request_id="cancel")
    with suppress(quorate.Cancelled):
        await flaky
    await request("runs.cancel", etag=while_open, request_id="cancel")
    await are_refused(while_open)
    while_ended = await etag()
    for _ in range(2):
        await request("runs.retry", etag=while_ended, request_id="retry")
    await are_refused(while_open)
    await are_refused(while_ended)
    assert flaky.status in ("running", "waiting")
    await flaky.send("go")
    with suppress(ValueError):
        await flaky
    with pytest.raises(quorate.Refused, match="has changed"):
        await request("runs.delete", etag=while_ended)
    assert await request("runs.delete", etag=await etag()) == {"deleted": True}


@on_a_host
async def test_a_later_agent_with_the_same_name_is_neither_stopped_nor_moved(host, session, url, /):
    async def start():
        await host.agents.start(Flaky, "flaky")
        return (await host.request("agents.list"))["agents"][0]["life"]

    first = await start()
    await host.request("agents.move", name="flaky", to=host.id, life=first)
    await host.request("agents.stop", name="flaky", life=first)
    await start()
    for operation, fields in (("agents.stop", {}), ("agents.move", {"to": host.id})):
        with pytest.raises(quorate.Refused, match="started again"):
            await host.request(operation, name="flaky", life=first, **fields)
    assert host.agents.count() == 1
