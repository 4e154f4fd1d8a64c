"""The leader may expire a lease late but never early, and never renews one whose expiry it
proposed.
"""

from random import Random

from quorate.core.machine import commands as c
from quorate.core.machine import results
from quorate.core.machine.lease_clock import LeaseClock
from quorate.core.machine.records import LeaseRecord
from tests.core.machine.harness import MachineHarness


def test_a_lease_expires_after_its_ttl_and_keepalives_restart_it() -> None:
    clock = LeaseClock(drift_ratio=0.01)
    clock.on_changes(10.0, [(1, 1000, 7)])
    assert clock.due(11.0) == []
    assert clock.keepalive(1, 11.0)
    assert clock.next_due() is not None
    assert clock.due(12.0) == []
    assert clock.statistics()["leases_running"] == 1
    assert clock.due(12.02) == [c.lease_expire(1, 7)]


def test_no_keepalive_once_the_end_was_proposed() -> None:
    clock = LeaseClock()
    clock.on_granted(1, 1000, 7, 0.0)
    assert clock.due(2.0)
    assert not clock.keepalive(1, 2.0)
    assert not clock.keepalive(2, 2.0)


def test_an_end_that_was_lost_is_proposed_again_until_it_happened() -> None:
    clock = LeaseClock(propose_again_s=1.0)
    clock.on_granted(1, 1000, 7, 0.0)
    assert len(clock.due(2.0)) == 1
    assert clock.due(2.5) == []
    assert len(clock.due(3.0)) == 1
    clock.on_changes(3.1, [(1, 0, 7)])
    assert clock.due(9.0) == []
    assert clock.next_due() is None


def test_a_new_leader_gives_every_lease_its_full_time() -> None:
    clock = LeaseClock(drift_ratio=0.0)
    clock.on_granted(1, 1000, 7, 0.0)
    clock.due(2.0)
    leases = [LeaseRecord(1, 1000, 7, 0), LeaseRecord(2, 500, 8, 0)]
    clock.on_become_leader(5.0, leases)
    assert clock.keepalive(1, 5.0)
    assert clock.due(5.4) == []
    assert clock.due(5.5) == [c.lease_expire(2, 8)]
    clock.on_lose_leadership()
    assert clock.due(99.0) == []
    assert not clock.keepalive(1, 99.0)


def test_an_expiry_decided_by_an_earlier_leader_is_void() -> None:
    """It is sent again to the next leader, which has answered a keepalive meanwhile."""
    old, new, harness = LeaseClock(), LeaseClock(), MachineHarness()
    harness.do(c.lease_grant(1000, 1))
    old.on_become_leader(0.0, harness.machine.leases(), term=1)
    new.on_become_leader(1.5, harness.machine.leases(), term=2)
    (expiry,) = old.due(2.0)
    assert new.keepalive(1, 2.1)
    late = harness.batch(expiry)
    harness.log.append([late])
    assert harness.machine.apply(2, 2, [late]) == [(1, 3, results.STALE_TERM)]
    assert harness.machine.lease(1) is not None
    harness.log.append([harness.batch(*new.due(4.0))])
    assert harness.machine.apply(3, 2, harness.log[-1]) == [(1, 4, [2, 0])]


def test_a_regranted_lease_has_its_own_ttl() -> None:
    clock = LeaseClock(drift_ratio=0.0)
    clock.on_changes(0.0, [(1, 1000, 1), (1, 0, 1), (1, 5000, 2)])
    assert clock.due(4.9) == []
    assert clock.due(5.0) == [c.lease_expire(1, 2)]


def test_never_early_and_not_much_later_whatever_happens() -> None:
    """Random grants, keepalives and ends: an expiry comes at or after the last confirmed TTL,
    within a step of it.
    """
    for seed in range(40):
        rng = Random(seed)
        clock, harness = LeaseClock(drift_ratio=0.0), MachineHarness()
        alive: dict[int, float] = {}
        now = 0.0
        for _ in range(120):
            now += 0.1
            lease = rng.randrange(1, 6)
            harness.do(
                rng.choice(
                    (c.lease_grant(1000, lease), c.lease_grant(1000, lease), c.lease_revoke(lease))
                )
                if rng.random() < 0.2
                else c.put("k", b"")
            )
            clock.on_changes(now, harness.machine.lease_changes)
            for changed, ttl_ms, _ in harness.machine.lease_changes:
                alive.pop(changed, None)
                if ttl_ms:
                    alive[changed] = now + 1.0
            if clock.keepalive(lease, now):
                alive[lease] = now + 1.0
            for command in clock.due(now):
                deadline = alive.pop(command[1])
                assert deadline <= now < deadline + 0.11
                harness.do(command)
                clock.on_changes(now, harness.machine.lease_changes)
            due = clock.next_due()
            assert due is None or all(due <= deadline for deadline in alive.values())


def test_a_lease_that_ran_out_during_a_leader_stall_gets_one_grace_period() -> None:
    clock = LeaseClock(drift_ratio=0.0)
    for lease in (1, 2):
        clock.on_granted(lease, 3000, 7, 0.0)
    assert clock.due(9.0, was_away=True) == []
    assert clock.keepalive(1, 9.5)
    assert clock.due(10.0, was_away=True) == [c.lease_expire(2, 7)]
    assert clock.due(13.0, was_away=True) == [c.lease_expire(2, 7)]
    assert c.lease_expire(1, 7) in clock.due(14.0)


def test_leases_that_were_given_back_leave_nothing_for_their_ttl() -> None:
    clock = LeaseClock()
    clock.on_granted(1, 5000, 1, 0.0)
    for lease in range(2, 5000):
        clock.on_granted(lease, 86_400_000, lease, 0.0)
        clock.on_gone(lease)
    assert len(clock._heap) < 100
    assert not clock.due(5.0) and len(clock.due(6.0)) == 1
