"""Steps of runs: how they are counted, and a DBOS that is not there."""

import asyncio
import dataclasses
import shutil
from pathlib import Path

import pytest

from quorate.bench.__main__ import main
from quorate.bench.cases import QUESTIONS
from quorate.bench.cases.context import Context
from quorate.bench.load.durable_runs import whole_runs
from quorate.bench.systems import dbos, postgres

pytestmark = pytest.mark.processes


def test_the_window_ends_with_the_last_run() -> None:
    now_ns = 0

    async def run(_: int) -> None:
        nonlocal now_ns
        now_ns += 2_000_000_000

    load = asyncio.run(whole_runs(run, 1, 3.0, lambda: now_ns))
    assert (load.ops, load.window_s) == (40, 4.0)
    assert load.latency.percentile(50) == pytest.approx(100e6, rel=0.01)


@pytest.mark.parametrize(("question", "named"), [("realistic", True), ("agents_failover", False)])
def test_a_missing_dbos_is_named_where_it_would_be_asked(
    question: str, named: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def ask(context: Context) -> None:
        pass

    kind = dbos.DbosPostgres
    monkeypatch.setitem(QUESTIONS, question, ask)
    monkeypatch.setattr(shutil, "which", lambda name: name if name == "cc" else None)
    monkeypatch.setattr(postgres, "postgres_folder", Path)
    monkeypatch.setattr(kind, "peer", dataclasses.replace(kind.peer, pythons=("3.0",)))
    assert main(["run", "--only", question, "--systems", "dbos-postgres", "--seconds", "0.01"]) == 0
    assert ("dbos-postgres: skipped: dbos needs Python" in capsys.readouterr().out) == named
