"""The workload `attempts`: seeds hold, and each injected bug is detected."""

import re

import pytest

from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.seeds import BatchOptions
from quorate.chaos.selftest.subjects.attempts.configuration import ATTEMPTS, draw_options

pytestmark = pytest.mark.slow

MUTANTS = virtual_mutants("attempts")

FINDINGS = {
    "permanent-error-retried": "too many attempts",
    "waiting-counts-as-attempt": "retried early|dead-lettered with attempts left",
    "backoff-skipped": "retried early",
    "crashes-not-counted": "too many attempts",
    "time-follows-wall-clock": "ended early",
    "time-stands-still": "overdue|silent",
}


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize(
    ("hosts", "faults"),
    [
        (1, ("restart_all", "crash_all", "poison")),
        (3, ("transfer_leader", "clock_jump", "poison")),
        (5, ("restart_all", "clock_jump")),
    ],
)
def test_work_ends_and_durations_hold(hosts, faults):
    report = BatchOptions((ATTEMPTS,)).run(draw_options(1, seconds=4, hosts=hosts, faults=faults))
    assert report.verdict == "held", report.findings
    assert report.faults.keys() == set(faults)
    assert report.counts["dead_letters"] and report.counts["durations_ended"] == 7


def test_work_beside_poison_that_is_not_isolated_yet_does_not_run_alone():
    options = draw_options(22, seconds=2, hosts=1, faults=("poison", "restart_all"))
    report = BatchOptions((ATTEMPTS,)).run(options)
    assert report.verdict == "held", report.findings


def test_poison_is_alone_again_after_the_short_attempts_beside_it():
    task = BatchOptions((ATTEMPTS,))
    report = task.run(task.options(2170))
    assert report.verdict == "held", report.findings


@pytest.mark.parametrize("seed", [5001, 5022])
def test_isolated_poison_waits_for_suspects_that_are_not_isolated(seed):
    task = BatchOptions((ATTEMPTS,))
    report = task.run(task.options(seed))
    assert report.verdict == "held", report.findings


def test_no_message_is_claimed_after_a_shutdown_has_begun():
    task = BatchOptions((ATTEMPTS,))
    report = task.run(task.options(2285))
    assert report.verdict == "held", report.findings


@pytest.mark.parametrize("seed", [3142, 3143])
def test_nothing_is_planned_by_the_stale_time_of_a_restarted_host(seed):
    task = BatchOptions((ATTEMPTS,))
    report = task.run(task.options(seed))
    assert report.verdict == "held", report.findings


def test_a_supervisor_keeps_its_backoff_when_its_commit_fails():
    task = BatchOptions((ATTEMPTS,))
    report = task.run(task.options(4036))
    assert report.verdict == "held", report.findings


@pytest.mark.parametrize("seed", [6095, 6113])
def test_stopping_all_hosts_at_once_costs_at_most_one_attempt(seed):
    task = BatchOptions((ATTEMPTS,))
    report = task.run(task.options(seed))
    assert report.verdict == "held", report.findings


@pytest.mark.parametrize("seed", [2262, 2266])
def test_a_start_that_a_wrong_clock_prevents_does_not_count(seed):
    task = BatchOptions((ATTEMPTS,))
    report = task.run(task.options(seed))
    assert report.verdict == "held", report.findings


@pytest.mark.parametrize("plant", MUTANTS, ids=lambda plant: plant.name)
def test_the_injected_bug_is_detected(plant):
    task = BatchOptions((ATTEMPTS,), plant=plant.name)
    findings = (str(task.run(task.options(seed)).findings) for seed in range(10))
    assert any(re.search(FINDINGS[plant.name], found) for found in findings)
