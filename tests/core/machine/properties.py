"""Invariants of the state machine, as functions of a machine class and a seed so that they can also
check mutants.

If its invariant is violated, a function raises AssertionError or the machine's own exception.
"""

from collections.abc import Callable
from random import Random
from typing import Any

from quorate.core.errors import Compacted
from quorate.core.machine import commands as c
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import Event
from tests.core.machine.harness import MachineHarness, replay
from tests.core.machine.workload import LEASES, random_command
from tests.inspection import kv_count

SESSIONS = (1, 2, 3)
Workload = Callable[[Random, Machine], Command]


def any_command(rng: Random, machine: Machine) -> Command:
    return random_command(rng)


def random_log(
    rng: Random,
    machine_class: type[Machine],
    entries: int = 25,
    workload: Workload = any_command,
) -> MachineHarness:
    """A world whose log has several sessions, retries, acknowledgements, closings and rubbish."""
    harness = MachineHarness(machine_class)
    old: list[bytes] = []
    for _ in range(entries):
        batches: list[bytes] = []
        for _ in range(rng.randrange(4)):
            session = rng.choice(SESSIONS)
            some = [workload(rng, harness.machine) for _ in range(rng.randrange(1, 5))]
            batches.append(harness.batch(*some, session=session, ack_low=rng.randrange(4)))
        old += batches
        if old and rng.random() < 0.3:
            batches.append(rng.choice(old))
        if rng.random() < 0.05:
            batches.append(rng.randbytes(9))
        if rng.random() < 0.05:
            batches.append(harness.batch(c.close_session(), session=rng.choice(SESSIONS)))
        harness.entry(*batches)
    return harness


def same_everywhere(
    machine_class: type[Machine], seed: int, workload: Workload = any_command
) -> None:
    """Replicas fed the same log have the same bytes, digests and answers, restarted or not."""
    rng = Random(seed)
    harness = random_log(rng, machine_class, workload=workload)
    other, restarted = MachineHarness(machine_class), MachineHarness(machine_class)
    for batches in harness.log:
        answers = other.entry(*batches)
        assert restarted.entry(*batches) == answers
        assert restarted.machine.digest == other.machine.digest
        if rng.random() < 0.3:
            restarted.restart()
        elif rng.random() < 0.3:
            restarted.machine.before_flush()
    for index in range(1, len(harness.log) + 1):
        digests = {w.machine.digest_at(index) for w in (harness, other, restarted)}
        assert len(digests) == 1 and None not in digests
    assert harness.image() == other.image() == restarted.image()


def differs_when_the_log_differs(machine_class: type[Machine], seed: int) -> None:
    """Any change of an effect shows in the digest."""
    harness = random_log(Random(seed), machine_class, entries=8)
    log = [*harness.log, [harness.batch(c.put("a", b"1"), session=9)]]
    changed = [*harness.log, [MachineHarness().batch(c.put("a", b"2"), session=9)]]
    assert (
        replay(log, machine_class).machine.digest != replay(changed, machine_class).machine.digest
    )


def once(machine_class: type[Machine], seed: int) -> None:
    """However batches of one session are repeated and reordered: one effect, one answer each."""
    rng = Random(seed)
    harness = MachineHarness(machine_class)
    harness.do(c.put("count", b""))
    batches = [harness.batch(c.put(f"k{at}", b"v"), c.put("count", b"%d" % at)) for at in range(12)]
    sent = [copy for batch in batches for copy in [batch] * rng.randrange(1, 4)]
    rng.shuffle(sent)
    answers: dict[int, Any] = {}
    while sent:
        size = rng.randrange(1, 4)
        harness.log.append(sent[:size])
        del sent[:size]
        for _, sequence, answer in harness.machine.apply(len(harness.log), 1, harness.log[-1]):
            assert answers.setdefault(sequence, answer) == answer
        if rng.random() < 0.3:
            harness.restart()
    assert harness.machine.revision == 1 + 2 * len(batches)
    assert all(row.version == 1 for row in harness.machine.kv_range(prefix="k"))
    count = harness.machine.kv_get("count")
    assert count is not None and count.version == 1 + len(batches)


