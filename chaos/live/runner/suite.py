"""Runs every workload under every fault, and writes a table of the results.

Each test has its own seed and process. The table is rewritten after each test, so an interrupted
suite keeps its results. With `resume`, only tests that have not passed are run, and the page lists
their earlier results.
"""

import asyncio
import dataclasses
import json
import zlib
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from quorate.chaos.live.nemesis.schedule import plan_of
from quorate.chaos.live.runner.options import EXIT_CODES, RunOptions, Word
from quorate.chaos.live.runner.output_files import versions
from quorate.chaos.live.runner.progress import Echo, quiet
from quorate.chaos.workloads.catalogue import workload_of
from quorate.core.errors import UsageError

MARKS: dict[Word, str] = {
    "held": "held",
    "broken": "**BROKEN**",
    "unknown": "**unknown**",
    "invalid": "**invalid**",
}
MIXES = ("halves+kill", "one-way,pause", "isolate-leader+clock-jump")
"""The combinations of faults that the full suite runs in addition to single faults."""
REASONS_MAX = 3
REASON_LENGTH = 300
JOBS_MAX = 64


@dataclasses.dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of one test."""

    verdict: Word
    operations: int = 0
    """The number of acknowledged operations."""
    reasons: tuple[str, ...] = ()
    """The reasons why it did not pass."""
    interrupted: bool = False

    @classmethod
    def of(cls, body: Mapping[str, Any]) -> Outcome:
        """Read an outcome from the contents of `run.json`."""
        verdicts = body["verdicts"]
        texts = [f"{one['kind']}: {one['text']}" for v in verdicts for one in v["anomalies"]]
        texts += body["notes"]
        texts += [note for v in verdicts if v["verdict"] == "unknown" for note in v["notes"]]
        reasons = tuple(" ".join(text.split())[:REASON_LENGTH] for text in texts)
        return cls(body["verdict"], body["operations"], reasons, body["interrupted"])

    @property
    def exit_code(self) -> int:
        return 130 if self.interrupted else EXIT_CODES[self.verdict]

    @property
    def text(self) -> str:
        return f"{MARKS[self.verdict]} {self.operations}"

    @property
    def why(self) -> str:
        return "; ".join(self.reasons[:REASONS_MAX]) or self.verdict


@dataclasses.dataclass(frozen=True, slots=True)
class Cell:
    """One cell of the table: the latest outcome for these options, and the earlier ones."""

    options: RunOptions
    outcome: Outcome
    earlier: tuple[Outcome, ...] = ()

    @property
    def name(self) -> str:
        return f"{self.options.workload} x {self.options.nemesis}"


RunOne = Callable[[RunOptions, Echo], Awaitable[Outcome]]
Place = tuple[str, str]
"""A cell's position, as (fault, workload)."""


def place_of(options: RunOptions) -> Place:
    return options.nemesis, options.workload


def seed_of(seed: int, workload: str, nemesis: str) -> int:
    """Derive a cell's seed, independently of the other cells."""
    return zlib.crc32(f"{seed}:{workload}:{nemesis}".encode()) % 1_000_000


def cells(base: RunOptions, workloads: Iterable[str], nemeses: Iterable[str]) -> list[RunOptions]:
    """Return the options of each cell, row by row, skipping faults that a workload cannot have."""
    columns = list(workloads)
    return [
        dataclasses.replace(
            base, workload=workload, nemesis=nemesis, seed=seed_of(base.seed, workload, nemesis)
        )
        for nemesis in nemeses
        for workload in columns
        if plan_of(nemesis).needs <= workload_of(workload).has
    ]


def earlier_runs(root: Path, wanted: Iterable[RunOptions]) -> dict[Place, list[Outcome]]:
    """Return the outcomes of completed tests under `root` with these options, oldest first."""
    asked = {_key(options.as_dict()): place_of(options) for options in wanted}
    found: dict[Place, list[Outcome]] = {}
    for path in sorted(root.glob("*/run.json")):
        if path.parent.is_symlink():  # `latest`
            continue
        try:
            body = json.loads(path.read_text(encoding="utf-8"))
            place, outcome = asked.get(_key(body["options"])), Outcome.of(body)
        except OSError, ValueError, KeyError, TypeError:
            continue  # the test was killed while writing
        if place is not None and not outcome.interrupted:
            found.setdefault(place, []).append(outcome)
    return found


def _key(options: Mapping[str, Any]) -> str:
    same = {name: value for name, value in options.items() if name not in ("folder", "report")}
    return json.dumps(same, sort_keys=True)


