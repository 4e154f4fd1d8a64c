"""Our register checker and Porcupine agree on valid and invalid histories.

Porcupine (Athalye 2017) shares no code and no author with our checker. The two verdicts must be
identical, and "unknown" is not accepted.
"""

import os
import subprocess
from collections import Counter
from collections.abc import Mapping
from itertools import islice
from pathlib import Path

import pytest

from quorate.consistency.check.history import Event
from quorate.consistency.check.jsonl import dump, load
from quorate.consistency.check.models import check
from tests.consistency.porcupine import building, simulated, systems

pytestmark = pytest.mark.slow

SOAK = os.environ.get("QUORATE_SOAK") == "1"
SEEDS = 5000 if SOAK else 120
SIM_SECONDS = 5.0
"""Longer histories with the injected bug have too much concurrency for Porcupine to refute in
time.
"""
SIM_SEEDS = 12 if SOAK else 1
CONCURRENT_OPERATIONS_MAX = 26
"""Porcupine's search is exponential in the number of concurrent operations on one key."""
STALE_SEEDS = range(6, 26)
"""The first is known to answer a read with what was overwritten; which do changes with the code."""
FILES_MAX = 200
"""Of one call: the command line has an end."""


@pytest.fixture(scope="module")
def porcupine() -> Path:
    try:
        return building.program()
    except building.NoGoError as error:
        if os.environ.get("CI"):
            pytest.fail(str(error))
        pytest.skip(str(error))


def verdicts_of(porcupine: Path, files: list[Path]) -> dict[str, str]:
    """File -> Porcupine's word."""
    words: dict[str, str] = {}
    for at in range(0, len(files), FILES_MAX):
        completed = subprocess.run(
            [str(porcupine), "-limit", "120s", *map(str, files[at : at + FILES_MAX])],
            capture_output=True,
            text=True,
            check=True,
        )
        for line in completed.stdout.splitlines():
            word, path, _ = line.split("\t")
            words[path] = word
    return words


def compare(porcupine: Path, folder: Path, histories: Mapping[str, list[Event]]) -> Counter[str]:
    """Write the histories, and require both checkers to agree. Return the count of each verdict."""
    files: list[Path] = []
    for name, events in histories.items():
        file = folder / f"{name}.jsonl"
        file.write_text("".join(map(dump, events)), encoding="utf-8")
        files.append(file)
    theirs = verdicts_of(porcupine, files)
    ours = {
        str(file): check("register", load(file.read_bytes().splitlines(keepends=True))).verdict
        for file in files
    }
    apart = {
        file: (ours[file], theirs.get(file)) for file in ours if ours[file] != theirs.get(file)
    }
    assert not apart, f"(ours, Porcupine's): {apart}"
    return Counter(ours.values())


def test_porcupine_agrees_on_generated_histories(porcupine: Path, tmp_path: Path) -> None:
    histories = {f"{systems.draw(seed).fault}-{seed}": systems.run(seed) for seed in range(SEEDS)}
    words = compare(porcupine, tmp_path, histories)
    assert set(words) == {"held", "broken"}, words
    assert min(words.values()) >= SEEDS // 4, words


def test_a_correct_register_holds_and_each_fault_shows(porcupine: Path, tmp_path: Path) -> None:
    """The generator is not idle: without a fault all hold, and every fault breaks some."""
    histories = {f"{systems.draw(seed).fault}-{seed}": systems.run(seed) for seed in range(120)}
    for name, events in histories.items():
        (tmp_path / f"{name}.jsonl").write_text("".join(map(dump, events)), encoding="utf-8")
    words = verdicts_of(porcupine, sorted(tmp_path.iterdir()))
    found: dict[str, set[str]] = {}
    for path, word in words.items():
        found.setdefault(Path(path).stem.rpartition("-")[0], set()).add(word)
    assert found.pop("none") == {"held"}
    assert {fault for fault, verdicts in found.items() if "broken" not in verdicts} == set()
    assert set(found) == set(systems.FAULTS) - {"none"}


def concurrency(events: list[Event]) -> int:
    """Return the largest number of operations that await a response on one key."""
    keys, largest = {}, 0
    for event in events:
        if event.type == "invoke":
            keys[event.process] = event.key
            largest = max(largest, list(keys.values()).count(event.key))
        else:
            del keys[event.process]
    return largest


def test_histories_of_the_simulator(porcupine: Path, tmp_path: Path) -> None:
    """Real recordings of the product."""
    recordings = ((f"{seed}", simulated.recorded(seed, None, SIM_SECONDS)) for seed in range(100))
    decidable = (pair for pair in recordings if concurrency(pair[1]) <= CONCURRENT_OPERATIONS_MAX)
    histories = dict(islice(decidable, SIM_SEEDS))
    assert all(len(events) > 50 for events in histories.values())
    assert compare(porcupine, tmp_path, histories) == {"held": SIM_SEEDS}


def test_a_simulated_host_that_reads_without_asking_is_refuted(
    porcupine: Path, tmp_path: Path
) -> None:
    """By both, on real recordings of the product with that fault in it."""
    for seed in STALE_SEEDS:
        events = simulated.recorded(seed, "S11", SIM_SECONDS)
        if compare(porcupine, tmp_path, {f"{seed}": events})["broken"]:
            return
    pytest.fail("no recording shows the fault")


ODD: dict[str, tuple[str, list[Event]]] = {
    "one is one point nought": (
        "held",
        [
            Event("invoke", 1, 0, "write", "x", 1),
            Event("ok", 1, 1),
            Event("invoke", 1, 2, "read", "x"),
            Event("ok", 1, 3, value=1.0),
        ],
    ),
    "true is not one": (
        "broken",
        [
            Event("invoke", 1, 0, "write", "x", True),
            Event("ok", 1, 1),
            Event("invoke", 1, 2, "read", "x"),
            Event("ok", 1, 3, value=1),
        ],
    ),
    "an unknown write is seen late": (
        "held",
        [
            Event("invoke", 1, 0, "write", "x", 5),
            Event("unknown", 1, 1),
            Event("invoke", 2, 2, "read", "x"),
            Event("ok", 2, 3),
            Event("invoke", 2, 4, "read", "x"),
            Event("ok", 2, 5, value=5),
        ],
    ),
    "a write that failed is never seen": (
        "broken",
        [
            Event("invoke", 1, 0, "write", "x", 5),
            Event("fail", 1, 1),
            Event("invoke", 2, 2, "read", "x"),
            Event("ok", 2, 3, value=5),
        ],
    ),
    "an unknown cas took effect, or not": (
        "broken",
        [
            Event("invoke", 1, 0, "cas", "x", [None, 5]),
            Event("invoke", 2, 1, "read", "x"),
            Event("ok", 2, 2, value=5),
            Event("invoke", 2, 3, "read", "x"),
            Event("ok", 2, 4),
        ],
    ),
    "keys are apart": (
        "held",
        [
            Event("invoke", 1, 0, "write", 1, "a"),
            Event("ok", 1, 1),
            Event("invoke", 1, 2, "read", "1"),
            Event("ok", 1, 3),
        ],
    ),
}


def test_porcupine_gives_the_known_verdicts_on_edge_cases(porcupine: Path, tmp_path: Path) -> None:
    names = {f"{at}": name for at, name in enumerate(ODD)}
    compare(porcupine, tmp_path, {at: ODD[name][1] for at, name in names.items()})
    words = verdicts_of(porcupine, sorted(tmp_path.iterdir()))
    assert {names[Path(path).stem]: word for path, word in words.items()} == {
        name: word for name, (word, _) in ODD.items()
    }
