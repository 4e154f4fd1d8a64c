"""The table of tombstones: listings skip it, and a key's versions never repeat."""

from random import Random

import pytest

from quorate.core.machine import commands as c
from quorate.core.machine import limits, results
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.machine.tombstones import Tombstones
from tests.core.machine.harness import MachineHarness, replay
from tests.inspection import kv_count

NS = "s:carts"
NOW = 1 << 56


def switch(harness):
    harness.do(c.tick(1, 1, 1000, 0, c.TOMBSTONES_VERSION))
    return harness


def write(key, value, version=-1):
    return c.put_stamped(key, value, NOW, NS, version=version)


def listed(harness):
    return [row.key for row in harness.machine.kv_range(ns=NS, limit=10_000)]


def tombstones(harness):
    return [(row.key, row.version) for row in harness.machine.tombstones.page(NS, "", 10_000)]


def write_at_random(seed):
    rng, harness, values, versions = Random(seed), switch(MachineHarness()), {}, {}
    for _ in range(200):
        choices = rng.choice(((b"v",), (b"v", None), (None,)))
        writes = [(rng.choice("abcdefghijkl"), rng.choice(choices)) for _ in range(8)]
        writes = writes[: rng.choice((1, 8))]  # eight take the path for batches
        answers = harness.run(*(write(*pair) for pair in writes))
        for (key, value), (_, version, _) in zip(writes, answers, strict=True):
            assert version > versions.get(key, 0), "a version repeats"
            values[key], versions[key] = value, version
        if rng.random() < 0.3:
            harness.do(c.collect_tombstones(NS, tombstones(harness)[: rng.randrange(9)]))
        if rng.random() < 0.1:
            harness.restart()
        live = sorted(key for key, value in values.items() if value is not None)
        assert listed(harness) == live
        assert kv_count(harness.machine) == len(live)
        assert all(values[key] is None for key, _ in tombstones(harness))
    assert replay(harness.log).image() == harness.image()


@pytest.mark.parametrize("seed", range(5))
def test_listings_hold_only_values_and_versions_only_grow(seed):
    write_at_random(seed)


def test_injected_forgetting_of_the_floor_repeats_a_version(monkeypatch):
    monkeypatch.setattr(Tombstones, "version_floor", lambda self, ns: 0)
    with pytest.raises(AssertionError, match="a version repeats"):
        write_at_random(0)


def test_a_tombstone_keeps_its_stamp_and_survives_a_late_collection():
    harness = switch(MachineHarness())
    harness.do(write("k", None))
    late = c.collect_tombstones(NS, tombstones(harness))
    harness.run(write("k", b"v"), write("k", None))
    assert harness.do(late)[1] == 0
    assert read_stamped(harness.machine.kv_get_or_tombstone("k", NS).value) == (NOW + 2, None)


def test_no_value_matches_a_deleted_key_before_and_after_its_collection():
    harness = switch(MachineHarness())
    harness.run(write("kept", None), write("collected", None), write("live", b"v"))
    harness.do(c.collect_tombstones(NS, [("collected", 1)]))
    answers = harness.run(
        *(write(key, b"v", c.ops.NO_VALUE) for key in ("kept", "collected", "live"))
    )
    assert list(map(results.is_failed, answers)) == [False, False, True]
    assert MachineHarness().do(write("k", b"v", c.ops.NO_VALUE)) == results.MALFORMED


def test_tombstones_of_earlier_command_versions_move_in_bounded_steps():
    harness, count = MachineHarness(), 3 * limits.TOMBSTONES_MAX
    for first in range(0, count, 500):
        numbers = range(first, first + 500)
        harness.run(
            *(write(f"{n:04}", None if n % 3 else b"v") for n in numbers), session=first + 2
        )
    assert harness.do(c.collect_tombstones(NS, [])) == results.MALFORMED
    assert len(listed(switch(harness))) == count
    steps = 0
    while not harness.machine.tombstones.is_migrated(NS):
        harness.do(c.collect_tombstones(NS, []))
        harness.restart()
        steps += 1
    assert steps == 3
    assert listed(harness) == [f"{n:04}" for n in range(0, count, 3)]
    assert len(tombstones(harness)) == count - kv_count(harness.machine)
