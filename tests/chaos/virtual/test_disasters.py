"""Recover, restore and rollback in the simulator: runs hold, and injected bugs are found."""

import pytest

from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.seeds import BatchOptions
from quorate.chaos.selftest.subjects.disasters.ledger import Ledger, Write
from quorate.chaos.selftest.subjects.disasters.subject import DISASTERS
from quorate.chaos.selftest.subjects.mixed.configuration import draw_configuration
from quorate.chaos.virtual.disk_rollbacks import ROLLBACKS
from quorate.chaos.virtual.nemesis import FaultSpec
from quorate.chaos.virtual.options import Options
from quorate.core.errors import UsageError

pytestmark = pytest.mark.slow

MUTANTS = virtual_mutants("disasters")


def run(disaster, hosts, *, seed=1, learners=0, history=(), plant=None):
    """One disaster, without other faults."""
    options = Options(
        seed,
        ("disasters",),
        (FaultSpec(1.5, disaster, seed),),
        seconds=2.5,
        hosts=hosts,
        learners=learners,
        more={"history": history},
    )
    return BatchOptions(("disasters",), plant=plant).run(options)


@pytest.mark.parametrize(
    ("disaster", "hosts", "learners", "history", "situation"),
    [
        ("recover", 3, 0, ("member change",), "recovery after a member change"),
        ("recover", 2, 1, ("snapshot",), "recovery"),
        ("restore", 1, 0, ("snapshot",), "restore"),
        ("restore", 5, 0, (), "restore"),
        ("detectable rollback", 3, 0, (), "rollback"),
        ("rollback with restored", 3, 0, (), "rollback"),
        ("rollback of stores", 2, 0, (), "rollback"),
    ],
)
def test_a_disaster_loses_only_what_it_may(disaster, hosts, learners, history, situation):
    report = run(disaster, hosts, learners=learners, history=history)
    assert (report.verdict, report.findings) == ("held", [])
    assert report.coverage[situation] == 1
    assert report.counts["answered"] - report.counts["waived"] > 20


def test_a_restore_replays_to_the_last_byte():
    assert run("restore", 2).hash == run("restore", 2).hash


SYMPTOMS = {
    "old-group-id-after-recovery": (3, "different group IDs|went back"),
    "recovery-drops-log-tail": (2, "are lost"),
    "revision-not-raised": (1, "went back"),
    "backup-assumes-three-replicas": (3, "are lost"),
    "actor-reused-after-rollback": (2, "was reused|are lost"),
}
FIRST_SEEDS = {"old-group-id-after-recovery": 2, "backup-assumes-three-replicas": 1}
"""A seed that is known to find the bug, unless that is 0."""


@pytest.mark.parametrize("plant", MUTANTS, ids=lambda plant: plant.name)
def test_an_injected_bug_is_found(plant, monkeypatch):
    hosts, symptoms = SYMPTOMS[plant.name]
    if "are lost" in symptoms:  # a loss is reported when the time for healing is over
        monkeypatch.setattr("quorate.chaos.virtual.run.HEAL_S", 10.0)
    (disaster,), history = plant.world["disasters"], plant.world["history"]
    seeds = range(FIRST_SEEDS.get(plant.name, 0), 30)
    reports = (run(disaster, hosts, seed=n, history=history, plant=plant.name) for n in seeds)
    found = next(report for report in reports if report.findings)
    assert any(symptom in found.findings[0] for symptom in symptoms.split("|")), found.findings


def test_default_seeds_meet_every_disaster_and_rollback():
    plans = [BatchOptions(("mixed",)).options(seed) for seed in range(300)]
    assert {fault.kind for plan in plans for fault in plan.faults} >= {*DISASTERS, *ROLLBACKS}
    drawn = [plan for plan in plans if "disasters" in plan.subjects]
    assert 25 < len(drawn) < 70
    assert all(set(plan.subjects) == {"mixed", "disasters"} for plan in drawn)
    assert len({plan.hosts for plan in drawn}) > 4 and any(plan.learners for plan in drawn)


def test_disasters_cannot_run_beside_checkers_that_allow_no_loss():
    with pytest.raises(UsageError, match="name it alone"):
        draw_configuration(0, features=["disasters", "stores"])


def test_a_restore_may_lose_only_later_writes_and_those_of_missing_hosts():
    ledger = Ledger(lambda: 0.0, pytest.fail)
    ledger.writes += [
        Write("keys", "strong, before", 1.0, (5, 1)),
        Write("keys", "eventual, before", 1.0, origins="a"),
        Write("keys", "on a missing host", 1.0, origins="c"),
        Write("keys", "after", 3.0, (9, 1)),
    ]
    ledger.on_restore(2.0, missing=("c",))
    assert ledger.required("keys") == ["strong, before", "eventual, before"]
