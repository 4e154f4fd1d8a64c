"""Writes the current figures from `bench/results` into the README and the manual.

    python -m quorate.bench.report.publish

A test checks that the pages match the result files. A part whose result file is absent is left as
it is.
"""

from __future__ import annotations

import re
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from quorate.bench import plots, results_file
from quorate.bench.report import adapters, tradeoffs
from quorate.bench.report.blocks import Block, Prose, Table, as_markdown
from quorate.bench.report.columns import number
from quorate.bench.report.document import was_busy
from quorate.bench.report.headline import (
    PEER_NAMES,
    latency,
    operations_table,
    rate,
    scaling_tables,
    targets_table,
)
from quorate.bench.report.lookup import OURS, at, find
from quorate.bench.report.page import bullets, placed, version_of
from quorate.bench.report.sections import overload_blocks

ROOT = Path(__file__).resolve().parents[2]
LINE_CHARACTERS = 100
INSTALLS = {"default": "Default install"}
README_ROWS = (
    ("Strong `kv.put`", "default", "kv.put", 1024),
    ("Linearizable `kv.get`", "default", "kv.get", 1024),
    ("Eventual store write", "default", "eventual store write", 1024),
    ("Strong store write", "default", "strong store write", 1024),
    ("Call to an agent (actor) on another host", "default", "remote ask", 200),
    ("Job, from `put` to its result", "default", "job", 192),
)
"""(label, result file, case, callers under load)."""

Runs = dict[str, dict[str, Any]]
"""The result documents, by the name of their file."""


def _paragraph(text: str) -> Prose:
    """Wrap a paragraph, keeping each figure on one line with the word before it and its unit."""
    joined = re.sub(r" ([\d.,]+) (?=(?:m?s|us)\b)", "\0\\1\0", text)
    lines = textwrap.wrap(joined, LINE_CHARACTERS, break_on_hyphens=False)
    return Prose([line.replace("\0", " ") for line in lines])


def _source(runs: Runs, name: str, intro: str = "") -> list[Block]:
    """Describe the machine, the peers and the command of a run."""
    run = runs[name]
    machine = run["machine"]
    versions = ((title, version_of(run["systems"], peer)) for peer, title in PEER_NAMES.items())
    peers = ", ".join(f"{title} {version}" for title, version in versions if version)
    text = (
        f"{intro}`bench/results/{name}.json` was measured on {machine['cores']} {machine['cpu']} "
        f"cores with {machine['python']}{f', {peers}' if peers else ''}. A 4 KiB `fdatasync` took "
        f"{machine['disk']['fdatasync_4k_p50_us']:.0f} us (p50) on {machine['filesystem']}."
        f"{' The machine was busy with other work.' if was_busy(machine) else ''}"
    )
    command = re.sub(r" --json \S+", "", run["command"]).replace("python -m quorate.", "quorate ")
    joined = re.sub(r" (?!--)", "\0", command)  # an option stays on one line with its value
    lines = textwrap.wrap(
        joined, LINE_CHARACTERS - 2, subsequent_indent="    ", break_on_hyphens=False
    )
    return [_paragraph(text), Prose(["```sh", " \\\n".join(lines).replace("\0", " "), "```"])]


def _installs(runs: Runs) -> dict[str, dict[str, Any]]:
    return {title: runs[name]["results"] for name, title in INSTALLS.items() if name in runs}


def _headline(runs: Runs) -> list[Block]:
    rows: list[list[str]] = []
    for title, name, case, callers in README_ROWS:
        if name in runs:
            loads = runs[name]["results"]["headline"]
            many, one = (find(loads, system=OURS, case=case, in_flight=n) for n in (callers, 1))
            rows.append([title, rate(many), latency(one)])
    python = re.findall(r"\d+\.\d+", runs["default"]["machine"]["python"])[0]
    return [
        _paragraph(f"These figures are those of the default install on Python {python}:"),
        Table(("Operation", "Throughput under load", "Median latency, one caller"), rows),
    ]


def _operations(runs: Runs) -> list[Block]:
    plan = runs["default"]["plan"]
    intro = (
        f"A throughput is the median of {plan['repetitions']} repetitions of "
        f"{plan['seconds']:g} s. "
    )
    loads = {title: results["headline"] for title, results in _installs(runs).items()}
    return [operations_table(loads), *_source(runs, "default", intro)]


def _costs(runs: Runs) -> list[Block]:
    return [targets_table(_installs(runs))]


def _failover_figures(runs: Runs) -> tuple[dict[str, Any], dict[str, Any]]:
    results = runs["failover"]["results"]
    return results["failover"], find(at(results, "agents_failover.kills"), system=OURS)


def _recovery(runs: Runs) -> list[Block]:
    writes, agents = _failover_figures(runs)
    return [
        _paragraph(
            f"After `kill -9` of the leader, writes resume in {writes['ms']['median']:.0f} ms "
            f"(median) and {writes['ms']['max']:.0f} ms at worst. Agents take longer: those of a "
            f"killed host answer again after {agents['back_ms']['p99'] / 1000:.2f} s (99th "
            "percentile)."
        )
    ]


