"""A lock with its own lease reuses the lease of an earlier lock, if that is safe."""

import pytest

from quorate.core.coordination.claims import Claim
from quorate.core.coordination.locks import Lock
from quorate.core.coordination.spare_leases import SPARE_S
from quorate.core.errors import OutcomeUnknown
from quorate.core.machine import commands, ops
from tests.core.group.fake_group import MiniGroup
from tests.core.group.virtual import run_virtual

pytestmark = pytest.mark.runner(run=run_virtual)


async def use_lock(host, name="l", ttl=10):
    """Return the ID of the lock's lease."""
    async with Lock(host.claims, name, ttl=ttl, timeout=5):
        return host.machine.lock(name).lease


async def test_a_free_lock_costs_two_commands_and_leaves_no_lease():
    async with MiniGroup() as mini:
        host = mini.hosts["a"]
        lease = await use_lock(host)
        counters = host.group.submitter.proposer.statistics
        before = counters()["submitted_total"]
        assert [await use_lock(host, name) for name in "xyz"] == [lease] * 3
        assert counters()["submitted_total"] - before == 6
        assert await use_lock(host, ttl=20) != lease
        await mini.pass_time(SPARE_S + 0.5)
        assert host.machine.leases() == []


async def test_a_stop_revokes_the_spare_leases():
    async with MiniGroup() as mini:
        host = mini.hosts["a"]
        await use_lock(host)
        await host.claims.stop()
        assert host.machine.leases() == []


async def test_a_spare_lease_that_was_revoked_is_replaced(monkeypatch):
    async with MiniGroup() as mini:
        host = mini.hosts["a"]
        monkeypatch.setattr(host.leases, "on_gone", lambda _: None)  # as on a client
        lease = await use_lock(host)
        await host.group.propose(commands.lease_revoke(lease, by_holder=False), 16, 5)
        assert await use_lock(host) != lease


@pytest.mark.parametrize("injected", [False, True])
async def test_a_request_that_arrives_after_the_release_takes_no_lock(injected, monkeypatch):
    """Injected bug: a lease is reused although a request for its lock was not answered."""
    if injected:
        ignored = property(lambda _: 0, lambda *_: None)
        monkeypatch.setattr(Claim, "_unanswered", ignored, raising=False)
    async with MiniGroup() as mini:
        host, late = mini.hosts["a"], []
        propose = host.group.propose

        async def delay_first(command, *args):
            if command[0] == ops.LOCK_ACQUIRE and not late:
                late.append(command)
                raise OutcomeUnknown("the client has lost its host")
            return await propose(command, *args)

        monkeypatch.setattr(host.group, "propose", delay_first)
        await use_lock(host)
        await mini.pass_time(0.5)
        await propose(late[0], 128, 5)
        assert (host.machine.lock("l") is not None) == injected
