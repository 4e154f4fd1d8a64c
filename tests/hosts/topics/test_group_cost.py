"""What a message costs a consumer group does not grow with its members, claims or hosts."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.topics import attempts, consumer_groups, group_index, rows
from quorate.hosts.topics.background import BackgroundWork
from quorate.hosts.topics.consumer_groups import GroupConsumer
from quorate.hosts.topics.subject_index import SubjectIndex
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import cut_off, publish, scenario, values
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


def counting(owner, name):
    return patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


@asynccontextmanager
async def members(hosts, handle):
    async def member(host):
        async for message in host.topic("t").watch(group="g", after=0):
            await handle(host, message)

    tasks = [asyncio.ensure_future(member(host)) for host in hosts]
    try:
        yield tasks
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def commands_per_message(size, *, burst, each=1):
    seen = []

    async def handle(host, message):
        seen.append((host.id, message.value))
        await pause(0.02)

    async with VirtualCluster.local(size, **FAST) as cluster:
        hosts = list(cluster.hosts.values())
        topic = hosts[0].topic("t")
        async with members(hosts * each, handle):
            await pause(1)
            await publish(topic, [-1])  # the hosts find each other
            await pause(1)
            with counting(BackgroundWork, "write") as write:
                for first in range(0, 20, burst):
                    await publish(topic, range(first, first + burst))
                    await pause(0.05 * burst)
                await pause(1)
    assert sorted(value for _, value in seen) == list(range(-1, 20))
    return write.call_count / 20, len({host for host, _ in seen})


@pytest.mark.parametrize(("size", "burst", "each"), [(1, 1, 1), (3, 1, 3), (5, 20, 1), (7, 1, 1)])
def test_idle_hosts_do_not_all_claim_a_message(size, burst, each):
    commands, hosts = run_scenario(commands_per_message(size, burst=burst, each=each))
    assert (commands <= 2.2, hosts) == (True, size), commands


def test_injected_bug_every_host_has_the_turn(monkeypatch):
    monkeypatch.setattr(GroupConsumer, "_has_turn", lambda *_: True)
    assert run_scenario(commands_per_message(5, burst=1))[0] > 4


def test_claims_and_acknowledgements_of_a_host_are_batched():
    assert run_scenario(commands_per_message(3, burst=20, each=20))[0] <= 0.2


@scenario(session_lease_s=60)
async def test_a_head_that_does_not_react_is_passed_over(cluster, a, b, c):
    seen = []

    async def handle(host, message):
        seen.append(message.value)

    async with members([c], handle):
        await publish(a.topic("t"), [0])
        await pause(1)
        assert len(rows.under(a.runtime.group.machine, rows.IDLE)) == 1
        cut_off(cluster, c)
        async with members([a, b], handle):
            await publish(a.topic("t"), [1])
            await pause(consumer_groups.TURN_S + 0.1)
            assert seen == [0, 1]
            await publish(a.topic("t"), [2])
            await pause(0.1)
            assert seen == [0, 1, 2]
        await pause(1)
        assert len(rows.under(a.runtime.group.machine, rows.IDLE)) <= 1


@scenario()
async def test_a_message_reads_no_other_claims_and_waiting_starts_no_rounds(cluster, a, b, c):
    async def handle(host, message):
        await pause(1000 if message.value == "slow" else 0)

    await publish(a.topic("t"), ["slow"] * 100)
    async with members([a] * 60 + [b] * 60, handle):
        await pause(2)
        with counting(attempts, "read_claim") as read:
            for _ in range(10):
                await publish(c.topic("t"), ["fast"])
                await pause(0.1)
        assert read.call_count <= 3 * 10
        await pause(1)
        with counting(GroupConsumer, "_plan_ends") as rounds:
            await pause(10)
        assert rounds.call_count == 0


@scenario(session_lease_s=2)
async def test_an_index_that_is_loaded_in_pages_finds_every_claim(cluster, a, b, c):
    await publish(a.topic("t"), range(9))
    async with members([c] * 9, lambda *_: pause(1000)):
        await pause(1)
        await cluster.kill(c)
    with patch.object(group_index, "PAGE_ROWS", 2):
        assert sorted(await values(b.topic("t").watch(group="g"), 8)) == list(range(9))


@scenario()
async def test_info_does_not_match_the_backlog_of_a_group_that_takes_everything(cluster, a, b, c):
    topic = a.topic("t")
    await publish(topic, range(200), "old")
    for watch in (topic.watch(group="all", after=0), topic.watch("new", group="some")):
        await publish(topic, range(3), "new")
        await anext(watch)
        await watch.done()
    await pause(1)
    with counting(SubjectIndex, "of") as lookups:
        groups = (await topic.info())["groups"]
    assert {group["name"]: group["waiting"] for group in groups} == {"all": 205, "some": 5}
    assert lookups.call_count == 5
