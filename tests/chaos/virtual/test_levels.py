"""The subject `levels`: seeded runs, its injected bugs, and the rules of its checker."""

import os
from itertools import count

import pytest

from quorate.chaos.selftest.seeds import BatchOptions, known_seeds
from quorate.chaos.selftest.subjects.levels.checker import check_levels
from quorate.consistency.check.history import Recorder

pytestmark = pytest.mark.slow

BATCH = BatchOptions(("levels",))
SEEDS = range(100) if os.environ.get("QUORATE_SOAK") else range(3)


def test_the_first_seeds_have_one_three_and_five_hosts():
    assert {BATCH.options(seed).hosts for seed in range(3)} == {1, 3, 5}


@pytest.mark.heavy_if(lambda seed: seed in SEEDS[1:])
@pytest.mark.parametrize("seed", sorted({*SEEDS, *known_seeds("levels")}))
def test_a_key_has_one_value_under_faults(seed):
    report = BATCH.run(BATCH.options(seed))
    assert (report.verdict, report.findings) == ("held", [])


@pytest.mark.parametrize(
    ("mutant", "violation", "family"),
    [
        ("store-ignores-weak-writes", "lost-write", "own/"),
        ("agent-ignores-weak-writes", "lost-write", "agent/"),
        ("adoption-takes-new-timestamp", "changed-timestamp", "mixed/"),
        ("empty-folder-answers", "back-to-default", "kept/"),
    ],
)
def test_an_injected_bug_is_found(mutant, violation, family):
    batch = BatchOptions(("levels",), plant=mutant)
    seeds = (1, 3, 0, 5) if mutant == "empty-folder-answers" else (3, 0, 5, 1)
    findings = (text for seed in seeds for text in batch.run(batch.options(seed)).findings)
    assert any(text.startswith(violation) and family in text for text in findings)


def put(value, level, rank, epoch=0, outcome="ok"):
    return "put", value, [], level, (epoch, rank), outcome


def get(value, epoch=0):
    return "get", None, [value], "strong", (epoch, 0), "ok"


def final(value, stamp):
    return "final", None, [value], None, (0, stamp), "ok"


def violations(family, calls):
    """Return the kinds of violation in a history in which one call follows the other."""
    recorder = Recorder(count().__next__)
    for action, value, seen, level, witness, outcome in calls:
        recorder.invoke("caller", action, f"{family}/0", value, level=level)
        if outcome == "ok":
            recorder.ok("caller", seen, witness=witness)
        else:
            getattr(recorder, outcome)("caller")
    return {kind for verdict in check_levels(recorder.history(), {}) for kind in verdict.kinds}


STRONG = put("old", "strong", 1)
WEAK = put("new", "eventual", 2)
UNKNOWN = put("maybe", "eventual", 0, outcome="unknown")
HISTORIES = {
    "a weak write may arrive late": ("mixed", [STRONG, WEAK, get("old"), final("new", 2)], None),
    "the latest timestamp wins": ("mixed", [WEAK, STRONG, final("old", 1)], "lost-write"),
    "adoption keeps the timestamp": ("mixed", [WEAK, final("new", 3)], "changed-timestamp"),
    "a strong write is read at once": ("mixed", [STRONG, get(None)], "lost-write"),
    "an unknown write may win": ("mixed", [UNKNOWN, STRONG, final("maybe", 3)], None),
    "hosts agree": ("mixed", [UNKNOWN, STRONG, final("maybe", 3), final("old", 1)], "diverged"),
    "a kept key never reads as missing": ("kept", [WEAK, get(None)], "back-to-default"),
    "one caller sees a dict": ("own", [STRONG, WEAK, get("old")], "lost-write"),
    "an agent sees a dict": ("agent", [STRONG, WEAK, get("old")], "lost-write"),
    "a failover may lose a weak write": ("agent", [STRONG, WEAK, get("old", epoch=1)], None),
    "a failover keeps a strong write": ("agent", [STRONG, get(None, epoch=1)], "lost-write"),
    "a weak write may come back": (
        "agent",
        [WEAK, put("later", "eventual", 3, epoch=1), get("new", epoch=1)],
        None,
    ),
    "a weak write does not replace a later strong one": (
        "agent",
        [WEAK, put("later", "strong", 3, epoch=1), get("new", epoch=1)],
        "lost-write",
    ),
    "a refused turn leaves nothing": (
        "agent",
        [put("refused", "eventual", 0, outcome="fail"), get("refused")],
        "phantom-value",
    ),
    "strong keys are linearizable": (
        "strong",
        [STRONG, put("maybe", "strong", 0, outcome="unknown"), get("maybe"), get("old")],
        "stale-read",
    ),
}


@pytest.mark.parametrize("rule", HISTORIES)
def test_the_checker_applies_a_rule(rule):
    family, calls, expected = HISTORIES[rule]
    assert violations(family, calls) == ({expected} if expected else set())
