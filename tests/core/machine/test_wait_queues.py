"""Long queues for locks and elections are the same on all hosts, at a constant cost per waiter."""

from random import Random

from quorate.bench.guard.count import WorkCounter
from quorate.core.machine import commands as c
from quorate.core.machine import locks as queues
from quorate.core.machine.commands import Command
from quorate.core.machine.locks import LockQueue, decode
from quorate.core.machine.records import Claimant
from quorate.core.values import codec
from tests.core.machine.harness import MachineHarness

AS_RELEASED = "d41275688f1e0c2abd689a4e610469f7"
"""The digest that hosts of commit 78b4aa7 have after `crowd`."""
LEASES = range(101, 141)


def crowd(rng: Random) -> list[Command]:
    """Many waiters join, leave and die on a few locks and elections."""
    lease, owner = rng.choice(LEASES), b"%d" % rng.randrange(9)
    name = rng.choice(("L", "M"))
    kind = rng.randrange(100)
    if kind < 45:
        return [c.lock_acquire(name, lease, owner, wait=kind > 3)]
    if kind < 70:
        return [c.election_campaign(name, lease, owner * 30, owner)]
    if kind < 80:
        return [c.lock_release(name, lease, owner)]
    if kind < 90:
        return [c.election_resign(name, lease, owner)]
    return [c.lease_revoke(lease), c.lease_grant(1000, lease)]


def test_a_long_line_is_the_same_on_hosts_of_the_release() -> None:
    harness, rng = MachineHarness(), Random(7)
    harness.run(*(c.lease_grant(1000, lease) for lease in LEASES))
    longest = 0
    for at in range(3000):
        harness.run(*crowd(rng))
        lock = harness.machine.lock("L")
        longest = max(longest, 0 if lock is None else len(lock.waiters))
        if at % 1000 == 500:
            harness.restart()
    assert longest > 80
    assert harness.machine.digest.hex() == AS_RELEASED


def test_its_bytes_are_those_of_a_plain_list() -> None:
    for count in (0, 1, 23, 24, 255, 256, 1024):
        line = LockQueue(7, Claimant(1, b"me", b""))
        waiting = [Claimant(at, b"%d" % at, b"v") for at in range(count)]
        for one in waiting:
            line.join(one)
        plain = codec.dumps([7, [1, b"me", b""], waiting])
        assert line.encode() == plain == decode(plain).encode()


def cost_of_a_turn(waiting: int) -> int:
    """Count the steps for joining the queue, leaving it, and granting the next holder."""
    harness = MachineHarness()
    harness.run(c.lease_grant(1000, 1), c.lease_grant(1000, 2))
    harness.run(*(c.lock_acquire("L", 1, b"%d" % at) for at in range(waiting + 3)))

    def turn(at: int) -> None:
        harness.do(c.lock_acquire("L", 2, b"new %d" % at))
        harness.do(c.lock_release("L", 2, b"new %d" % at))
        harness.do(c.lock_release("L", 1, b"%d" % at))

    with WorkCounter():
        turn(0)  # Python counts from the second time on
    with WorkCounter() as steps:
        turn(1)
    return steps.steps


def test_a_turn_costs_the_same_for_ten_or_a_thousand() -> None:
    few, many = cost_of_a_turn(queues.LINES_KEPT_WAITERS_MIN + 2), cost_of_a_turn(1000)
    assert many < 1.5 * few, (few, many)
