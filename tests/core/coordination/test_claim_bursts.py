"""The work for a burst of locks and leases grows in proportion to the burst."""

import asyncio

import pytest

from quorate.core.coordination.leases import Leases
from quorate.core.errors import Timeout
from quorate.core.machine import ops
from tests.core.coordination.test_large_values import on_hosts
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.runner(3, run=on_hosts)


async def test_a_refused_lock_is_not_requested_again_for_each_other_refusal(
    _, host, /, monkeypatch
):
    group, requests = host.runtime.group, []
    propose = group.propose

    def counted(command, *args):
        requests.append(command[0])
        return propose(command, *args)

    async with host.lock("l"):
        monkeypatch.setattr(group, "propose", counted)
        attempts = (host.lock("l", timeout=0).acquire() for _ in range(20))
        errors = await asyncio.gather(*attempts, return_exceptions=True)
    assert {type(error) for error in errors} == {Timeout}
    assert requests.count(ops.LOCK_ACQUIRE) == 20


async def test_a_due_lease_does_not_repeat_the_unanswered_keepalives(_, host, /, monkeypatch):
    group, asked = host.runtime.group, []
    renew, leases = group.renew, []

    async def slow(leader, ids, timeout_s):
        asked.extend(ids)
        await pause(2)
        return await renew(leader, ids, timeout_s)

    monkeypatch.setattr(group, "renew", slow)
    # As in a backlog, the grants are answered one by one, when their renewal is already due.
    began = group.clock.monotonic()
    await pause(10)
    for lease in range(1, 51):
        leases.append(host.leases._hold(lease, 30, began).id)
        await pause(0.01)
    assert [lease for lease in asked if lease in leases] == leases


async def test_a_burst_of_locks_asks_for_few_leases_at_once(_, host, /, monkeypatch):
    grant, in_flight, counts = Leases.grant, [], []

    async def counted(*args, **options):
        in_flight.append(None)
        counts.append(len(in_flight))
        try:
            return await grant(*args, **options)
        finally:
            in_flight.pop()

    monkeypatch.setattr(Leases, "grant", counted)
    await asyncio.gather(*(host.lock(f"l{n}", ttl=60).acquire() for n in range(600)))
    assert max(counts) == 500
