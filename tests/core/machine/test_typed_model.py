"""The machine against the model, for comparisons by value, complete ranges and fingerprints."""

from decimal import Decimal
from random import Random

import pytest

from quorate.core.machine import commands as c
from quorate.core.machine import compares, ops, request_ids, txn
from quorate.core.machine.machine import Machine
from quorate.core.values import codec
from tests.core.machine.harness import MachineHarness
from tests.core.machine.model import Model
from tests.core.machine.model_support import assert_same_state
from tests.core.machine.workload import KEYS

NUMBERS = [
    -5,
    0,
    1,
    1.0,
    -0.5,
    2**70,
    -(2**70),
    Decimal("1.00"),
    Decimal("-0.5"),
    0.1,
    Decimal("0.1"),
]
OTHERS = ["", "b", "aa", "é", True, None, b"b", [1], [1.0], {"a": 1, "b": 2}, {"b": 2, "a": 1}]
VALUES = [codec.encode_value(value) for value in NUMBERS + OTHERS]
READ_BYTES_MAX = 300


def random_condition(rng):
    sign = rng.choice(("=", "!=", "<", ">"))
    return rng.choice(KEYS), "decoded", sign, rng.choice(VALUES + [None] * (sign in "!="))


def random_branch(rng):
    def operation():
        key = rng.choice(KEYS)
        reads = c.get(key), c.range_("a", None, keys_max=2)
        return rng.choice((c.put(key, rng.choice(VALUES)), c.delete(key), *reads))

    branch = [operation() for _ in range(rng.randrange(4))]
    branch.append(c.range_(rng.choice(("", "b")), rng.choice((None, "b", "c")), keys_max=0))
    rng.shuffle(branch)
    return branch


def random_command(rng):
    key, target, operator, operand = random_condition(rng)
    value = rng.choice(VALUES)
    digests = [bytes([rng.randrange(2)]) * 8 for _ in range(3)]
    fingerprint = b"".join([*digests, b"\0"][: rng.choice((0, 1, 3, 3, 4))])
    return rng.choice(
        (
            c.put(key, value),
            c.compare_and_set(key, value, target=target, operator=operator, operand=operand),
            c.txn([c.compare(*random_condition(rng))], random_branch(rng), random_branch(rng)),
            c.once(bytes([rng.randrange(9)]) * 16, 1, c.put(key, value), fingerprint),
        )
    )


def check_model(monkeypatch):
    """Return the failures that occurred."""
    monkeypatch.setattr(txn, "TXN_READ_BYTES_MAX", READ_BYTES_MAX)
    monkeypatch.setattr(Model, "read_bytes_max", READ_BYTES_MAX)
    failures = set()
    for seed in range(20):
        rng, harness, model = Random(seed), MachineHarness(Machine), Model()
        for _ in range(100):
            command = random_command(rng)
            [result] = harness.run(command)
            if result[0] == "failed":
                failures.add(result[1])
            elif command[0] == ops.ONCE:
                result = result[3]
            assert result == model.run(command), command
        assert_same_state(harness.machine, model)
    return failures


def test_the_machine_answers_and_ends_as_the_model(monkeypatch):
    failures = check_model(monkeypatch)
    assert failures == {"compare_failed", "not_ordered", "too_large", "request_reused"}


def order_of_bytes(first, operator, second):
    return compares.compared(codec.encode_value(first), operator, codec.encode_value(second))


BUGS = {
    "bytes are ordered": (compares, "_is_ordered", order_of_bytes),
    "bytes are equal": (compares, "_are_equal", lambda *_: False),
    "a bool is a number": (
        compares,
        "is_orderable",
        lambda one: isinstance(one, (*compares._NUMBERS, str)),
    ),
    "a read is cut after the writes": (txn.Transactions, "_reads_fit", lambda *_: True),
    "a read misses earlier writes": (txn, "merge", lambda _, stored: stored),
    "an ID matches anything": (request_ids, "is_repeat", lambda *_: True),
    "a retry must be equal": (
        request_ids,
        "is_repeat",
        lambda a, b: not (a and b) or a[:8] == b[:8],
    ),
    "an old ID matches nothing": (
        request_ids,
        "is_repeat",
        lambda a, b, real=request_ids.is_repeat: real(a or b"?", b),
    ),
}


@pytest.mark.parametrize("bug", BUGS)
def test_the_model_catches_an_injected_bug(monkeypatch, bug):
    monkeypatch.setattr(*BUGS[bug])
    with pytest.raises(AssertionError):
        check_model(monkeypatch)
