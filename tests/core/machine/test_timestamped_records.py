"""Stamped records: along the writes of a key stamps only grow, and a delete leaves its stamp."""

from random import Random
from typing import Any

import pytest

from quorate.core.errors import LimitExceeded, Refused, UsageError
from quorate.core.machine import commands as c
from quorate.core.machine import limits, results
from quorate.core.machine.machine import Machine
from quorate.core.machine.results import Result
from quorate.core.machine.timestamped_records import (
    TimestampedRecords,
    encode_stamped,
    read_stamped,
)
from quorate.core.values import codec
from tests.core.machine.harness import MachineHarness

NS = "s:carts"


def record(harness: MachineHarness, key: str = "k") -> tuple[int, bytes | None]:
    row = harness.machine.kv_get(key, NS)
    assert row is not None
    return read_stamped(row.value)


def test_the_stamp_is_the_proposers_unless_the_record_is_younger() -> None:
    harness = MachineHarness()
    assert harness.do(c.put_stamped("k", b"1", 50, NS)) == [1, 1, 50]
    assert harness.do(c.put_stamped("k", b"2", 90, NS)) == [2, 2, 90]
    assert harness.do(c.put_stamped("k", b"3", 20, NS)) == [3, 3, 91], "a clock that lags goes on"
    assert harness.do(c.put_stamped("k", b"4", 91, NS)) == [4, 4, 92]
    assert record(harness) == (92, b"4")


def test_a_delete_leaves_a_tombstone_that_has_a_version() -> None:
    harness = MachineHarness()
    harness.run(c.put_stamped("k", b"1", 50, NS))
    assert harness.do(c.put_stamped("k", None, 10, NS)) == [2, 2, 51]
    assert record(harness) == (51, None)
    assert harness.do(c.put_stamped("k", b"2", 10, NS, version=2)) == [3, 3, 52]


def test_compare_and_set_goes_by_the_version() -> None:
    harness = MachineHarness()
    assert harness.do(c.put_stamped("k", b"1", 5, NS, version=0)) == [1, 1, 5]
    refused = harness.do(c.put_stamped("k", b"2", 9, NS, version=0))
    assert refused == ["failed", "compare_failed", [1, 1]]
    with pytest.raises(Refused, match="version 1 of revision 1"):
        results.raise_for(refused)
    assert harness.do(c.put_stamped("new", b"2", 9, NS, version=3))[2] == [0, 0]
    assert record(harness) == (5, b"1")
    assert harness.machine.revision == 1


@pytest.mark.parametrize(
    "data", [b"", b"\xff", codec.dumps(7), codec.dumps([1]), codec.dumps([-1, b""])]
)
def test_a_record_of_another_command_counts_as_older_than_all(data: bytes) -> None:
    harness = MachineHarness()
    harness.run(c.put("k", data, ns=NS))
    assert harness.do(c.put_stamped("k", b"1", 0, NS)) == [2, 2, 1]


def test_an_invalid_command_is_refused_before_proposing() -> None:
    with pytest.raises(LimitExceeded, match="1048577 bytes"):
        c.validate(c.put_stamped("k", bytes(limits.VALUE_BYTES_MAX + 1), 1, NS))
    with pytest.raises(LimitExceeded, match="stamp"):
        c.validate(c.put_stamped("k", b"", limits.STAMPS_MAX + 1, NS))
    with pytest.raises(UsageError, match="stamp must be an int"):
        c.validate(c.put_stamped("k", b"", True, NS))
    with pytest.raises(UsageError, match="value must be bytes"):
        c.validate(c.put_stamped("k", "text", 1, NS))  # type: ignore[arg-type]
    harness = MachineHarness()
    assert harness.do(c.put_stamped("k", b"", -1, NS)) == results.MALFORMED


class TakesAnyStamp(TimestampedRecords):
    """Injected bug: the proposer's stamp is kept although the record is newer."""

    def put(self, command: list[Any]) -> Result:
        _, _, ns, key, value, stamp, _ = command
        revision = self._fx.next_revision()
        version = self._kv.write(revision, ns, key, codec.dumps([stamp, value]), 0)
        return [revision, version, stamp]


class Mutated(Machine):
    def _build(self, meta: dict[str, Any]) -> None:
        super()._build(meta)
        self._handlers[c.ops.PUT_STAMPED] = TakesAnyStamp(self._fx, self._kv, self.tombstones).put


def stamps_grow(machine_class: type[Machine]) -> bool:
    harness, rng, last = MachineHarness(machine_class), Random(3), 0
    for _ in range(50):
        value = rng.choice((None, b"v"))
        stamp = harness.do(c.put_stamped("k", value, rng.randrange(1000), NS))[2]
        if stamp <= last or record(harness)[0] != stamp:
            return False
        last = stamp
    return True


def test_stamps_only_grow_and_a_mutant_is_detected() -> None:
    assert stamps_grow(Machine)
    assert not stamps_grow(Mutated)


@pytest.mark.parametrize("stamp", [0, (1 << 32) - 1, 1 << 32, (1 << 64) - 1, 1 << 64])
def test_a_record_has_the_bytes_of_the_general_encoder(stamp: int) -> None:
    for value in (None, *map(bytes, range(260))):
        assert encode_stamped(stamp, value) == codec.dumps([stamp, value])


@pytest.mark.parametrize("given", [0, 1 << 40, (1 << 40) + 1])
def test_a_damaged_record_has_no_stamp_to_exceed(given: int) -> None:
    whole = codec.dumps([1 << 40, b"v"])
    for data in (whole, whole + b"x", *(whole[:size] for size in range(len(whole)))):
        harness = MachineHarness()
        harness.do(c.put("k", data, ns=NS))
        least = (1 << 40) + 1 if data == whole else 1
        assert harness.do(c.put_stamped("k", b"", given, NS))[2] == max(given, least)
