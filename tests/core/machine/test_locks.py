"""Scenarios for leases, locks and elections."""

import pytest

from quorate.core.errors import LeaseExpired, LockLost
from quorate.core.machine import commands as c
from quorate.core.machine import lease_attachments
from quorate.core.machine import locks as queues
from quorate.core.machine.results import (
    LEASE_EXISTS,
    LEASE_EXPIRED,
    LEASE_FULL,
    NOT_HOLDER,
    QUEUE_FULL,
    STALE_GENERATION,
    raise_for,
)
from tests.core.machine.harness import MachineHarness
from tests.inspection import lease_attached

ANN, BOB, CID = 101, 102, 103


def world_with_leases() -> MachineHarness:
    harness = MachineHarness()
    harness.run(*(c.lease_grant(1000, lease) for lease in (ANN, BOB, CID)))
    return harness


def test_first_come_first_served_with_growing_tokens() -> None:
    harness = world_with_leases()
    assert harness.run(*(c.lock_acquire("L", lease) for lease in (ANN, BOB, CID))) == [
        [4, 4, 0],
        [5, 0, 1],
        [6, 0, 2],
    ]
    assert harness.do(c.lock_acquire("L", ANN)) == [6, 4, 0]
    assert harness.do(c.lock_acquire("L", CID)) == [6, 0, 2]
    assert harness.do(c.lock_release("L", ANN)) == [7, 1]
    lock = harness.machine.lock("L")
    assert lock is not None and (lock.lease, lock.token) == (BOB, 7)
    assert harness.do(c.lock_release("L", CID)) == [8, 0]
    assert harness.do(c.lock_release("L", BOB)) == [9, 1]
    assert harness.machine.lock("L") is None
    assert harness.do(c.lock_acquire("L", ANN)) == [10, 10, 0]
    assert [row.name for row in harness.machine.locks("L")] == ["L"]
    assert harness.machine.locks(after="L") == []


def test_trying_does_not_wait() -> None:
    harness = world_with_leases()
    assert harness.do(c.lock_acquire("L", ANN, wait=False)) == [4, 4, 0]
    assert harness.do(c.lock_acquire("L", BOB, wait=False)) == [4, 0, -1]
    lock = harness.machine.lock("L")
    assert lock is not None and lock.waiters == ()


def test_a_lease_that_ends_while_waiting_leaves_the_line() -> None:
    """It is never granted to a waiter whose lease has ended."""
    harness = world_with_leases()
    harness.run(*(c.lock_acquire("L", lease) for lease in (ANN, BOB, CID)))
    harness.do(c.lease_expire(BOB, 2))
    harness.do(c.lock_release("L", ANN))
    lock = harness.machine.lock("L")
    assert lock is not None and lock.lease == CID


def test_a_holder_and_waiter_on_one_lease_go_together() -> None:
    harness = world_with_leases()
    harness.run(c.lock_acquire("L", ANN, b"x"), c.lock_acquire("L", ANN, b"y"))
    harness.run(c.lock_acquire("L", BOB), c.lock_acquire("L", ANN, b"z"))
    assert lease_attached(harness.machine, ANN) == [("lock", "L")]
    harness.do(c.lock_release("L", ANN, b"x"))
    assert lease_attached(harness.machine, ANN) == [("lock", "L")]
    assert harness.do(c.lease_revoke(ANN)) == [9, 1]
    lock = harness.machine.lock("L")
    assert lock is not None and (lock.lease, lock.token, lock.waiters) == (BOB, 9, ())


def test_a_resource_that_checks_tokens_refuses_the_paused_holder() -> None:
    """The holder was paused beyond its lease; its token is lower than the next holder's."""
    harness = world_with_leases()
    _, paused, _ = harness.do(c.lock_acquire("L", ANN))
    harness.do(c.lock_acquire("L", BOB))
    harness.do(c.lease_expire(ANN, 1))
    lock = harness.machine.lock("L")
    assert lock is not None and lock.token > paused
    assert harness.do(c.lock_release("L", ANN, token=paused)) == NOT_HOLDER
    with pytest.raises(LockLost):
        raise_for(NOT_HOLDER)


def test_a_late_release_does_not_end_the_next_grant() -> None:
    harness = world_with_leases()
    _, token, _ = harness.do(c.lock_acquire("L", ANN))
    harness.run(c.lock_release("L", ANN), c.lock_acquire("L", ANN))
    assert harness.do(c.lock_release("L", ANN, token=token)) == NOT_HOLDER
    assert harness.machine.lock("L") is not None


