"""Consumer groups take no messages once their host has begun to shut down."""

import asyncio

import pytest

import quorate
from quorate.hosts.topics import rows
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import publish, run_on_hosts


@pytest.mark.parametrize("end", [quorate.Host.stop, quorate.Host.leave])
@pytest.mark.runner(run=run_on_hosts)
async def test_no_message_is_claimed_while_a_shutdown_waits_for_jobs(cluster, a, b, c, /, end):
    async def slow(_):
        await pause(1000)

    await a.queue("q").put("slow")
    work = [b.queue("q").work(slow, grace=3), b.topic("t").watch(group="g").work(slow)]
    tasks = [asyncio.ensure_future(one) for one in work]
    await pause(1)
    ending = asyncio.ensure_future(end(b))
    await pause(0.1)
    tasks.append(asyncio.ensure_future(b.topic("t").watch(group="new", after=0).work(slow)))
    await publish(a.topic("t"), ["late"])
    await pause(1)
    # The majority that is needed to hand a claim back may be stopping too.
    assert not ending.done() and not rows.under(a.runtime.group.machine, rows.CLAIM)
    await ending
    await b.stop()
    await asyncio.gather(*tasks, return_exceptions=True)
