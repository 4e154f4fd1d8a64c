"""Each bug injected into the group is found, starting from a seed that is known to find it.

A run changes with the product's messages, so up to `SEEDS_MAX` further seeds are tried.
"""

import pytest

from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.seeds import BatchOptions

pytestmark = pytest.mark.slow

MUTANTS = virtual_mutants("group")

KNOWN = {
    "S1": (2, "term"),
    "S2": (5, "lost it"),
    "S3": (68, "counts entry"),
    "S4": (0, "term"),
    "S5": (0, "stopped itself"),
    "S6": (1, "lost it in a restart"),
    "S7": (5, "cannot be truncated"),
    "S8": (2, "differs"),
    "S9": (5, "has not ended"),
    "S9-retries": (2, "two effects"),
    "no-reserve": (2, "use up the reserve"),
    "deletes-need-space": (1, "a delete was refused"),
    "S10": (10, "counts entry"),
    "S11": (6, "before"),
    "S12": (21, "two leaders"),
    "S13": (0, "cannot read"),
    "S14": (5, "forgot to flush"),
    "S15": (0, "differ"),
    "S16": (20, "flood"),
    "S17": (7, "did not succeed"),
    "L1": (0, "not on the disks"),
    "F1": (16, ""),
    "F2": (25, ""),
}
SEEDS_MAX = 10


def test_there_is_a_known_seed_for_every_mutant() -> None:
    assert {plant.name for plant in MUTANTS} == set(KNOWN)


@pytest.mark.parametrize("name", list(KNOWN))
def test_the_mutant_is_found(name: str) -> None:
    seed, text = KNOWN[name]
    task = BatchOptions(("group",), plant=name)
    findings: list[str] = []
    for candidate in range(seed, seed + SEEDS_MAX):
        report = task.run(task.options(candidate))
        findings += report.findings if report.verdict == "broken" else []
        if any(text in finding for finding in findings):
            break
    assert any(text in finding for finding in findings), findings
