"""A client is a member of a consumer group, with the same retry policy as a host."""

import asyncio
import signal
import sys
from collections import Counter
from contextlib import asynccontextmanager

import pytest

import quorate
import quorate.sync
from quorate import Retry
from quorate.hosts.topics import rows
from quorate.hosts.topics.remote_groups import ConsumerGroupId
from tests.hosts.client.cluster_support import (
    PATIENT,
    Item,
    Line,
    connected,
    hosts,
    ports,
    scenario,
    served,
    until,
)
from tests.hosts.client.support import dead, open_claims, publish, site_of, watch

pytestmark = pytest.mark.processes

QUICK = Retry(3, delay=0.01)


@asynccontextmanager
async def running(*work):
    tasks = [asyncio.ensure_future(one) for one in work]
    try:
        yield
        assert not any(task.done() and task.result() for task in tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


@scenario
async def test_a_publish_is_strong_and_a_second_pattern_is_refused():
    async with connected() as (_, client):
        topic = client.topic("t")
        assert (await topic.publish("a", 1)).achieved == "strong"
        assert (
            await topic.publish("a", 2, durable=False, consistency="eventual")
        ).achieved == "eventual"
        assert (await anext(topic.watch("a", group="g", after=0))).value == 1
        with pytest.raises(quorate.UsageError, match="has the pattern 'a'"):
            await anext(topic.watch("b", group="g"))


@scenario
async def test_the_error_decides_what_counts():
    starts = Counter()
    errors = {
        "raises": OSError("no"),
        "other class": KeyError("k"),
        "permanent": quorate.UsageError("wrong"),
        "waits": quorate.BreakerOpen("open", retry_after=0.05),
    }

    async def handle(message):
        starts[message.value] += 1
        if message.value == "hangs":
            await asyncio.Event().wait()
        if message.value in errors and starts[message.value] < 5:
            raise errors[message.value]

    async with connected() as (host, client):
        await publish(client, *errors, "hangs", "good")
        options = {"retry": Retry(3, delay=0.01, on=OSError | ValueError), "timeout": 0.2}
        async with running(*(watch(client, **options).work(handle) for _ in range(2))):
            await until(lambda: len(starts) == 6 and not open_claims(host))
            counted = {"raises": 3, "other class": 1, "permanent": 1, "hangs": 3}
            assert (await dead(client), starts) == (counted, {**counted, "waits": 5, "good": 1})
            letter, *_ = await client.topic("t").dead_letters()
            assert letter.why == "OSError: no" and await client.topic("t").retry(letter.id)
            await until(lambda: starts["raises"] == 5 and not open_claims(host))


@scenario
async def test_a_loop_acknowledges_fails_and_hands_back():
    async with connected() as (host, client):
        await publish(host, "before")
        loop = client.topic("t", ttl=99).watch("s", group="g", after=(await _cursor(host)), retry=2)
        await publish(host, "bad")
        assert (await anext(loop)).value == "bad"
        await loop.fail(ValueError())
        async for _ in loop:
            break
        await until(lambda: not open_claims(host))
        assert (await dead(host), (await host.topic("t").info())["ttl"]) == ({"bad": 2}, 99)
        await publish(host, "good", "no item", "kept")
        assert (await anext(loop)).value == "good"
        await loop.done()
        assert not open_claims(host)
        with pytest.raises(quorate.WrongType):
            await anext(client.topic("t", type=Item).watch("s", group="g"))
        assert (await anext(loop)).value == "kept"
        waiting = asyncio.ensure_future(anext(client.topic("t").watch("s", group="g")))
        await until(lambda: "client: topic.wait" in served())
        await client.stop()
        with pytest.raises(quorate.Stopped):
            await waiting
        assert [(one.lease, one.attempts) for one in open_claims(host)] == [(0, 0)]
        assert await dead(host) == {"bad": 2, "no item": 1}


async def _cursor(host):
    return (await host.topic("t").info())["cursor"]


@scenario
async def test_dropped_and_large_messages():
    async with connected() as (host, client):
        loop = watch(client)
        await publish(host, "first")
        await anext(loop)
        await publish(host, "dropped", "last")
        await host.topic("t", messages_max=1).info()
        await until(lambda: len(rows.under(host.runtime.group.machine, rows.MESSAGE)) == 1)
        with pytest.raises(quorate.Compacted):
            await anext(loop)
        assert (await anext(loop)).value == "last"
        topic = client.topic("large")
        for _ in range(18):
            await topic.publish("s", bytes(990_000), consistency="strong")
        loops = [topic.watch(group="g", after=0, retry=1) for _ in range(18)]
        await asyncio.gather(*map(anext, loops))
        await asyncio.gather(*(one.fail(ValueError()) for one in loops))
        assert [one.attempts for one in await topic.dead_letters()] == [1] * 18


@scenario
async def test_hosts_and_clients_share_messages_while_a_host_is_killed():
    starts, released = Counter(), asyncio.Event()

    async def handle(message):
        starts[message.value] += 1
        await released.wait()

    async with hosts(3) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        first = client.statistics()["host"]
        other = cluster.hosts["b" if first == "c" else "c"]
        await publish(client, *range(30))
        members = [watch(side, retry=1) for side in (client, client, other)]
        async with running(*(one.work(handle) for one in members)):
            await until(lambda: len(starts) == 3)
            await cluster.kill(first)
            released.set()
            await until(lambda: len(starts) == 30 and not open_claims(other))
        assert (starts, await dead(client)) == (Counter(range(30)), {})


@scenario
async def test_a_claim_whose_answer_is_lost_does_not_count():
    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        addresses = f"{line.address},{ports(cluster)}"
        async with quorate.connect(addresses, **PATIENT) as client:
            loop = watch(client, retry=1)
            await publish(host, "first")
            await anext(loop)
            await loop.done()
            await publish(host, "unseen")
            line.back.clear()
            asking = asyncio.ensure_future(anext(loop))
            await until(lambda: open_claims(host))
            await line.cut()
            assert (await asking).value == "unseen"
            (claim,) = open_claims(host)
            assert (claim.attempts, claim.is_suspect) == (1, False)

            # A request that was delayed on the old connection does not list the message as held.
            topics, late = host.runtime.topics, {"lease": claim.lease}
            with (
                topics.delegated(ConsumerGroupId("t", "g", "*"), late) as share,
                pytest.raises(quorate.Fenced),
            ):
                await share.run(5)
            assert open_claims(host) == [claim]


@scenario
async def test_a_silent_client_that_only_waits_costs_no_attempt():
    async with (
        hosts() as cluster,
        Line(host := cluster.hosts["a"]) as line,
        quorate.connect(line.address, **PATIENT) as client,
    ):
        async with running(anext(watch(client))):
            await until(lambda: "client: topic.wait" in served())
            line.back.clear()
            await publish(host, "first")
            await until(lambda: not served())
            assert not open_claims(host)
        line.back.set()


WORKER = """
import asyncio, os, signal, sys
import quorate

async def handle(message):
    print(message.value, flush=True)
    await asyncio.sleep(0.2 if message.value == "poison" else 0.6)
    if message.value == "poison":
        os.kill(os.getpid(), signal.SIGKILL)

async def main():
    async with quorate.connect(sys.argv[1], ttl=2, timeout=60) as client:
        join = lambda: client.topic("t").watch(group="g", after=0, retry=1)
        await asyncio.gather(join().work(handle), join().work(handle))

asyncio.run(main())
"""


@asynccontextmanager
async def worker(cluster):
    words = (sys.executable, "-c", WORKER, ports(cluster))
    child = await asyncio.create_subprocess_exec(*words, stdout=asyncio.subprocess.PIPE)
    try:
        yield child
    finally:
        if child.returncode is None:
            child.kill()
        await child.wait()


@pytest.mark.skipif(sys.platform == "win32", reason="uses signals")
@scenario
async def test_only_the_message_that_kills_its_client_is_dead_lettered():
    async with hosts() as cluster:
        host = cluster.hosts["a"]
        await publish(host, "poison", "innocent")
        for started in ([b"poison", b"innocent"], [b"poison"]):
            async with worker(cluster) as child:
                seen = (await child.communicate())[0].split()
                assert [one for one in seen if one in started] == started
        async with worker(cluster) as child:
            await until(lambda: not open_claims(host))
            assert await dead(host) == {"poison": 2}
            await publish(host, "last")
            while await child.stdout.readline() != b"last\n":
                pass
            child.terminate()
            assert await child.wait() == -signal.SIGTERM
            assert not open_claims(host), "the handler finishes before the process ends"


@scenario
async def test_blocking_code_is_a_member():
    def consume(address):
        with quorate.sync.connect(address, **PATIENT) as client:
            loop, seen = watch(client, retry=QUICK), []
            for message in loop:
                seen.append(message.value)
                if len(seen) == 3:
                    loop.done()
                    break
                loop.fail(ValueError())
            return seen

    async with hosts() as cluster:
        await publish(host := cluster.hosts["a"], "one")
        assert await asyncio.to_thread(consume, ports(cluster)) == ["one"] * 3
        assert (open_claims(host), await dead(host)) == ([], {})


@scenario
async def test_a_member_continues_in_a_wiped_cluster(tmp_path):
    async with site_of(tmp_path, "wipe") as site, quorate.connect(site.admin, **PATIENT) as client:
        await publish(client, "old")
        loop = watch(client)
        await anext(loop)
        await site.strike()
        await publish(site.host, "new")
        assert (await anext(loop)).value == "new"


@scenario
async def test_a_backlog_comes_in_batches_and_in_order_around_slow_messages():
    seen = []

    async def handle(message):
        seen.append(message.value)
        if message.value % 70 == 10:
            await until(lambda: [one.attempts for one in open_claims(host) if one.lease] == [1])

    async with connected() as (host, client):
        await publish(host, *range(150))
        before = host.runtime.group.machine.revision
        async with running(watch(client).work(handle)):
            await until(lambda: len(seen) >= 150 and not open_claims(host))
        assert seen == list(range(150)) and host.runtime.group.machine.revision - before < 75