def tokens_grow(machine_class: type[Machine], seed: int) -> None:
    """Every grant of a lock has a higher token than all before it: through releases, dying leases,
    restarts.
    """
    rng = Random(seed)
    harness = MachineHarness(machine_class)
    highest = 0
    for _ in range(60):
        lease = rng.choice(LEASES)
        harness.do(
            rng.choice(
                (
                    c.lease_grant(1000, lease),
                    c.lease_grant(1000, lease),
                    c.lock_acquire("L", lease, rng.choice((b"x", b"y"))),
                    c.lock_acquire("L", lease, rng.choice((b"x", b"y"))),
                    c.lock_release("L", lease, rng.choice((b"x", b"y"))),
                    c.lease_revoke(lease),
                )
            )
        )
        if rng.random() < 0.1:
            harness.restart()
        lock = harness.machine.lock("L")
        if lock is not None:
            assert lock.token >= highest
            assert harness.machine.lease(lock.lease) is not None, "a holder without a lease"
            assert all(harness.machine.lease(waiter.lease) for waiter in lock.waiters)
    grants = [e for e in harness.machine.read_events(0)[0] if e.kind == "lock.granted"]
    tokens = [event.version for event in grants]
    assert tokens == sorted(set(tokens)), "a token was given twice"


def history_is_complete(
    machine_class: type[Machine], seed: int, workload: Workload = any_command
) -> None:
    """Pages read from any revision on, of any size, before and after a restart, make up the whole
    history.
    """
    rng = Random(seed)
    harness = random_log(rng, machine_class, workload=workload)
    whole, following = harness.machine.read_events(0, 1 << 30)
    assert following == harness.machine.revision + 1
    assert whole == [event for event in harness.events if not is_stamped(event)]
    assert {event.revision for event in harness.events} == set(range(1, following)), "a gap"
    assert [event.revision for event in whole] == sorted(event.revision for event in whole)
    explains_the_state(harness, harness.events)
    for _ in range(6):
        if rng.random() < 0.4:
            harness.restart()
        start = rng.randrange(1, following + 1)
        at, found = start, list[Event]()
        while at < following:
            page, after = harness.machine.read_events(at, rng.randrange(1, 9))
            assert after > at
            found, at = found + page, after
        assert found == [event for event in whole if event.revision >= start]


def is_stamped(event: Event) -> bool:
    """No plain value of the workloads is a CBOR pair."""
    return event.kind == "kv.put" and (event.value or b"").startswith(b"\x82")


def explains_the_state(harness: MachineHarness, events: list[Event]) -> None:
    """Playing the events gives the keys, names and agents there are."""
    keys: dict[tuple[str, str], Event] = {}
    names: dict[str, Event] = {}
    agents: dict[str, Event] = {}
    for event in events:
        space, _, what = event.kind.partition(".")
        if space == "kv":
            keys.pop((event.ns, event.key), None)
            if what == "put":
                keys[event.ns, event.key] = event
        elif space == "name":
            names.pop(event.key, None)
            if what != "removed":
                names[event.key] = event
        elif event.kind in ("agent.started", "agent.moved", "agent.updated", "agent.stopped"):
            agents.pop(event.key, None)
            if what != "stopped":
                agents[event.key] = event
    for (ns, key), event in keys.items():
        row = harness.machine.kv_get(key, ns)
        assert row is not None
        assert (row.value, row.mod_revision, row.version, row.lease) == (
            event.value,
            event.revision,
            event.version,
            event.lease,
        )
    assert len(keys) == kv_count(harness.machine)
    assert {row.name: row.epoch for row in harness.machine.names()} == {
        name: event.version for name, event in names.items()
    }
    assert {row.name: (row.epoch, row.lease, row.revision) for row in harness.machine.agents()} == {
        name: (event.version, event.lease, event.revision) for name, event in agents.items()
    }


def never_a_gap_without_compacted(machine_class: type[Machine], seed: int) -> None:
    """With short retention, readable history is complete, the rest is `Compacted`, and little is
    stored.
    """
    rng = Random(seed)
    harness = MachineHarness(machine_class, events_keep_revisions=1500)
    at = 0
    for _ in range(12):
        some = [c.put(f"k{rng.randrange(9)}", b"v") for _ in range(rng.randrange(1, 700))]
        at += len(some)
        harness.run(*some)
        if rng.random() < 0.4:
            harness.restart()
        oldest = harness.machine.events_oldest_revision
        assert at - 1500 - 2048 <= oldest <= max(1, at - 1500)
        for start in (1, oldest - 1, oldest, rng.randrange(1, at + 1)):
            try:
                found, following = harness.machine.read_events(start, 1 << 30)
            except Compacted as error:
                assert start < oldest == error.oldest_revision
            else:
                assert start >= oldest or (start == 0 and oldest == 1)
                assert [e.revision for e in found] == list(range(max(1, start), at + 1))
                assert following == at + 1
        oldest_record = oldest.to_bytes(8, "big")
        forgotten = [key for key in harness.store.tables["events"] if key < oldest_record]
        assert len(forgotten) <= 1, "only the record that reaches across may begin earlier"


PROPERTIES = (
    same_everywhere,
    differs_when_the_log_differs,
    once,
    tokens_grow,
    history_is_complete,
    never_a_gap_without_compacted,
)
