"""Experiments run in virtual time: results, repeatability, generated timelines, injected bugs."""

import json
import os
import re
import sys
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

import pytest

from quorate.chaos.experiment.model import Action, Expectation, Experiment, Operation
from quorate.chaos.experiment.virtual import run_virtual
from quorate.chaos.live.runner.options import RunResult
from quorate.chaos.report import recovery
from quorate.chaos.report.run_data import read_folder
from quorate.chaos.report.run_list import run_of
from quorate.chaos.report.sections import who_section
from quorate.chaos.report.time_buckets import grid
from quorate.chaos.selftest.mutants import catalogue
from quorate.chaos.selftest.mutants.simulated import virtual_path
from quorate.chaos.selftest.mutants.simulator_patches import FOLDER_BUGS
from quorate.hosts.node.datadir import folder as data_folder

pytestmark = pytest.mark.slow

NAMES = ("east", "west", "north", "south", "centre")
FAST = {"heartbeat_s": 0.1, "election_min_s": 0.4, "election_max_s": 0.6}
SEEDS = range(1, 21 if os.environ.get("QUORATE_SOAK") == "1" else 2)
KEPT = Expectation("no-lost-writes", "no acknowledged write is lost")
COUNTER = """
import random, time, uuid
import quorate

class Counter(quorate.Agent):
    async def draw(self) -> str:
        return f"{random.random()} {time.time()} {uuid.uuid4()}"

    async def where(self) -> str:
        return self.host_id
"""


def experiment(
    folder: Path, count: int, duration_s: float, *timeline: Action, **more: Any
) -> Experiment:
    """An experiment in which every host makes strong writes, unless `more` says otherwise."""
    hosts = NAMES[:count]
    writes = (Operation("insert", "strong", hosts, rate=10, store="strong"),)
    made = Experiment(
        "test", folder / "test.toml", dict.fromkeys(hosts, FAST), duration_s, writes, timeline
    )
    return replace(made, **{"expectations": (KEPT,), **more})


def every_level(hosts: tuple[str, ...]) -> tuple[Operation, ...]:
    each: dict[str, Any] = {"hosts": hosts, "rate": 4.0, "clients": 1, "keys": 1}
    return (
        *(
            Operation("write", level, store=level, value_bytes=40, **each)
            for level in ("strong", "session", "eventual", "crdt")
        ),
        Operation("insert", "eventual", store="eventual", **each),
        Operation("read", "linearizable", store="strong", **each),
        Operation("read", "session", store="session", **each),
        Operation("read", "bounded", store="eventual", staleness_s=0.3, **each),
        Operation("read", "local", store="crdt", **each),
    )


def generated(rng: Random, hosts: tuple[str, ...]) -> list[Action]:
    """Overlapping faults that can all be applied, because no host has two process faults."""
    actions: list[Action] = []
    for host in rng.sample(hosts, min(2, len(hosts))):
        kind: Any = rng.choice(("kill", "stop", "restart", "pause"))
        actions.append(Action(kind, rng.uniform(0.5, 2), rng.uniform(0.2, 1.5), (host,)))
    for _ in range(3 if len(hosts) > 1 else 0):
        kind = rng.choice(("isolate", "partition", "cut", "latency"))
        one, other = rng.sample(hosts, 2)
        action = Action(kind, rng.uniform(0.5, 2), rng.uniform(0.2, 2), delay_s=0.05, jitter_s=0.02)
        groups = ((one,), ("others" if kind == "partition" else other,))
        targets: Any = {"hosts": (one,)} if kind == "isolate" else {"groups": groups}
        actions.append(replace(action, **targets))
    return sorted(actions, key=lambda action: action.at_s)


def run(made: Experiment, **how: Any) -> RunResult:
    return run_virtual(made, folder=made.path.parent / "runs", **{"report": False, **how})


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("count", [1, 3, 5])
def test_every_level_keeps_its_guarantee_under_generated_timelines(
    tmp_path: Path, count: int, seed: int
) -> None:
    hosts = NAMES[:count]
    actions = generated(Random(f"{count} {seed}"), hosts)
    result = run(experiment(tmp_path, count, 4, *actions, operations=every_level(hosts), seed=seed))
    assert result.verdict == "held", result.text()
    checked = {verdict.model for verdict in result.verdicts}
    assert checked == {"durability", "register", "session", "staleness"}
    assert result.faults == len(actions)
    served = {call.level for call in read_folder(result.folder).calls if call.outcome == "ok"}
    assert served >= {one.level for one in every_level(hosts)}


