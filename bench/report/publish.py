"""Writes the figures of `python -m quorate.bench.measure` into the README and the manual.

A test checks that the pages match the result file.
"""

import argparse
import re
import sys
import textwrap
from collections.abc import Callable, Iterable
from itertools import groupby
from pathlib import Path
from typing import Any

from quorate.bench import plots, results_file
from quorate.bench.report import adapter_tables, tradeoffs
from quorate.bench.report.blocks import Block, Prose, as_markdown
from quorate.bench.report.columns import number
from quorate.bench.report.document import was_busy
from quorate.bench.report.figures import TITLES, figures_table
from quorate.bench.report.headline import (
    clients_blocks,
    long_loads_table,
    operations_blocks,
    realistic_blocks,
    scaling_tables,
)
from quorate.bench.report.lookup import OURS, at, find, metric
from quorate.bench.report.sections import overload_blocks
lazy from quorate.bench.plots import style, tradeoff

ROOT = Path(__file__).resolve().parents[2]
RESULT = ROOT / "bench/results/published.json"
BENCHMARKS = (
    *("headline", "client_calls", "realistic", "langgraph", "celery", "scaling"),
    *("tradeoffs", "failover", "agents_failover", "overload"),
)
"""The benchmarks that the result file must contain."""
PEER_RATIOS = (
    *("write_vs_etcd", "writes_vs_etcd", "job_vs_redis", "jobs_vs_redis", "jobs_vs_waitaof"),
    "publishes_vs_redis",
)
"""The figures that the manual shows. `quorate bench report` shows all."""
LINE_CHARACTERS = 100
BUSY = "The machine was busy with other work."
VERSIONS = {
    "etcd": "etcd.configuration.version",
    "Redis": "redis.configuration.version",
    "Celery": "celery.configuration.version",
    "DBOS": "dbos-postgres.configuration.version",
    "LangGraph": "langgraph-client.configuration.version",
    "PostgreSQL": "langgraph-postgres.configuration.database",
}
"""Where the `systems` of a run have the version of each peer."""

Run = dict[str, Any]


def _paragraph(text: str) -> Prose:
    """Wrap a paragraph, keeping each figure on one line with the word before it and its unit."""
    joined = re.sub(r" ([\d.,]+) (?=(?:m?s|us)\b)", "\0\\1\0", text)
    lines = textwrap.wrap(joined, LINE_CHARACTERS, break_on_hyphens=False)
    return Prose([line.replace("\0", " ") for line in lines])


def _setup(run: Run) -> list[Block]:
    machine = run["machine"]
    peers = ", ".join(
        f"{title} {version}"
        for title, path in VERSIONS.items()
        for version in re.findall(r"\d+\.[\d.]+", at(run["systems"], path) or "")[:1]
    )
    repeats = sorted(
        (setup["commit"], setup["python"], name) for name, setup in run.get("repeats", {}).items()
    )
    repeated = "".join(
        f" {', '.join(f'`{name}`' for *_, name in names)} measured commit `{commit}` on {python}."
        for (commit, python), names in groupby(repeats, lambda repeat: repeat[:2])
        if commit != run["commit"]
    )
    text = (
        f"The machine had {machine['cores']} {machine['cpu']} cores, and a 4 KiB `fdatasync` took "
        f"{machine['disk']['fdatasync_4k_p50_us']:.0f} us (p50) on {machine['filesystem']}. The "
        f"run measured commit `{run['commit']}`, and used {machine['python']}, {peers}."
        f"{repeated} {BUSY if was_busy(machine) else ''}"
    )
    return [_paragraph(text)]


def _headline(run: Run) -> list[Block]:
    table = long_loads_table(run["results"]["realistic"])
    return [table, Prose([BUSY] if was_busy(run["machine"]) else [])]


def _recovery(run: Run) -> list[Block]:
    writes = run["results"]["failover"]
    agents = find(at(run["results"], "agents_failover.kills"), system=OURS)
    text = (
        f"After `kill -9` of the leader, writes resume in {writes['ms']['median']:.0f} ms (median "
        f"of {writes['kills']} kills) and {writes['ms']['max']:.0f} ms at worst. The "
        f"{number(agents['agents'] // agents['kills'])} agents of a killed host answer again after "
        f"{agents['back_ms']['p99'] / 1000:.2f} s (99th percentile, {agents['kills']} kills)."
    )
    return [_paragraph(text)]


