"""Batched puts are equivalent to single puts.

Bytes, digests, results, events and errors are compared over random histories with damaged batches.
"""

import os
from random import Random

import pytest

from quorate.core.errors import QuorateError
from quorate.core.machine import commands, limits, machine, sessions
from quorate.core.machine.kv import KvSpace
from quorate.core.machine.machine import Machine
from quorate.core.machine.timestamped_records import TimestampedRecords
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.core.values import codec
from tests.core.machine.dict_store import DictStore
from tests.core.machine.harness import MachineHarness
from tests.core.machine.workload import random_command

SEEDS = 1000 if os.environ.get("QUORATE_SOAK") else 15
ENTRIES = 80
KEYS = ("a", "b", "\u00e4\0", "\U0001f600", "k" * 448, *map(str, range(30)))
ODD = (
    *(commands.put(key, b"") for key in ("", "k" * 449, "\u00e4" * 225, b"a", None)),
    *(commands.put("a", b"", ns=ns) for ns in ("\0", "n" * 49, 0)),
    *(commands.put("a", b"", lease) for lease in (False, -1, None, 0.0, 7, 7, 7, 7)),
    *(commands.put("a", "text"), (*commands.put("a", b""), 0), commands.put("a", b"")[:1]),
    *(commands.put_stamped("a", b"", 1, "", version=one) for one in (0, 3, -2, -1.0, None)),
    *(commands.put_stamped("a", b"", stamp, "") for stamp in (-1, True, 1.0, 1 << 62)),
    *(commands.put_stamped("a", b"", 1, ns) for ns in (AGENT_MESSAGES, "\0", "n" * 49, 0)),
    *(commands.lease_grant(1000, 7), commands.lease_revoke(7), commands.delete("a")),
)


class OneByOne(Machine):
    def _put_together(self, *_):
        return False


@pytest.fixture
def short(monkeypatch):
    for module in (machine, sessions):  # so that windows fill
        monkeypatch.setattr(module, "SESSION_RESULTS_MAX", 150)
    return Machine


def stamped(rng, key, value, ns):
    stamp = rng.choice((0, 1 << 32, 1 << 56)) + rng.randrange(20)
    return commands.put_stamped(key, None if rng.random() < 0.03 else value, stamp, ns)


def some_batch(rng, harness, old):
    if old and rng.random() < 0.1:
        return rng.choice(old[-5:])
    some = [
        commands.put(
            rng.choice(KEYS),
            rng.randbytes(rng.choice((0, 23, 24, 255, 256))),
            ns=rng.choice(("", "", "\u00f6" * 24)),
        )
        for _ in range(rng.choice((1, 3, 8, 12, 40)))
    ]
    if rng.random() < 0.3:
        some = [stamped(rng, key, value, ns) for _, ns, key, value, _ in some]
    elif rng.random() < 0.05:
        some = [(*put[:-1], [1000, 0]) for put in some]
    if rng.random() < 0.2:
        some[rng.randrange(len(some))] = rng.choice((*ODD, random_command(rng)))
    session = rng.choice((1, 300, limits.IDS_MAX))
    sent = harness._sequences.get(session, 0)
    batch = harness.batch(
        *some, session=session, ack_low=rng.choice((0, 0, sent, sent + 1, sent + 2))
    )
    old.append(batch)
    if rng.random() < 0.15:
        at = rng.choice((rng.randrange(len(batch) + 1), rng.randrange(25)))
        return batch[:at] + rng.randbytes(rng.randrange(2)) + batch[at + rng.randrange(2) :]
    return batch


def seen(harness, batches):
    one = harness.machine
    try:
        applied = one.apply(one.applied_index + 1, 1 << 33, batches)
    except QuorateError as error:
        return repr(error)
    message_keys = one._fx.agent_messages
    return codec.dumps([applied, one.entry_events, one.digest_at(one.applied_index), message_keys])


def compare(make, seeds):
    for seed in range(seeds):
        rng, plain, other, old = Random(seed), MachineHarness(OneByOne), MachineHarness(make), []
        first = rng.choice((0, 65_000, (1 << 32) - 500))
        for harness in (plain, other):
            harness.store.put("meta", b"machine", codec.dumps({"revision": first}))
            harness.machine.reload()
            harness.run(commands.lease_grant(1000, 7))
        for _ in range(ENTRIES):
            batches = [some_batch(rng, plain, old) for _ in range(rng.choice((0, 1, 1, 1, 2, 3)))]
            assert seen(plain, batches) == seen(other, batches), seed
            if rng.random() < 0.05:
                other.restart()
        assert plain.image() == other.image(), seed


def test_random_histories_come_to_the_same(short, monkeypatch):
    taken, put_many = [], DictStore.put_many
    monkeypatch.setattr(DictStore, "put_many", lambda *args: taken.append(put_many(*args)))
    compare(short, SEEDS)
    assert len(taken) > 10 * SEEDS


@pytest.mark.parametrize("size", [limits.VALUE_BYTES_MAX, limits.VALUE_BYTES_MAX + 1])
def test_values_at_the_limit_come_to_the_same(short, size):
    both = MachineHarness(OneByOne), MachineHarness(short)
    for harness in both:
        harness.do(commands.put("a", b""))
        harness.run(*[commands.put("a", b"")] * 8, commands.put("b", bytes(size)))
    assert both[0].image() == both[1].image()


@pytest.mark.parametrize(
    "plant",
    [
        (sessions.Sessions, "are_new", lambda self, id_, *_: id_ in self._all),
        (DictStore, "get_many", lambda _, __, keys: [None] * len(keys)),
        (KvSpace, "put_many", lambda self, some: [self.put(one) for one in some[::-1]]),
        (TimestampedRecords, "put_many", lambda self, some: [self.put(one) for one in some[::-1]]),
    ],
    ids=["copies-applied", "versions-forgotten", "out-of-order", "stamped-out-of-order"],
)
def test_an_injected_difference_is_found(short, monkeypatch, plant):
    monkeypatch.setattr(*plant)
    with pytest.raises(AssertionError):
        compare(short, 5)


def test_the_history_is_whole_across_rows_and_restarts():
    rng, harness = Random(1), MachineHarness()
    for revision in range(1, 300):
        harness.do(commands.put("a", bytes(rng.choice((0, 100, 100, 100, 9000)))))
        if rng.random() < 0.1:
            harness.restart()
        first = rng.randint(1, revision)
        events, following = harness.machine._events.read(first, 1000)
        assert [*(event.version for event in events), following] == [*range(first, revision + 2)]
    assert 10 < len(harness.image()["events"]) < 60
