"""Expectations are decided correctly for histories written by hand."""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from quorate.chaos.experiment.expectations import evaluate
from quorate.chaos.experiment.model import Experiment, Operation
from quorate.chaos.experiment.parse_expectations import parse_expectation
from quorate.chaos.report.run_data import recorded
from quorate.consistency.check.verdict import Anomaly, Verdict

pytestmark = pytest.mark.slow

HOSTS = ("a", "b", "c")
ISOLATE_A = {"name": "isolate", "pairs": [list(pair) for pair in ("ab", "ba", "ac", "ca")]}
DEAF_A = {"name": "cut", "kinds": ["black_hole"], "pairs": [["b", "a"], ["c", "a"]]}
KILL_A = {"name": "kill", "hosts": ["a"]}
KILL_AB = {"name": "kill", "hosts": ["a", "b"]}
NARROW_A = {**ISOLATE_A, "name": "bandwidth", "kinds": ["narrow"]}
NARROW_ALL = {**NARROW_A, "pairs": [*ISOLATE_A["pairs"], ["b", "c"], ["c", "b"]]}
SLOW_DISK_A = {"name": "slow-disk", "hosts": ["a"], "sync_delay_s": 1.0}
RESUME = "strong writes resume within 2 s"
Failing = Mapping[str, tuple[float, float]]


def decided(
    text: str,
    fault: Mapping[str, Any] | None = None,
    failing: Failing | None = None,
    verdicts: Sequence[Verdict] = (),
    *,
    from_s: float = 2.0,
    until_s: float = 6.0,
    calls: int = 100,
) -> str:
    """Decide for 10 s of writes that take 10 ms, with a fault from `from_s` to `until_s`."""
    level = "eventual" if "eventual" in text else "strong"
    events: list[dict[str, Any]] = []
    for tick in range(calls):
        for host in HOSTS:
            begin, end = (failing or {}).get(host, (0, 0))
            call = {"process": f"{host}.1/0", "f": "write", "level": level, "host": host}
            outcome = "fail" if begin <= tick / 10 < end else "ok"
            events.append({**call, "type": "invoke", "time": 100 + tick / 10})
            events.append({**call, "type": outcome, "time": 100.01 + tick / 10})
    phases = (("begin", 100 + from_s), ("end", 100 + until_s)) if fault else ()
    record = recorded(
        "run",
        json.dumps({"timeline": [100.0, 110.0]}),
        [json.dumps(event) + "\n" for event in sorted(events, key=lambda event: event["time"])],
        [json.dumps({**(fault or {}), "phase": phase, "t": t}) for phase, t in phases],
    )
    mix = (Operation("write", level, HOSTS, rate=10, clients=1),)
    expected = (parse_expectation(text, HOSTS),)
    experiment = Experiment("x", Path(), {host: {} for host in HOSTS}, 10, mix, (), expected)
    (found,) = evaluate(experiment, record, verdicts)
    return f"{found['verdict']}: {found['reason']}"


@pytest.mark.parametrize(
    ("text", "fault", "failing", "wanted"),
    [
        (RESUME, ISOLATE_A, {"a": (2, 6), "b": (2, 3)}, "held: at worst, strong writes on host b"),
        (RESUME, DEAF_A, {"a": (2, 7)}, "held: at worst, strong writes on host a stopped for 1 s"),
        (RESUME, KILL_A, {"a": (2, 6)}, "held: no outage"),
        (
            RESUME,
            ISOLATE_A,
            {"b": (2, 5)},
            "broken: strong writes on host b stopped for 3 s from 2",
        ),
        (
            RESUME,
            ISOLATE_A,
            {"a": (2, 9)},
            "broken: strong writes on host a stopped for 3 s from 6",
        ),
        (RESUME, KILL_AB, dict.fromkeys(HOSTS, (2, 6)), "broken"),
        (RESUME, ISOLATE_A, {"b": (9, 10)}, "unknown: strong writes on host b"),
        (RESUME, NARROW_A, {"a": (2, 6)}, "held: no outage"),
        (RESUME, NARROW_A, {"b": (2, 6)}, "broken"),
        (RESUME, NARROW_ALL, {"a": (2, 6)}, "broken"),
        ("eventual writes never stop", NARROW_A, {"a": (2, 6)}, "broken"),
        (RESUME, SLOW_DISK_A, {"a": (2, 8.5)}, "held: at worst, strong writes on host a"),
        (RESUME, SLOW_DISK_A, {"a": (2, 9.5)}, "broken"),
        (RESUME, None, {}, "unknown: there was no fault"),
        ("strong writes on a resume within 2 s", ISOLATE_A, {"a": (2, 6)}, "broken"),
        ("writes resume within 50 ms", ISOLATE_A, {"b": (2, 2.1)}, "broken"),
        ("eventual writes never stop", ISOLATE_A, {"a": (2, 6)}, "broken"),
        ("eventual writes never stop", KILL_A, {"a": (2, 6)}, "held"),
        ("eventual writes never stop", KILL_A, {"b": (3, 3.1)}, "broken: 1 of"),
        ("eventual writes never stop", None, {}, "held"),
        ("100% of writes take less than 11 ms", ISOLATE_A, {"a": (2, 6)}, "held"),
        ("50% of writes take less than 9 ms", None, {}, "broken: 0 of 300"),
        ("99% of writes take less than 1 s", None, {"b": (2, 2.3)}, "held: 297 of 300"),
        ("99% of writes take less than 1 s", None, {"b": (2, 2.4)}, "broken: 296 of 300"),
    ],
)
def test_outage_and_latency_expectations_get_the_right_verdict(
    text: str, fault: Any, failing: Failing, wanted: str
) -> None:
    assert decided(text, fault, failing).startswith(wanted)


def test_a_minority_that_lasts_to_the_end_is_excused() -> None:
    assert decided(RESUME, ISOLATE_A, {"a": (2, 10)}, until_s=10).startswith("held")


@pytest.mark.parametrize("calls", [0, 10], ids=["no calls", "no calls during the fault"])
@pytest.mark.parametrize("text", [RESUME, "writes never stop", "9% of writes take less than 1 s"])
def test_nothing_to_check_is_not_a_pass(text: str, calls: int) -> None:
    assert decided(text, ISOLATE_A, calls=calls).startswith("unknown")


def test_a_fault_just_before_the_end_proves_nothing() -> None:
    assert "raise `duration`" in decided("writes never stop", ISOLATE_A, from_s=9.8, until_s=10)


def test_a_checker_decides_about_lost_writes() -> None:
    text = "no acknowledged write is lost"
    held = Verdict("held", "durability", 1)
    lost = Verdict("broken", "durability", 1, [Anomaly("lost-write", "x is gone")])
    assert decided(text, verdicts=[held]).startswith("held: all 300")
    assert decided(text, verdicts=[lost]) == "broken: x is gone"
    assert decided(text, verdicts=[held], calls=0).startswith("unknown")
    assert decided(text).startswith("unknown")
    assert decided("replicas converge", verdicts=[lost]).startswith("unknown")
