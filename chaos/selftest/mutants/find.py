"""Shows that the chaos tests detect every injected bug.

Each bug runs under its own workload and fault. It counts as found if the verdict is `broken` and
the violation is of a kind that the bug should cause. Without names, all bugs are tested, which
takes about 25 s each. `--table chaos/selftest/mutants/README.md` updates the table of results.
"""

import argparse
import asyncio
import json
import sys
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from quorate.chaos.live.runner import runner
from quorate.chaos.live.runner.options import RunOptions, RunResult
from quorate.chaos.selftest.mutants.catalogue import LIVE_MUTANTS, live_mutant, live_path
from quorate.chaos.selftest.mutants.mutant import LiveTest
from quorate.consistency.check.jsonl import load
from quorate.consistency.check.verdict import Anomaly

SECONDS_S = 12.0
CALM_S = 2.0
TABLE_BEGIN, TABLE_END = "<!-- found -->", "<!-- /found -->"


@dataclass(frozen=True, slots=True)
class Detection:
    """The result of one test with an injected bug."""

    plant: str
    workload: str
    nemesis: str
    seed: int
    verdict: str
    kinds: list[str]
    first_s: float | None
    """Seconds from the first operation until the first counterexample was complete. None if only a
    host detected the bug.
    """
    operations: int
    known: bool
    notes: list[str]
    folder: str

    @property
    def found(self) -> bool:
        return self.verdict == "broken" and self.known


async def detect(name: str, test: LiveTest, *, seed: int, seconds: float, folder: str) -> Detection:
    """Run one test with the injected bug."""
    options = RunOptions(
        workload=test.workload,
        nemesis=test.nemesis,
        seconds=seconds,
        seed=seed,
        folder=folder,
        plant=live_path(name),
        settings=test.settings,
        calm_s=CALM_S,
        report=False,
    )
    return evaluated(name, test, seed, await runner.run(options))


def evaluated(name: str, test: LiveTest, seed: int, result: RunResult) -> Detection:
    """Summarize whether and how a test detected the bug."""
    anomalies = [anomaly for verdict in result.verdicts for anomaly in verdict.anomalies]
    known = [one for one in anomalies if is_known(test, one)]
    return Detection(
        name,
        test.workload,
        test.nemesis,
        seed,
        result.verdict,
        sorted({anomaly.kind for anomaly in known or anomalies}),
        first_seen(known, result.folder / "history.jsonl"),
        result.operations,
        bool(known),
        list(result.notes),
        str(result.folder),
    )


def is_known(test: LiveTest, anomaly: Anomaly) -> bool:
    """Return whether the anomaly is one that the bug should cause."""
    text = f"{anomaly.kind}: {anomaly.text}"
    return any(word in text for word in test.finds)


def first_seen(anomalies: Iterable[Anomaly], history: Path) -> float | None:
    """Seconds from the first operation of the history until the first anomaly was complete."""
    ends: list[float] = []
    for anomaly in anomalies:
        moments = [op.start if op.end is None else op.end for op in anomaly.operations]
        if moments:
            ends.append(max(moments))
    if not ends:
        return None
    with history.open("rb") as lines:
        began = load(lines).operations[0].start
    return round((min(ends) - began) / 1e9, 1)


def row(found: Detection) -> str:
    """A row of the table in README.md."""
    first = "a host stopped itself" if found.first_s is None else f"{found.first_s:.1f}"
    _, test = LIVE_MUTANTS[found.plant]
    kinds = ", ".join(f"`{kind}`" for kind in found.kinds)
    where = found.workload.rpartition("mutants.")[2], found.nemesis
    cells = (f"`{found.plant}`", test.description, *where, first, kinds, str(found.seed))
    return f"| {' | '.join(cells)} |"


HEAD = (
    "| injected bug | description | workload | nemesis | seconds to the first counterexample | "
    "found as | seed |",
    "|---|---|---|---|---|---|---|",
)


def write_table(page: Path, all_found: Iterable[Detection]) -> None:
    """Update the table between the page's markers, keeping the rows of other bugs."""
    text = page.read_text(encoding="utf-8")
    before, _, rest = text.partition(TABLE_BEGIN)
    old, _, after = rest.partition(TABLE_END)
    rows = {line.split("`")[1]: line for line in old.splitlines() if line.startswith("| `")}
    rows.update({one.plant: row(one) for one in all_found if one.found})
    ordered = [rows[name] for name in LIVE_MUTANTS if name in rows]
    table = "\n".join((*HEAD, *ordered))
    page.write_text(f"{before}{TABLE_BEGIN}\n{table}\n{TABLE_END}{after}", encoding="utf-8")


def main(arguments: list[str] | None = None) -> int:
    """Run the command. Return 0 if every requested bug was found."""
    parser = argparse.ArgumentParser(
        prog="quorate.chaos.selftest.mutants.find", description=__doc__
    )
    parser.add_argument("names", nargs="*")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--tries", type=int, default=1, help="seeds to try until it is found")
    parser.add_argument("--seconds", type=float, default=SECONDS_S)
    parser.add_argument("--folder", default="runs")
    parser.add_argument("--table", help="a Markdown file whose table of results is updated")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args(arguments)
    seen: list[Detection] = []
    for name, (_, test) in [(name, live_mutant(name)) for name in options.names or LIVE_MUTANTS]:
        for seed in range(options.seed, options.seed + options.tries):
            work = detect(name, test, seed=seed, seconds=options.seconds, folder=options.folder)
            one = asyncio.run(work)
            print(json.dumps(asdict(one)) if options.json else line_of(one), flush=True)
            if one.found or seed == options.seed + options.tries - 1:
                seen.append(one)
                break
        if options.table:
            write_table(Path(options.table), seen)
    missed = [one.plant for one in seen if not one.found]
    print(f"{len(seen) - len(missed)} of {len(seen)} found" + _listed(missed))
    return 1 if missed else 0


def line_of(found: Detection) -> str:
    """Format a result as a progress line."""
    word = "found" if found.found else "NOT FOUND"
    first = "" if found.first_s is None else f" after {found.first_s:.1f} s"
    more: Any = "" if found.found else f" {'; '.join(found.notes)[:300]} ({found.folder})"
    return (
        f"{word}: {found.plant} under {found.workload} x {found.nemesis}{first}: {found.verdict}, "
        f"{', '.join(found.kinds)}, {found.operations} operations{more}"
    )


def _listed(names: list[str]) -> str:
    return "; not found: " + ", ".join(names) if names else ""


if __name__ == "__main__":
    sys.exit(main())
