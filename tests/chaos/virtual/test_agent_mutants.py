"""Each bug injected into agents is found within a few seeds, for the right reason.

`KNOWN` holds a seed that found the bug, and a fragment of the finding. A run's messages change with
the code, so up to `SEEDS_MAX` further seeds are tried. test_agent_moves.py has one more injected
bug, for moves.
"""

import pytest

from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.mutants.mutant import Mutant
from quorate.chaos.selftest.subjects.agents.subject import AgentsSubject
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.run import Run

pytestmark = pytest.mark.slow

MUTANTS = virtual_mutants("agents")

BELIEVES = ("still trusts lease",)
KNOWN: dict[str, tuple[int, tuple[str, ...]]] = {
    "lease-ignored": (3, ("after it had acted under", "lease had ended")),
    "dormant-taken-early": (0, ("is active on",)),
    "commit-unfenced": (24, ("its current epoch is",)),
    "timer-unfenced": (6, ("lease had ended", "had reassigned the agent to")),
    "message-unfenced": (177, ("from superseded sender",)),
    "reply-before-commit": (3, ("is not in its strong state",)),
    "tell-escapes-lost-turn": (4, ("rests on the lost write",)),
    "old-cache-served": (0, ("but its state machine has",)),
    "loser-erases-winner": (106, ("ended at",)),
    "reminder-not-settled": (0, ("was written to strong state",)),
    "order-not-kept-behind": (5, ("after message",)),
    "flush-left-out": (58, ("after message",)),
    "sent-again": (0, ("definitely failed", "was handled 2 times")),
    "lease-without-margin": (255, BELIEVES),
    "lease-counted-from-the-answer": (153, BELIEVES),
    "lease-not-begun-anew": (0, BELIEVES),
    "old-expiry-counts": (41, BELIEVES),
    "clock-sleeps-with-its-machine": (0, BELIEVES),
    "mailbox-handed-on-twice": (0, ("has already received later messages", "was handled 2 times")),
    "mailbox-dropped": (1, ("messages are not handled",)),
    "activated-before-the-bind": (1, ("acted under token", "assigned that epoch to")),
    "source-goes-on": (0, ("left this host while", "had reassigned the agent to")),
}
SEEDS_MAX = 80


def test_there_is_a_test_for_every_mutant() -> None:
    assert {plant.name for plant in MUTANTS} == set(KNOWN)


@pytest.mark.parametrize("plant", MUTANTS, ids=lambda plant: plant.name)
def test_the_mutant_is_found(plant: Mutant) -> None:
    first, words = KNOWN[plant.name]
    findings: list[str] = []
    for seed in range(first, first + SEEDS_MAX):
        with plant.injected():
            world = {"dormant": False, **plant.world}  # others have nothing to do with it
            report = Run(draw(seed, ("agents",), **world), [AgentsSubject]).run()
        findings = report.findings if report.verdict == "broken" else []
        if any(word in finding for finding in findings for word in words):
            return
    pytest.fail(f"it was not found in {SEEDS_MAX} seeds; the last findings: {findings}")
