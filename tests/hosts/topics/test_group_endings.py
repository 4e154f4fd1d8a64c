"""A consumer group loses no message to retention, a shutdown or a second reader."""

import asyncio
from collections import Counter

import pytest

import quorate
from quorate import Retry
from quorate.hosts.topics import consumer_groups, rows
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import publish, run_on_hosts, scenario, values
from tests.hosts.topics.support import dead, run_for, watch

pytestmark = pytest.mark.slow


@scenario()
async def test_a_message_in_backoff_outlives_retention(cluster, a, b, c):
    topic, starts = a.topic("t", messages_max=1), Counter()

    async def handle(message):
        starts[message.value] += 1
        if message.value == "bad" or (message.value, starts["flaky"]) == ("flaky", 1):
            raise OSError

    async def produce():
        for value in ("bad", "flaky", "good"):
            await publish(topic, [value])
            await pause(1)
        await pause(1000)

    await run_for(40, watch(b, retry=Retry(3, delay=10)).work(handle), produce())
    assert starts == {"bad": 3, "flaky": 2, "good": 1}
    assert (
        await dead(c) == [("bad", 3)] and len(rows.under(c.runtime.group.machine, rows.COPY)) == 1
    )


@scenario(session_lease_s=2)
async def test_the_message_of_a_lost_host_outlives_retention(cluster, a, b, c):
    topic, held = a.topic("t", messages_max=1), watch(b)
    await publish(topic, ["first"])
    await anext(held)
    await cluster.kill(b)
    loop = watch(c, retry=Retry(3, delay=30))
    assert await values(loop, 6) == []
    await publish(topic, ["second"])
    assert await values(loop, 40) == ["second", "first"]


def test_copies_are_bounded(monkeypatch):
    @scenario()
    async def test(cluster, a, b, c):
        await publish(a.topic("t"), range(5))
        await run_for(3, watch(b, retry=Retry(2, delay=100)).work(lambda _: 1 / 0))
        assert [
            len(rows.under(a.runtime.group.machine, kind)) for kind in (rows.CLAIM, rows.COPY)
        ] == [5, 2]

    monkeypatch.setattr(consumer_groups, "COPIED_MESSAGES_MAX", 2)
    test()


@pytest.mark.parametrize(
    ("work_s", "expected"),
    [(15, ["start", "done", "end"]), (35, ["start", "end", "start", "done", "end"])],
)
@pytest.mark.runner(run=run_on_hosts)
async def test_a_shutdown_waits_for_a_handler_and_then_cancels_it(
    cluster, a, b, c, /, work_s, expected
):
    events = []

    async def handle(message):
        events.append("start")
        try:
            await pause(work_s)
            events.append("done")
        finally:
            await pause(0.5)
            events.append("end")

    await publish(a.topic("t"), ["slow"])
    first = asyncio.ensure_future(watch(b, retry=1).work(handle))
    await pause(1)
    await asyncio.gather(cluster.stop_host(b), run_for(70, watch(c, retry=1).work(handle)))
    assert isinstance(first.exception(), quorate.Stopped)
    assert events == expected
    assert await dead(a) == [] and not rows.under(a.runtime.group.machine, rows.CLAIM)


@scenario()
async def test_a_kill_cancels_handlers_also_in_the_grace_period(cluster, a, b, c):
    await publish(a.topic("t"), range(2))
    workers = [asyncio.ensure_future(watch(host).work(lambda _: pause(1000))) for host in (b, c)]
    await pause(1)
    stopping = asyncio.ensure_future(b.stop())
    await pause(1)
    async with asyncio.timeout(2):
        await asyncio.gather(b.kill(), stopping)
        await cluster.kill(c)
        await asyncio.wait(workers)
    assert all(isinstance(one.exception(), quorate.Stopped) for one in workers)


@scenario()
async def test_a_second_reader_does_not_touch_the_running_message(cluster, a, b, c):
    async def handle(message):
        await pause(3)
        raise OSError("late")

    async def loop():
        async for _ in shared:
            await pause(1000)

    await publish(a.topic("t"), ["bad"])
    shared = watch(b, retry=1)
    for first, others in (
        (loop, [lambda: shared.work(handle)]),
        (lambda: shared.work(handle), [lambda: shared.work(handle), loop]),
    ):
        running = asyncio.ensure_future(run_for(5, first()))
        await pause(1)
        for other in others:
            with pytest.raises(quorate.UsageError, match="only one task"):
                await asyncio.wait_for(other(), 1)
        await running
    assert [one.why for one in await a.topic("t").dead_letters()] == ["OSError: late"]


@scenario()
async def test_slow_cleanup_counts_in_a_loop_but_not_in_work(cluster, a, b, c):
    async def handle(message):
        try:
            await pause(1000)
        finally:
            await pause(3)

    async def loop():
        try:
            async for _ in watch(b, retry=1):
                await pause(1000)
        finally:
            await pause(3)

    await publish(a.topic("t"), ["slow"])
    await run_for(1, watch(b, retry=1).work(handle))
    await pause(1)
    assert await dead(a) == []
    await run_for(1, loop())
    assert await dead(a) == [("slow", 1)]


@scenario()
async def test_a_base_exception_is_a_failed_attempt(cluster, a, b, c):
    class Abort(BaseException):
        pass

    async def handle(message):
        raise {"custom": Abort, "exit": GeneratorExit}[message.value]

    await publish(a.topic("t"), ["custom", "exit"])
    await run_for(5, watch(b, retry=2).work(handle))
    assert dict(await dead(a)) == {"custom": 2, "exit": 2}
