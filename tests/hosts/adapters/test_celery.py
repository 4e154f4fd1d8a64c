"""How the Celery broker holds jobs, in virtual time. `tests/live/test_celery.py` has workers."""

import asyncio
from types import SimpleNamespace

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.adapters.celery import consumers
from quorate.hosts.adapters.celery.consumers import JobConsumer, decide
from quorate.hosts.adapters.celery.link import parse
from tests.hosts.agents.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

TTL_S = 2


def consume(host, prefetch):
    """Return a consumer, and the list to which it adds its deliveries."""
    address, got = parse(f"quorate://a:1?ttl={TTL_S}"), []
    link = SimpleNamespace(address=address, on_exit=set(), spawn=asyncio.ensure_future)
    inbox = SimpleNamespace(put=got.append, report=lambda _: None)
    consumer = JobConsumer(link, host.queue("q"), inbox, "tag")
    consumer.start(prefetch)
    return consumer, got


async def hold_through_a_shutdown(hosts):
    """Return what a second consumer got while the first held two jobs, and after it closed."""
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        queue = cluster.hosts["a"].queue("q")
        await queue.put_many(["running", "prefetched"])
        first, held = consume(cluster.hosts["a"], 2)
        await pause(1)
        second, got = consume(list(cluster.hosts.values())[-1], 2)
        await pause(3 * TTL_S)
        first.cancel()
        await pause(4 * TTL_S)
        early = [one.value for one in got]
        decide(held[0].verdict, "done")
        await asyncio.gather(*first.close(), return_exceptions=True)
        await pause(1)
        await asyncio.wait(second.close())
        return early, [one.value for one in got], (await queue.describe())["failures_total"]


@pytest.mark.parametrize("hosts", [1, 3, 5])
def test_a_long_task_is_not_delivered_twice(hosts):
    assert run_scenario(hold_through_a_shutdown(hosts)) == ([], ["prefetched"], 0)


def test_a_shutdown_that_gives_up_running_tasks_is_noticed(monkeypatch):
    monkeypatch.setattr(consumers, "UNTIL_ACKNOWLEDGED_S", 5)
    assert run_scenario(hold_through_a_shutdown(1))[0] == ["running", "prefetched"]


def test_the_prefetch_count_can_grow_and_shrink():
    async def scenario():
        async with VirtualCluster.local(1, **FAST) as cluster:
            await cluster.hosts["a"].queue("q").put_many(range(20))
            consumer, got = consume(cluster.hosts["a"], 2)
            counts = []
            for prefetch in (2, 5, 1):
                consumer.set_prefetch(prefetch)
                await pause(2)
                for one in list(got):
                    decide(one.verdict, "done")
                await pause(1)
                counts.append(sum(not one.verdict.done() for one in got))
            await asyncio.wait(consumer.close())
            return counts

    assert run_scenario(scenario()) == [2, 5, 1]


def test_a_url_can_prefer_the_leader():
    assert parse("quorate://a:1?prefer_leader=true").prefer_leader
    assert not parse("quorate://a:1").prefer_leader
    with pytest.raises(quorate.ConfigError, match="true or false"):
        parse("quorate://a:1?prefer_leader=maybe")