def test_a_seed_repeats_its_run_and_the_report_says_what_the_faults_mean(tmp_path: Path) -> None:
    made = experiment(tmp_path, 3, 2.5, Action("isolate", 0.5, 1.5, ("leader",)))
    eager = {**FAST, "election_min_s": 0.31, "election_max_s": 0.35}
    patient = {**FAST, "election_min_s": 0.9, "election_max_s": 1.0}
    made = replace(made, hosts={"east": patient, "west": patient, "north": eager})
    results = [run(made, report=True), run(made), run(replace(made, seed=2))]
    first, again, other = ((one.folder / "history.jsonl").read_text() for one in results)
    assert first == again != other
    [fault] = read_folder(results[0].folder).faults
    assert (fault.begin, fault.end) == pytest.approx((0.5, 2.0), abs=0.01)
    assert fault.more["text"] == "isolate the leader (north)"
    assert results[0].report is not None
    assert "isolate the leader (north)" in results[0].report.read_text()
    assert json.loads((results[0].folder / "run.json").read_text())["virtual"] is True


@pytest.mark.parametrize(
    ("plant", "level"),
    [
        *(("S6", "strong"), ("acknowledges-before-fsync", "strong")),
        *(("folder-dropped-at-start", "strong"), ("stores-dropped-at-start", "eventual")),
        *(("updates-skipped", "eventual"), ("updates-skipped", "crdt")),
    ],
)
def test_an_injected_bug_is_caught_as_a_lost_write(tmp_path: Path, plant: str, level: str) -> None:
    writes = (Operation("write", level, NAMES[:3], rate=20, store=level, keys=100),)
    actions = Action("isolate", 0.5, 1, ("leader",)), Action("kill", 2, 0.2, ("all",))
    result = run(experiment(tmp_path, 3, 3, *actions, operations=writes), plant=virtual_path(plant))
    assert result.verdict == "broken", result.text()
    assert "lost-write" in result.verdicts[0].kinds, result.text()
    assert result.expectations[0]["verdict"] == "broken"


def test_each_bug_in_the_real_data_folder_has_a_simulated_form() -> None:
    simulated = {mutant.name for mutant in catalogue.virtual_mutants()}
    assert FOLDER_BUGS.keys() == {
        name
        for name, (mutant, _) in catalogue.LIVE_MUTANTS.items()
        if name not in simulated and any(owner is data_folder for owner, _, _ in mutant.changes)
    }


def test_the_report_counts_each_call_once_and_a_dead_host_as_unavailable(tmp_path: Path) -> None:
    writes = (Operation("insert", "eventual", NAMES[:3], rate=10, store="eventual"),)
    kill = Action("kill", 3, 5, ("followers",))
    record = read_folder(run(experiment(tmp_path, 3, 12, kill, operations=writes)).folder)
    begin, end = record.faults[0].begin, max(fault.end for fault in record.faults)
    rows = recovery.served(record.calls, record.faults, record.hosts, record.end_s)
    assert sum(row.made for row in rows) == sum(begin <= c.start < end for c in record.calls) > 0
    assert {(row.fault, row.times) for row in rows} == {("kill", 1)}
    shown = re.search(r"availability: .*?, ([\d.]+)", who_section(record, grid(record.end_s)))
    assert 50 < float(shown[1]) < 62
    assert run_of(record.name, record.run).nemesis == "kill"


def test_a_fault_that_cannot_be_applied_makes_the_run_invalid(tmp_path: Path) -> None:
    kills = [Action("kill", at_s, 1, ("east",), line=7) for at_s in (0.5, 1)]
    result = run(experiment(tmp_path, 1, 2, *kills))
    assert result.verdict == "invalid"
    assert result.notes == ["line 7: kill at 1 s could not be applied: host east is not running"]


def test_restarted_hosts_run_the_users_agents(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "restarted_counter.py").write_text(COUNTER)
    agent = "restarted_counter:Counter"
    calls = (Operation("call", "where", ("east",), rate=10, agent=agent, method="where"),)
    roll = Action("rolling-restart", 0.5, hosts=("all",))
    resumes = Expectation("resumes", "calls resume within 3 s", limit_s=3)
    made = experiment(tmp_path, 3, 5, roll, operations=calls, expectations=(resumes,))
    result = run(made)
    assert result.verdict == "held", result.text()
    record = read_folder(result.folder)
    assert [fault.hosts for fault in record.faults] == [(host,) for host in NAMES[:3]]
    after_s = record.faults[-1].lasts_until(5)
    assert any(call.start > after_s and call.outcome == "ok" for call in record.calls)


def test_agents_that_use_time_and_randomness_repeat_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "drawing_counter.py").write_text(COUNTER)
    calls = (Operation("call", "draw", ("east",), agent="drawing_counter:Counter", method="draw"),)
    made = experiment(tmp_path, 1, 0.5, operations=calls, expectations=())
    results = [run(made), run(made)]
    first, again = ((one.folder / "history.jsonl").read_text() for one in results)
    assert first == again
    assert results[0].operations > 0
    assert results[0].notes == ["nothing was checked: add an expectation"]


def test_ctrl_c_keeps_the_partial_results(tmp_path: Path) -> None:
    def interrupt(_: str) -> None:
        raise KeyboardInterrupt

    result = run(experiment(tmp_path, 1, 60, Action("pause", 1, 1, ("east",))), echo=interrupt)
    assert (result.interrupted, result.verdict, result.exit_code) == (True, "unknown", 130)
    assert result.operations > 0
