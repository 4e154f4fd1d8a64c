"""Steps of runs: how they are counted and shown, and a DBOS that is not there."""

from __future__ import annotations

import asyncio
import dataclasses
from typing import Any

import pytest

from quorate.bench.__main__ import main
from quorate.bench.load.durable_runs import whole_runs
from quorate.bench.report.sections import _steps
from quorate.bench.systems import dbos

pytestmark = pytest.mark.processes


def test_the_window_ends_with_the_last_run() -> None:
    now_ns = 0

    async def run(_: int) -> None:
        nonlocal now_ns
        now_ns += 2_000_000_000

    load = asyncio.run(whole_runs(run, 1, 3.0, lambda: now_ns))
    assert (load.ops, load.window_s) == (40, 4.0)
    assert load.latency.percentile(50) == pytest.approx(100e6, rel=0.01)


def test_a_step_stands_beside_a_write_if_that_was_measured() -> None:
    write: dict[str, Any] = {"system": "quorate", "case": "strong write, one caller", "p50_us": 2e3}
    step: dict[str, Any] = {"system": "dbos-sqlite", "case": "step, one caller", "p50_us": 5e3}
    assert next(_steps([step, write])).rows[1] == ("dbos-sqlite: step", "5.00", "2.50", *"----")
    assert next(_steps([step])).rows == [("dbos-sqlite: step", "5.00", *"-----")]


@pytest.mark.parametrize(("question", "named"), [("agents_runs", True), ("agents_calls", False)])
def test_a_missing_dbos_is_named_where_it_would_be_asked(
    question: str, named: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(dbos.Dbos, "peer", dataclasses.replace(dbos.Dbos.peer, pythons=("3.0",)))
    assert main(["run", "--only", question, "--systems", "dbos-sqlite", "--seconds", "0.01"]) == 0
    assert ("dbos-sqlite: skipped: dbos needs Python" in capsys.readouterr().out) == named
