"""The architecture of distributed agents: its barrier, election, breaker, bulkhead and cache."""

import asyncio

import pytest

import quorate
from tests.core.coordination.guards.hosts import now
from tests.hosts.runs.hosts import pause


class Participant(quorate.Agent):
    async def barrier_wait(self, barrier_id, parties, work_s):
        await pause(work_s)
        await quorate.host_of(self).barrier(barrier_id, parties).wait(timeout=30)
        return now()


pytestmark = pytest.mark.quorate(hosts=3, virtual=True, agents=[Participant])


async def test_a_barrier_releases_all_parties_when_the_last_arrives(quorate_cluster):
    agents = quorate_cluster.hosts["a"].agents
    participants = [await agents.start(Participant, f"on:{h}", hints={"host": h}) for h in "abc"]
    began = now()
    waits = (one.barrier_wait("b-1", 3, work_s) for work_s, one in enumerate(participants))
    assert all(2 < passed - began < 3 for passed in await asyncio.gather(*waits))


async def test_each_elected_leader_has_a_higher_term(quorate_cluster):
    hosts, terms = quorate_cluster.hosts, []

    async def candidate(host):
        async with host.election("coordinator").campaign() as leadership:
            await pause(0.3)
            (leader,) = await hosts["a"].election("coordinator").holders()
            assert (leader.name, leader.token) == (host.id, leadership.term)
            terms.append(leadership.term)

    await asyncio.gather(*map(candidate, hosts.values()))
    assert terms[0] < terms[1] < terms[2]


async def test_a_circuit_breaker_opens_and_closes_on_all_hosts(quorate_cluster):
    a, b, c = quorate_cluster.hosts.values()

    async def call(host, operation):
        await pause(0.2)
        try:
            async with host.breaker("service", failures=2, rest=1):
                return operation()
        except quorate.BreakerOpen:
            return "circuit_open"
        except ZeroDivisionError:
            return "error"

    ends = [await call(host, lambda: 1 / 0) for host in (a, b, c)]
    assert ends == ["error", "error", "circuit_open"]
    await pause(1)
    assert [await call(host, lambda: "ok") for host in (c, b, a)] == ["ok"] * 3


async def test_a_full_bulkhead_rejects_only_its_own_calls(quorate_cluster):
    a, b, c = quorate_cluster.hosts.values()

    async def execute_in_pool(host, pool_name):
        try:
            async with host.semaphore(pool_name, 2, wait=False):
                await pause(1)
                return "ok"
        except quorate.Held:
            return "resource_unavailable"

    crowd = (execute_in_pool(host, "database") for host in (a, b, c, a))
    apart, *ends = await asyncio.gather(execute_in_pool(a, "mail"), *crowd)
    assert (apart, sorted(ends)) == ("ok", ["ok"] * 2 + ["resource_unavailable"] * 2)
    assert await execute_in_pool(c, "database") == "ok"


async def test_a_cached_value_is_computed_once_for_all_hosts(quorate_cluster):
    caches = [host.cache("answers") for host in quorate_cluster.hosts.values()]
    computed = []

    async def compute():
        computed.append(1)
        await pause(0.2)
        return 42

    assert await asyncio.gather(*(one.get_or_compute("k", compute) for one in caches)) == [42] * 3
    assert (await caches[0].get_or_compute("k", compute), computed) == (42, [1])