def test_only_the_present_term_may_proclaim() -> None:
    harness = world_with_leases()
    _, term, _ = harness.do(c.election_campaign("cron", ANN, b"a:1", b"me"))
    harness.do(c.election_campaign("cron", BOB, b"b:1"))
    assert harness.do(c.election_proclaim("cron", term, b"a:2")) == [6, term]
    harness.do(c.election_resign("cron", ANN, b"me", term=term))
    election = harness.machine.election("cron")
    assert election is not None
    assert (election.term, election.value, election.lease) == (7, b"b:1", BOB)
    assert harness.do(c.election_proclaim("cron", term, b"a:3")) == NOT_HOLDER
    kinds = [event.kind for event in harness.machine.read_events(4)[0]]
    assert kinds == [f"election.{what}" for what in (
        "granted", "queued", "proclaimed", "released", "granted")]  # fmt: skip
    assert [row.name for row in harness.machine.elections("c")] == ["cron"]


def test_everything_on_a_lease_dies_in_one_revision_in_order() -> None:
    harness = world_with_leases()
    harness.run(
        c.name_register("n", b"here", b"m", ANN),
        c.lock_acquire("L", ANN),
        c.put("b", b"v", ANN),
        c.put("a", b"v", ANN, "ns"),
        c.put("c", b"v", ANN),
        c.put("c", b"kept"),
    )
    assert harness.do(c.lease_expire(ANN, 1)) == [10, 4]
    events = harness.machine.read_events(10)[0]
    assert [(event.kind, event.key) for event in events] == [
        ("lease.expired", "101"),
        ("kv.delete", "b"),
        ("kv.delete", "a"),
        ("lock.released", "L"),
        ("name.removed", "n"),
    ]
    assert harness.machine.kv_get("c") is not None
    assert harness.machine.lease_changes == [(ANN, 0, 1)]


def test_an_expiry_hits_only_the_grant_it_was_decided_for() -> None:
    harness = world_with_leases()
    assert harness.do(c.lease_grant(5, ANN)) == LEASE_EXISTS
    harness.run(c.lease_revoke(ANN), c.lease_grant(1000, ANN))
    assert harness.do(c.lease_expire(ANN, 1)) == STALE_GENERATION
    lease = harness.machine.lease(ANN)
    assert lease is not None and lease.generation == 5
    assert harness.do(c.lease_expire(ANN, 5)) == [6, 0]
    assert harness.do(c.lease_expire(ANN, 5)) == LEASE_EXPIRED


def test_an_ended_lease_accepts_no_attachment() -> None:
    harness = MachineHarness()
    refused = harness.run(
        c.put("k", b"v", 9),
        c.compare_and_set("k", b"v", lease=9),
        c.txn([], [c.put("fine", b"v"), c.put("k", b"v", 9)]),
        c.lock_acquire("L", 9),
        c.election_campaign("E", 9),
        c.name_register("n", b"v", lease=9),
        c.lease_revoke(9),
    )
    assert refused == [LEASE_EXPIRED] * 7
    assert harness.machine.revision == 0
    with pytest.raises(LeaseExpired):
        raise_for(LEASE_EXPIRED)


def test_a_lease_given_by_the_machine_does_not_meet_a_chosen_one() -> None:
    harness = MachineHarness()
    harness.run(c.lease_grant(1000, 2), c.lease_grant(1000), c.lease_grant(1000))
    assert [lease.id for lease in harness.machine.leases()] == [2, 3, 4]


def test_how_much_hangs_on_a_lease_and_how_many_wait_is_bounded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(lease_attachments, "LEASE_ATTACHMENTS_MAX", 2)
    monkeypatch.setattr(queues, "QUEUE_WAITERS_MAX", 1)
    harness = world_with_leases()
    harness.run(c.put("a", b"v", ANN), c.put("b", b"v", ANN), c.put("a", b"w", BOB))
    assert harness.do(c.txn([], [c.put("c", b"v", ANN), c.put("d", b"v", ANN)])) == LEASE_FULL
    assert harness.do(c.lock_acquire("L", ANN))[1] > 0
    assert harness.do(c.name_register("n", b"v", b"", ANN)) == LEASE_FULL
    harness.do(c.lock_acquire("L", BOB))
    assert harness.do(c.lock_acquire("L", CID)) == QUEUE_FULL
