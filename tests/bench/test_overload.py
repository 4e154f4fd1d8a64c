"""The overload benchmark: what its generator counts, its ratios, and a tiny run on real hosts."""

import asyncio
import math
import subprocess
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate.bench import results_file
from quorate.bench.cases.overload import IN_FLIGHT, relative_to
from quorate.bench.load.open_loop import IN_FLIGHT_MAX_OPS
from quorate.bench.load.overload import offer
from quorate.bench.plan import QUICK
from quorate.bench.plots import case_plots, style
from quorate.bench.report.blocks import as_markdown
from quorate.bench.report.sections import overload_blocks
from quorate.chaos.virtual.cluster import run
from tests.bench.support import ENV, bench, running_below

pytestmark = pytest.mark.processes


def offered(operation: Callable[[int], Awaitable[object]], per_s: float) -> dict[str, Any]:
    """Offer a load in virtual time, with a warm-up of 2 s and a window of 2 s."""

    async def scenario() -> dict[str, Any]:
        loop = asyncio.get_running_loop()
        began = loop.time()
        load = await offer(
            operation, per_s=per_s, warmup_s=2, seconds=2, clock_ns=lambda: int(loop.time() * 1e9)
        )
        assert loop.time() - began == pytest.approx(4, abs=0.01)
        return load

    return run(scenario())


def results() -> dict[str, Any]:
    """A load below the capacity, one with refusals, and one without any successful call."""
    loads: list[tuple[float, float, float, dict[str, int], int]] = [
        (0.5, 100.0, 2e3, {}, 0),
        (2, 180.0, 4e6, {"MailboxFull": 900, "Timeout": 100}, 900),
        (10, 0.0, math.nan, {"OutcomeUnknown": 9000}, 0),
    ]
    rows = [
        {"operation": "kv.put", "factor": factor}
        | relative_to(
            200.0,
            {"offered_per_s": 190 * factor, "ops_per_s": rate, "p99_us": p99_us}
            | {"failures": failures, "overloaded": overloaded},
        )
        for factor, rate, p99_us, failures, overloaded in loads
    ]
    return {"overload": {"rows": rows}}


def test_goodput_excludes_the_backlog_that_is_left_after_the_window() -> None:
    server = asyncio.Lock()

    async def call(n: int) -> None:
        async with server:
            served = asyncio.Event()
            asyncio.get_running_loop().call_later(0.01, served.set)
            await served.wait()

    load = offered(call, 200)
    assert load["offered_per_s"] == pytest.approx(200, abs=1)
    assert load["ops_per_s"] == pytest.approx(100, abs=1)
    assert load["p99_us"] == pytest.approx(2e6, rel=0.02)  # due after 2 s, answered after 4 s
    assert load["failures"] == {}


def test_arrivals_continue_however_many_calls_are_unanswered() -> None:
    load = offered(lambda n: asyncio.Event().wait(), IN_FLIGHT_MAX_OPS)
    assert load["offered_per_s"] == pytest.approx(IN_FLIGHT_MAX_OPS, rel=0.01)
    assert load["ops_per_s"] == 0
    assert math.isnan(load["p99_us"])


def test_failures_are_counted_by_class_and_subclasses_count_as_overloaded() -> None:
    kinds = (quorate.Overloaded, quorate.MailboxFull, TimeoutError, TimeoutError)

    async def call(n: int) -> None:
        raise kinds[n % len(kinds)]("no")

    load = offered(call, 100)
    expected = {"Overloaded": 50, "MailboxFull": 50, "TimeoutError": 100}
    assert load["failures"] == pytest.approx(expected, abs=1)
    assert load["overloaded"] == pytest.approx(100, abs=1)


def test_the_table_shows_shares_and_a_dash_where_there_is_no_figure() -> None:
    assert as_markdown(overload_blocks(results()["overload"])).splitlines()[2:] == [
        "| kv.put, 0.5 times | 200 | 95 | 50 | 2.00 | 0 | - |",
        "| kv.put, 2 times | 200 | 380 | 90 | 4,000 | 1,000 | 90 |",
        "| kv.put, 10 times | 200 | 1,900 | 0 | - | 9,000 | 0 |",
    ]


def test_the_plot_uses_the_load_that_was_really_offered() -> None:
    figure: Any = style.drawn(case_plots.overload, results())
    goodput, latency = (axes.lines[0].get_xydata().tolist() for axes in figure.axes)
    assert goodput == [[0.475, 50], [1.9, 90], [9.5, 0]]
    assert latency == [[0.475, 2], [1.9, 4000]]
    assert case_plots.overload({"overload": {"missing": "no Toxiproxy", "rows": []}}) is None


@pytest.mark.heavy(covered_by="test_a_tiny_run_answers_and_leaves_nothing")
def test_a_tiny_run_measures_every_load_and_leaves_nothing(tmp_path: Path) -> None:
    data, out = tmp_path / "data", tmp_path / "result.json"
    data.mkdir()
    done = subprocess.run(
        bench("--only", "overload", "--data", str(data), "--json", str(out)),
        env=ENV,
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    overload = results_file.read(out)["results"]["overload"]
    if "missing" in overload:
        pytest.skip(overload["missing"])
    assert [(row["operation"], row["factor"]) for row in overload["rows"]] == [
        (operation, factor) for operation in IN_FLIGHT for factor in QUICK.overload_factors
    ]
    assert all(row["capacity_per_s"] > 0 for row in overload["rows"])
    assert "Goodput (% of capacity)" in done.stdout
    assert list(data.iterdir()) == []
    assert running_below(data) == []
