"""The simulator finds a move, stop, lock or revocation that wrongly says `not_applied`."""

from typing import Any

import pytest

from quorate.chaos.selftest.subjects.agents.subject import AgentsSubject
from quorate.chaos.selftest.subjects.group.subject import GroupSubject
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.run import Run
from quorate.chaos.virtual.workload import subject_for
from quorate.core.coordination.claims import Claim
from quorate.core.coordination.leases import Lease
from quorate.core.errors import NotCommitted
from quorate.hosts.api.agents import Agents

pytestmark = pytest.mark.slow

SEEDS_MAX = 20


@pytest.mark.parametrize(
    ("cls", "method", "subject", "finding"),
    [
        (Agents, "move", AgentsSubject, "but the move failed"),
        (Agents, "stop", AgentsSubject, "unexpected reason: 'stopped by call"),
        (Claim, "_hold", GroupSubject, "but its call said"),
        (Lease, "revoke", subject_for("leases"), "failed-but-applied"),
    ],
    ids=["move", "stop", "lock", "revoke"],
)
def test_a_call_that_denies_its_effect_is_found(cls, method, subject, finding, monkeypatch) -> None:
    call = getattr(cls, method)

    async def denies(*args: Any, **options: Any) -> None:
        await call(*args, **options)
        raise NotCommitted("a later step failed")

    monkeypatch.setattr(cls, method, denies)
    name = "agents" if subject is AgentsSubject else "group"
    for seed in range(SEEDS_MAX):
        report = Run(draw(seed, (name,), seconds=2.0, moves_weight=10), [subject]).run()
        if any(finding in text for text in report.findings):
            return
    pytest.fail(f"it was not found in {SEEDS_MAX} seeds")


@pytest.mark.parametrize("seed", [470077, 470176])
def test_a_removed_host_does_not_deny_a_lock_that_it_could_not_give_back(seed: int) -> None:
    assert not Run(draw(seed, ("group",)), [GroupSubject]).run().findings