def _tradeoffs(run: Run) -> list[Block]:
    found = run["results"]["tradeoffs"]
    text = (
        f"The setup is {tradeoffs.setup(found)}. The load is {found['repetitions']} repetitions of "
        f"{found['seconds']:g} s, with {found['in_flight']:,} calls in flight for the throughput. "
        f"During a partition, a call has {found['deadline_s']:g} s to succeed. The figures are "
        "from the run that [Benchmarks](../reference/benchmarks.md) describes."
    )
    return [tradeoffs.table(found), _paragraph(text)]


def _peer_ratios(run: Run) -> list[Block]:
    return [figures_table({key: run["results"]["figures"][key] for key in PEER_RATIOS})]


def _scaling(run: Run) -> Iterable[Block]:
    rows = run["results"]["scaling"]
    return scaling_tables(rows, cpu_roles=("leader", "total"), bytes_roles=("leader",))


def _of(name: str, blocks: Callable[[Any], Iterable[Block]]) -> Callable[[Run], Iterable[Block]]:
    return lambda run: blocks(run["results"][name])


PARTS: dict[str, dict[str, Callable[[Run], Iterable[Block]]]] = {
    "README.md": {"HEADLINE": _headline, "RECOVERY": _recovery},
    "docs/reference/benchmarks.md": {
        "SETUP": _setup,
        "REALISTIC": _of("realistic", realistic_blocks),
        "OPERATIONS": _of("headline", operations_blocks),
        "CLIENTS": _of("client_calls", clients_blocks),
        "FIGURES": _peer_ratios,
        "LANGGRAPH": _of("langgraph", adapter_tables.langgraph_blocks),
        "CELERY": _of("celery", adapter_tables.celery_blocks),
        "RECOVERY": _recovery,
        "OVERLOAD": _of("overload", overload_blocks),
    },
    "docs/reference/scaling.md": {"SCALING": _scaling},
    "docs/guide/consistency-levels.md": {"TRADEOFFS": _tradeoffs},
}
"""The generated parts of each page, by the name in their marks."""


def read_run(path: Path) -> Run:
    """Read a result file.

    Raises:
        WrongResult: The file is unreadable, or lacks a benchmark or a figure.
    """
    run = results_file.read(path)
    found = run["results"]
    lacks = [name for name in BENCHMARKS if name not in found or at(found[name], "missing")]
    lacks += [key for key in TITLES if not metric(found, f"figures.{key}.value") >= 0]
    lacks += [*run["failed"], *(["its end"] if run["interrupted"] else [])]
    if lacks:
        raise results_file.WrongResult(f"{path} lacks {', '.join(lacks)}: measure again")
    return run


def placed(page: str, part: str, name: str) -> str:
    """Return the page with the part of this name replaced. Raises `ValueError` if it has none."""
    mark = re.compile(rf"(<!-- {name}: begin[^>]*-->\n).*?(\n<!-- {name}: end -->)", re.DOTALL)
    if mark.search(page) is None:
        raise ValueError(f"the page has no part {name}")
    return mark.sub(lambda found: found[1] + part.rstrip() + found[2], page)


def pages(run: Run) -> dict[Path, str]:
    """Return the text of each page, with the figures of `run` in place."""
    texts: dict[Path, str] = {}
    for page, parts in PARTS.items():
        text = (ROOT / page).read_text(encoding="utf-8")
        for name, blocks in parts.items():
            text = placed(text, as_markdown(blocks(run)), name)
        texts[ROOT / page] = text
    return texts


def main() -> int:
    """Update the pages. The exit code is 2 without matplotlib or with an unusable result file."""
    argparse.ArgumentParser("python -m quorate.bench.report.publish").parse_args()
    if not plots.available():
        print(plots.HOW_TO_INSTALL, file=sys.stderr)
        return 2
    try:
        run = read_run(RESULT)
    except results_file.WrongResult as error:
        print(error, file=sys.stderr)
        return 2
    figure = style.drawn(tradeoff.picture, run["results"])
    assert figure is not None
    picture = {ROOT / "docs/images/tradeoffs.svg": style.as_svg(figure, "tradeoffs")}
    for path, text in (pages(run) | picture).items():
        path.write_text(text, encoding="utf-8")
        print(path.relative_to(ROOT))
    return 0


if __name__ == "__main__":
    sys.exit(main())
