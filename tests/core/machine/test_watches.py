"""What watches read: filters, the ring and the store giving the same, and processes with other hash
seeds.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.core.errors import Compacted
from quorate.core.machine import commands as c
from quorate.core.machine import watch_history
from tests.core.machine.harness import MachineHarness

pytestmark = pytest.mark.slow


def test_live_watchers_do_not_touch_the_store() -> None:
    harness = MachineHarness()
    harness.run(*[c.put("k", b"v")] * 50)
    harness.store.scan = None  # type: ignore[assignment, method-assign]
    assert len(harness.machine.read_events(1)[0]) == 50
    assert harness.machine.read_events(51) == ([], 51)
    assert harness.machine.read_events(99) == ([], 99)


def test_memory_and_store_return_the_same_events(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_history, "EVENTS_RING_EVENTS", 10)
    monkeypatch.setattr(watch_history, "EVENTS_ROW_BYTES", 60)
    harness = MachineHarness()
    for at in range(30):
        harness.run(c.put(f"k{at}", b"v"), c.txn([], [c.put("x", b""), c.put("y", b"")]))
    assert harness.machine.statistics()["events_in_memory"] <= 20
    whole, _ = harness.machine.read_events(1, 1000)
    assert [one.revision for one in whole if one.key != "y"] == list(range(1, 61))
    for start in range(1, 61):
        found, following = harness.machine.read_events(start, 4)
        assert found == [one for one in whole if start <= one.revision < following]
        assert len(found) <= 5


def test_compacted_names_the_revision_to_resume_from() -> None:
    harness = MachineHarness(events_keep_revisions=100)
    for _ in range(3):
        harness.run(*[c.put("k", b"v")] * 600)
    with pytest.raises(Compacted, match="read the current state") as caught:
        harness.machine.read_events(1)
    assert caught.value.oldest_revision == 924
    assert harness.machine.read_events(924, 1)[0][0].revision == 924


SCRIPT = """
from random import Random
from quorate.core.machine.machine import Machine
from tests.core.machine.properties import random_log
for seed in range(6):
    world = random_log(Random(seed), Machine)
    world.image()
    print(world.machine.digest.hex(), sorted(world.store.tables["meta"].items()))
"""


def test_the_hash_seed_of_the_process_changes_nothing() -> None:
    root = Path(__file__).parents[3]
    outputs = {
        subprocess.run(
            [sys.executable, "-c", SCRIPT],
            env={**os.environ, "PYTHONHASHSEED": seed, "PYTHONPATH": str(root)},
            cwd=root,
            capture_output=True,
            check=True,
            text=True,
        ).stdout
        for seed in ("1", "2", "77")
    }
    assert len(outputs) == 1
    assert len(outputs.pop().splitlines()) == 6


def test_history_in_memory_and_its_pages_are_bounded_in_bytes() -> None:
    harness = MachineHarness()
    for at in range(60):
        harness.run(c.put(f"k{at}", bytes(1 << 20)))
    kept = harness.machine.statistics()["events_in_memory_bytes"]
    assert isinstance(kept, int) and kept <= 34 << 20
    at, pages, found = 1, 0, 0
    while at < 61:
        page, at = harness.machine.read_events(at, 1000)
        assert len(page) <= 4
        pages, found = pages + 1, found + len(page)
    assert found == 60
