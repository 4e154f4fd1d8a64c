"""Consumer groups follow the retry policy, and keep what fails as dead letters."""

import asyncio
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise

import pytest

import quorate
from quorate import Retry
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.topics import attempts, dead_letters, rows
from quorate.hosts.topics.consumer_groups import GroupConsumer
from quorate.hosts.topics.topics import Topics
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import Order, publish, run_on_hosts, scenario, values
from tests.hosts.topics.support import dead, run_for, watch
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


@scenario()
async def test_the_error_decides_what_counts(cluster, a, b, c):
    now, starts = asyncio.get_running_loop().time, {}
    errors = {
        "raises": ValueError("no"),
        "unavailable": quorate.NoQuorum("of another cluster"),
        "permanent": quorate.UsageError("wrong"),
        "cancels": asyncio.CancelledError(),
        "waits": quorate.BreakerOpen("open", retry_after=1.5),
    }

    async def handle(message):
        starts.setdefault(message.value, []).append(now())
        if message.value == "hangs":
            await pause(1000)
        if message.value == "task group":
            async with asyncio.TaskGroup() as group:
                group.create_task(asyncio.wait_for(pause(1), 0.1))
        if message.value in errors and len(starts[message.value]) < 6:
            raise errors[message.value]

    await publish(a.topic("t"), ["task group", *errors, "hangs", "good"])
    options = {"retry": Retry(3, delay=2), "timeout": 1}
    await run_for(25, *(watch(host, **options).work(handle) for host in (b, c, c)))
    counted = {"raises": 3, "unavailable": 3, "permanent": 1, "cancels": 3, "hangs": 3}
    counted["task group"] = 3
    assert dict(await dead(a)) == counted
    assert {name: len(at) for name, at in starts.items()} == {**counted, "waits": 6, "good": 1}
    assert all(1.4 < later - at < 3 for at, later in pairwise(starts["waits"]))
    assert starts["raises"][2] - starts["raises"][1] >= 2


@scenario()
async def test_a_loop_reports_errors_and_a_late_result_is_kept(cluster, a, b, c):
    await publish(a.topic("t"), ["other class"])
    loop = watch(b, retry=Retry(2, delay=5, on=OSError), timeout=1)
    await anext(loop)
    await loop.fail(KeyError("k"))
    await publish(a.topic("t"), ["slow"])
    await anext(loop)
    await pause(2)
    assert await values(loop, 10) == []
    await publish(a.topic("t"), ["hangs"])
    for _ in range(2):
        with suppress(TimeoutError):
            async with asyncio.timeout(1):
                async for _ in watch(b, retry=2):
                    await pause(1000)
    with pytest.raises(quorate.WrongType):
        await publish(a.topic("t"), ["no order"])
        await anext(b.topic("t", type=Order).watch(group="g"))
    await pause(1)
    assert await dead(c) == [("other class", 1), ("hangs", 2), ("no order", 1)]


@scenario()
async def test_a_dead_letter_outlives_retention_and_is_retried(cluster, a, b, c):
    topic, loop = a.topic("t", messages_max=1), watch(b, retry=1)
    other = c.topic("t").watch(group="other")
    await publish(topic, ["bad"])
    assert await values(other) == ["bad"]
    await anext(loop)
    await loop.fail(ValueError("no address"))
    await publish(topic, ["good"])
    assert await values(loop, 3) == await values(other) == ["good"]
    await cluster.kill(a)
    await cluster.leader()
    topic = c.topic("t")
    (letter,) = await topic.dead_letters("g")
    assert (letter.group, letter.why) == ("g", "ValueError: no address")
    assert await topic.dead_letters("other") == []
    assert [await topic.retry(letter.id) for _ in range(2)] == [True, False]
    assert (await values(loop, 2), await values(other)) == (["bad"], [])
    assert await dead(c) == [] and not rows.under(c.runtime.group.machine, rows.COPY)