def _failover(runs: Runs) -> list[Block]:
    writes, agents = _failover_figures(runs)
    return [
        bullets(
            f"After `kill -9` of the leader, writes resumed in {writes['ms']['median']:.0f} ms "
            f"(p50) and {writes['ms']['max']:.0f} ms at worst\n  ({writes['kills']} kills).",
            f"After `kill -9` of a host with {number(agents['agents'] // agents['kills'])} agents, "
            f"they answered again in {agents['back_ms']['p99'] / 1000:.2f} s (p99, "
            f"{agents['kills']} kills).",
        ),
        *_source(runs, "failover"),
    ]


def _scaling(runs: Runs) -> list[Block]:
    return [*scaling_tables(runs["scaling"]["results"]["scaling"]), *_source(runs, "scaling")]


def _tradeoffs(runs: Runs) -> list[Block]:
    found = runs["tradeoffs"]["results"]["tradeoffs"]
    intro = (
        f"The setup is {tradeoffs.setup(found)}. The load is {found['repetitions']} repetitions of "
        f"{found['seconds']:g} s, with {found['in_flight']:,} calls in flight for the throughput. "
        f"During a partition, a call has {found['deadline_s']:g} s to succeed. "
    )
    return [tradeoffs.table(found), *_source(runs, "tradeoffs", intro)]


def _adapters(runs: Runs) -> list[Block]:
    found, systems = runs["adapters"]["results"], runs["adapters"]["systems"]
    database = at(systems.get("langgraph-postgres"), "configuration.database") or ""
    versions = [f"LangGraph {version_of(systems, 'langgraph-client')}"]
    versions += [f"PostgreSQL {one}" for one in re.findall(r"\d+\.\d+", database)[:1]]
    blocks = [
        *adapters.langgraph_blocks(found["langgraph"]),
        *adapters.celery_blocks(found["celery"]),
    ]
    return [*blocks, *_source(runs, "adapters", f"The run used {' and '.join(versions)}. ")]


def _overload(runs: Runs) -> list[Block]:
    plot = Prose(["![Goodput and p99 latency by offered load](images/overload.svg)"])
    table = overload_blocks(runs["overload"]["results"]["overload"])
    return [*table, plot, *_source(runs, "overload")]


def _draw_plots(runs: Runs) -> None:
    from quorate.bench.plots import more_pictures, style, tradeoff

    for name, draw in (("tradeoffs", tradeoff.picture), ("overload", more_pictures.overload)):
        if name in runs and (figure := style.drawn(draw, runs[name]["results"])):
            path = f"docs/images/{name}.svg"
            (ROOT / path).write_text(style.as_svg(figure, name), encoding="utf-8")
            print(path)


class Part(NamedTuple):
    """A generated part of a page. `needs` names the result file without which it is skipped."""

    page: str
    name: str
    needs: str
    blocks: Callable[[Runs], list[Block]]


PARTS = (
    Part("README.md", "HEADLINE", "default", _headline),
    Part("README.md", "RECOVERY", "failover", _recovery),
    Part("docs/benchmarks.md", "OPERATIONS", "default", _operations),
    Part("docs/benchmarks.md", "COSTS", "default", _costs),
    Part("docs/benchmarks.md", "FAILOVER", "failover", _failover),
    Part("docs/benchmarks.md", "ADAPTERS", "adapters", _adapters),
    Part("docs/benchmarks.md", "OVERLOAD", "overload", _overload),
    Part("docs/scaling.md", "SCALING", "scaling", _scaling),
    Part("docs/consistency.md", "TRADEOFFS", "tradeoffs", _tradeoffs),
)
BENCHMARKS = {
    "default": ("headline", "waiting"),
    "failover": ("failover", "agents_failover"),
    "scaling": ("scaling",),
    "tradeoffs": ("tradeoffs",),
    "overload": ("overload",),
    "adapters": ("langgraph", "celery"),
}
"""The benchmarks that each result file must contain."""


def read_runs(folder: Path) -> Runs:
    """Read the result files that exist in `folder`.

    Raises:
        WrongResult: A file is unreadable or incomplete, or is from the wrong kind of install.
    """
    runs: Runs = {}
    for name, benchmarks in BENCHMARKS.items():
        path = folder / f"{name}.json"
        if not path.exists():
            continue
        run = runs[name] = results_file.read(path)
        measured = {key for key, found in run["results"].items() if not at(found, "missing")}
        if run["failed"] or run["interrupted"] or not set(benchmarks) <= measured:
            raise results_file.WrongResult(
                f"{path} is not a complete run of {' and '.join(benchmarks)}: measure again"
            )
    return runs


def pages(root: Path, runs: Runs) -> dict[Path, str]:
    """Return the text of each page under `root`, with the figures of `runs` in place."""
    texts: dict[Path, str] = {}
    for part in PARTS:
        path = root / part.page
        if part.needs in runs:
            text = texts.get(path) or path.read_text(encoding="utf-8")
            texts[path] = placed(text, as_markdown(part.blocks(runs)), part.name)
    return texts


def main() -> int:
    """Update the pages. The exit code is 2 without matplotlib or with an unusable result file."""
    if not plots.available():
        print(plots.HOW_TO_INSTALL, file=sys.stderr)
        return 2
    try:
        runs = read_runs(ROOT / "bench" / "results")
    except results_file.WrongResult as error:
        print(error, file=sys.stderr)
        return 2
    for path, text in pages(ROOT, runs).items():
        path.write_text(text, encoding="utf-8")
        print(path.relative_to(ROOT))
    _draw_plots(runs)
    return 0


if __name__ == "__main__":
    sys.exit(main())
