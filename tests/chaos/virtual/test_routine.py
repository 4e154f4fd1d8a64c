"""The subject `routine`: seeded runs, its injected bug, and what its checker notices."""

import logging
import os
from dataclasses import replace

import pytest

from quorate.chaos.selftest.seeds import BatchOptions
from quorate.chaos.selftest.subjects.routine.operations import OPERATIONS
from quorate.chaos.selftest.subjects.routine.subject import draw_options
from quorate.chaos.virtual.nemesis import FaultSpec
from quorate.core.coordination.kv import KV
from quorate.core.errors import Timeout
from quorate.hosts.node.health import status
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.queues.handler_runner import Worker

pytestmark = pytest.mark.slow

BATCH = BatchOptions(("routine",))
SEEDS = range(30 if os.environ.get("QUORATE_SOAK") else 1)


def without_order(options):
    """Leave out the subject `order` and dormant agents, which would shift a pinned seed."""
    return replace(options, subjects=("routine",), more={"dormant": False})


def short_run(*operations, hosts=3):
    faults = tuple(FaultSpec(8.0, operation, 1) for operation in operations)
    return replace(without_order(draw_options(1, hosts=hosts)), faults=faults, seconds=16.0)


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_seed_holds(seed, hosts):
    report = BATCH.run(draw_options(seed, hosts=hosts))
    assert report.verdict == "held", report.findings
    assert report.counts["operations"] >= 3
    assert report.counts["ordered"] >= 20


@pytest.mark.parametrize(
    ("seed", "seconds"),
    [(7100046, 10.0), (7100242, 31.0), (7200047, 10.0), (7300249, 70.0), (7800096, 70.0)],
    ids=[
        "a new member replays old configurations",
        "a host returns as its absence is reported",
        "a host stops again soon after its return",
        "a leader is surveyed just after its removal",
        "a leader stops before it has learnt of its removal",
    ],
)
def test_a_seed_that_found_a_fault_holds(seed, seconds):
    options = without_order(BATCH.options(seed))
    faults = tuple(  # these seeds restart one host at a time
        replace(fault, kind=fault.kind.replace("overlap", "restart"))
        for fault in options.faults
        if fault.at_s < seconds
    )
    report = BATCH.run(replace(options, faults=faults, seconds=seconds))
    assert report.verdict == "held", report.findings


def test_the_seeds_draw_every_operation_and_learners():
    drawn = [BATCH.options(seed) for seed in range(30)]
    assert {fault.kind for options in drawn for fault in options.faults} == set(OPERATIONS)
    assert {(options.hosts, options.learners) for options in drawn} == {
        *((1, 0), (3, 0), (5, 0), (5, 2))
    }


def test_a_drain_that_cancels_steps_is_found():
    batch = replace(BATCH, plant="drain-cancels-steps")
    assert "was cancelled" in batch.run(without_order(batch.options(0))).findings[0]


def test_a_job_without_a_grace_period_is_found(monkeypatch):
    monkeypatch.setattr(Worker, "grace_s", 0.0)
    reports = (BATCH.run(without_order(draw_options(seed, hosts=1))) for seed in range(8))
    finding = next(report.findings[0] for report in reports if report.findings)
    assert finding.startswith("job") and "was cancelled" in finding


def test_a_wrong_answer_of_ok_to_stop_is_found(monkeypatch):
    monkeypatch.setattr(status, "_leaving", lambda _: None)
    assert "ok_to_stop approves" in BATCH.run(short_run("overlap")).findings[0]


def test_a_warning_is_found(monkeypatch):
    async def warn(*_):
        logging.getLogger("quorate").warning("it is about to stop")

    monkeypatch.setattr(Runtime, "announce_stop", warn)
    assert "logged a warning: it is about to stop" in BATCH.run(short_run("restart")).findings[0]


def test_a_failed_call_is_found(monkeypatch):
    async def fail(*_, **__):
        raise Timeout("too slow")

    monkeypatch.setattr(KV, "put", fail)
    assert "failed: Timeout: too slow" in BATCH.run(short_run(hosts=1)).findings[0]