@scenario()
async def test_the_list_is_paged_and_forgotten(cluster, a, b, c):
    def refuse(message):
        raise ValueError(message.value)

    await publish(a.topic("t"), range(1010))
    await run_for(60, *(watch(b, retry=1).work(refuse) for _ in range(50)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(dead_letters, "PAGE_BYTES", 10_000)
        found = [value for value, _ in await dead(c)]
    assert found == list(range(1010))
    await c.topic("t").forget("g")
    assert not rows.under(c.runtime.group.machine, rows.COPY) and await dead(c) == []


@scenario(session_lease_s=2)
async def test_cancelling_and_stopping_in_order_do_not_count(cluster, a, b, c):
    async def loop(host):
        async for _ in watch(host, retry=2):
            await pause(1000)

    await publish(a.topic("t"), ["slow"])
    for _ in range(3):
        await run_for(1, loop(b))
        await run_for(1, watch(b, retry=2).work(lambda _: pause(1000)))
        held = watch(c, retry=2)
        assert await dead(a) == []
        await anext(held)
        await cluster.stop_host(c)
        c = await cluster.restart(c.id)
        await pause(3)
        claim = attempts.read_claim(*rows.under(c.runtime.group.machine, rows.CLAIM).values())
        assert claim.attempts == 0
    last = watch(a, retry=1)
    await anext(last)
    await last.fail(ValueError())
    assert await dead(a) == [("slow", 1)]


async def poisoned(size, tries):
    """Two messages kill every host that starts them, while slow innocent messages run beside."""
    async with VirtualCluster.local(size, **FAST, session_lease_s=2) as cluster:
        host, starts, done = await cluster.leader(), Counter(), set()
        messages = [*range(3), "poison", *range(3, 6), "venom", *range(6, 9)]
        await publish(host.topic("t"), messages)
        killed = asyncio.Event()

        async def handle(message):
            starts[message.value] += 1
            if isinstance(message.value, str):
                await pause(0.2)
                killed.set()
            await pause(1)
            done.add(message.value)

        while True:
            tasks = [asyncio.ensure_future(watch(host, retry=tries).work(handle)) for _ in range(5)]
            with suppress(TimeoutError):
                await asyncio.wait_for(killed.wait(), 30)
            if not killed.is_set():
                break
            await cluster.kill(host)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            killed.clear()
            host = await cluster.restart(host.id)
            await host.ready()
        for task in tasks:
            task.cancel()
        assert dict(await dead(host)) == dict.fromkeys(("poison", "venom"), max(tries, 2))
        assert starts["poison"] == max(tries, 2) and done == set(range(9))


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize(("size", "tries"), [(1, 3), (3, 1), (5, 2)])
def test_only_messages_that_kill_their_host_are_dead_lettered(size, tries):
    run_scenario(poisoned(size, tries))


@scenario()
async def test_a_batch_costs_two_commits_and_mistakes_are_refused(cluster, a, b, c):
    await publish(a.topic("t"), range(50))
    loop = watch(b)
    await anext(loop)
    before = b.runtime.group.machine.revision
    assert len(await values(loop)) == 49 and b.runtime.group.machine.revision - before == 2
    topic = a.topic("t")
    for said, call in {
        "pass group= too": lambda: topic.watch(retry=3),
        "positive number": lambda: watch(a, timeout=0),
        "tries must": lambda: watch(a, retry=0),
        "needs a consumer group": lambda: topic.watch().work(print),
        "takes a function": lambda: loop.work(None),
        "takes an exception": lambda: loop.fail("no"),
        "invalid dead letter ID": lambda: topic.retry("*"),
    }.items():
        with pytest.raises(quorate.UsageError, match=said):
            await call()


async def does_nothing(self, grace_s):
    return None


@pytest.mark.parametrize(
    ("bug", "test"),
    [
        ((GroupConsumer, "_isolate", lambda *_: True), lambda: run_scenario(poisoned(1, 2))),
        ((Topics, "hand_back", does_nothing), test_cancelling_and_stopping_in_order_do_not_count),
        (
            (attempts, "after_failure", lambda _, n, *__: (n + 1, None)),
            test_the_error_decides_what_counts,
        ),
    ],
    ids=["suspects run together", "nothing is handed back", "every error is final"],
)
def test_an_injected_bug_is_detected(bug, test, monkeypatch):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        test()


@scenario()
async def test_a_task_group_that_fails_in_a_loop_counts(cluster, a, b, c):
    async def consume():
        while True:
            with suppress(ExceptionGroup):
                async for _ in watch(b, retry=2):
                    async with asyncio.TaskGroup() as group:
                        group.create_task(asyncio.wait_for(pause(1), 0.1))

    await publish(a.topic("t"), ["bad"])
    await run_for(8, consume())
    assert await dead(a) == [("bad", 2)]


@pytest.mark.parametrize("hand_over", [False, True])
@pytest.mark.runner(run=run_on_hosts, session_lease_s=2)
async def test_a_retry_that_is_being_claimed_at_a_shutdown_does_not_count(
    cluster, a, b, c, /, hand_over, monkeypatch
):
    await publish(a.topic("t"), ["bad"])
    loop = watch(b, retry=Retry(2, delay=2))
    await anext(loop)
    await loop.fail(ValueError())
    asking = asyncio.ensure_future(anext(loop))
    background, claiming = b.runtime.topics.background, asyncio.Event()
    write = background.write

    async def answered_late(*args):
        claiming.set()
        has_held = await write(*args)
        await pause(0.5)
        return has_held

    monkeypatch.setattr(background, "write", answered_late)
    await claiming.wait()
    await b.stop(hand_over=hand_over)
    with pytest.raises(quorate.Stopped):
        await asking
    await pause(1)
    claim = attempts.read_claim(*rows.under(a.runtime.group.machine, rows.CLAIM).values())
    assert (claim.lease, claim.attempts) == (0, 1)


@dataclass
class Ticket:
    seat: int


@scenario()
async def test_a_handler_gets_the_type_of_its_annotation(cluster, a, b, c):
    received = asyncio.Queue()

    async def handle(message: quorate.Message[Ticket]):
        received.put_nowait(message.value)

    await a.topic("sales").publish("sold", Ticket(7))
    worker = asyncio.create_task(b.topic("sales").watch(group="audit", after=0).work(handle))
    assert await received.get() == Ticket(7)
    worker.cancel()