def table(done: Iterable[Cell], wanted: Sequence[RunOptions], command: str) -> str:
    """Render the results as Markdown: the table, the failures, and the earlier attempts."""
    found = {place_of(cell.options): cell for cell in done}
    workloads = list(dict.fromkeys(options.workload for options in wanted))
    ran = [found[place] for one in wanted if (place := place_of(one)) in found]
    held = sum(cell.outcome.verdict == "held" for cell in ran)
    operations = sum(cell.outcome.operations for cell in ran)
    made = ", ".join(f"{name} {number}" for name, number in versions().items() if name != "system")
    lines = [
        "# Chaos test results",
        "",
        f"{held} of {len(ran)} runs held, {operations} acknowledged operations. Each cell shows "
        "the verdict and the number of acknowledged operations. A cell is empty if the fault "
        "does not apply to the workload. Generated by",
        "",
        f"    {command}",
        "",
        f"with {made}.",
        "",
        "| fault | " + " | ".join(workloads) + " |",
        "|---" * (len(workloads) + 1) + "|",
    ]
    for nemesis in dict.fromkeys(options.nemesis for options in wanted):
        row = [found.get((nemesis, workload)) for workload in workloads]
        strings = [cell.outcome.text if cell is not None else "" for cell in row]
        lines.append(f"| {nemesis} | " + " | ".join(strings) + " |")
    if failed := [cell for cell in ran if cell.outcome.verdict != "held"]:
        lines += ["", "## Runs that did not hold", ""]
        for cell in failed:
            lines.append(f"* {cell.name}: {cell.outcome.why}")
            lines.append(f"  `{cell.options.command()}`")
    if again := [cell for cell in ran if cell.earlier]:
        lines += ["", "## Earlier results of repeated runs", ""]
        for cell in again:
            lines += [f"* {cell.name}: {one.text}, {one.why}" for one in cell.earlier]
    return "\n".join(lines) + "\n"


@dataclasses.dataclass(eq=False, repr=False)
class Suite:
    """A suite of tests. Raises `UsageError` if `jobs` is out of range."""

    wanted: Sequence[RunOptions]
    run_one: RunOne
    _: dataclasses.KW_ONLY
    page: Path
    command: str
    jobs: int = 1
    resume: bool = False
    echo: Echo = quiet

    def __post_init__(self) -> None:
        if not 1 <= self.jobs <= JOBS_MAX:
            raise UsageError(f"jobs must be 1 to {JOBS_MAX}, not {self.jobs}")
        self._begun = 0
        root = Path(self.wanted[0].folder) if self.wanted else Path()
        self._before = earlier_runs(root, self.wanted) if self.resume else {}
        self.done: dict[Place, Cell] = {}

    async def go(self) -> list[Cell]:
        """Run the remaining tests, `jobs` at a time, and start no more after an interrupted one.

        A cancellation waits for the running tests to write their results.
        """
        left: list[RunOptions] = []
        for options in self.wanted:
            before = self._before.get(place_of(options), [])
            if before and before[-1].verdict == "held":
                self.done[place_of(options)] = Cell(options, before[-1], tuple(before[:-1]))
            else:
                left.append(options)
        self._write()
        if len(left) < len(self.wanted):
            self.echo(f"--- {len(self.wanted) - len(left)} cells have held, {len(left)} are left")
        queue = iter(left)
        async with asyncio.TaskGroup() as group:
            for _ in range(self.jobs):
                group.create_task(self._work(queue, len(left)))
        places = map(place_of, self.wanted)
        return [self.done[place] for place in places if place in self.done]

    async def _work(self, queue: Iterable[RunOptions], count: int) -> None:
        for options in queue:
            if any(cell.outcome.interrupted for cell in self.done.values()):
                return
            name = f"{options.workload} x {options.nemesis}"
            self._begun += 1
            self.echo(f"--- {self._begun}/{count} {name}")

            def echo(text: str, name: str = name) -> None:
                self.echo(f"{name}: {text}")

            outcome = await self.run_one(options, echo)
            earlier = tuple(self._before.get(place_of(options), ()))
            self.done[place_of(options)] = Cell(options, outcome, earlier)
            echo(f"{outcome.verdict}, {outcome.operations} operations")
            self._write()

    def _write(self) -> None:
        self.page.parent.mkdir(parents=True, exist_ok=True)
        text = table(self.done.values(), self.wanted, self.command)
        self.page.write_text(text, encoding="utf-8")
