"""The picture that helps to choose a consistency level.

Each row is a level: when to choose it, and what it costs. Colour says how good a cell is, and every
cell also shows its figure. Columns that a result lacks are omitted.
"""

import math
from collections.abc import Callable
from typing import Any, NamedTuple

from matplotlib.figure import Figure
from matplotlib.patches import Rectangle

from quorate.bench.plots import data, style
from quorate.bench.report import tradeoffs as text

CHOOSE_IF = {
    "strong write": "an invariant must hold, or no write may be lost",
    "CRDT increment": "changes from all hosts must count",
    "session write": "users must see their own changes",
    "eventual write": "the latest write may win",
    "linearizable read": "it must see every strong write",
    "session read": "it must see the session's own writes",
    "bounded read": "it may lag reachable hosts by a set time",
    "local read": "any age will do",
}
"""The rows in their order, which is that of the manual: take the first that applies."""
SECTIONS = {"strong write": "Writes", "linearizable read": "Reads"}
GOOD, FAIR, BAD = "#bfe0f2", "#fdeab8", "#f0a878"
BAR, MUTED = style.COLOURS[0], "#57606a"
NOTICEABLE_MS = 1000.0
"""Staleness from which a cell is coloured as bad."""
LABEL_INCHES, BAR_INCHES, CELL_INCHES, GAP_INCHES = 3.0, 1.75, 0.74, 0.16
ROW_INCHES, SECTION_INCHES, TOP_INCHES, BOTTOM_INCHES = 0.47, 0.32, 1.2, 0.55


class Cells(NamedTuple):
    """Adjacent columns of coloured cells. `columns` maps a heading to a field of `Guarantee`."""

    title: str
    columns: dict[str, str]
    format: Callable[[float], str]
    colour: Callable[[float], str]
    unknown: str = text.NO_ANSWER
    """What a cell without a figure shows."""


def _availability_colour(percent: float) -> str:
    return GOOD if percent >= 98 else FAIR if percent >= 25 else BAD


def _staleness_colour(ms: float) -> str:
    return GOOD if ms == 0 else FAIR if ms < NOTICEABLE_MS else BAD


def _loss_colour(percent: float) -> str:
    return BAD if percent else GOOD


CELLS = (
    Cells(
        "Up in a partition",
        {"majority\nside": "in_majority_percent", "minority\nside": "in_minority_percent"},
        text.share,
        _availability_colour,
    ),
    Cells(
        "Staleness",
        {
            "normally\n(p99)": "stale_p99_ms",
            "majority\nside (max)": "stale_majority_ms",
            "minority\nside (max)": "stale_minority_ms",
        },
        text.duration,
        _staleness_colour,
    ),
    Cells(
        "After a partition",
        {"updates\nlost": "lost_percent", "updates in\nconflict": "conflict_percent"},
        text.share,
        _loss_colour,
        "-",
    ),
)


def picture(found: dict[str, Any]) -> Figure | None:
    """Draw the result of `tradeoffs`, if the run has one."""
    by_name = {row.name: row for row in data.guarantees(found)}
    rows = [by_name[name] for name in CHOOSE_IF if name in by_name]
    if not rows:
        return None
    tops: list[float] = []
    y = TOP_INCHES
    for row in rows:
        y += SECTION_INCHES * (row.name in SECTIONS)
        tops.append(y)
        y += ROW_INCHES
    made = Figure()
    whole: Any = made
    axes = whole.add_axes((0, 0, 1, 1))
    axes.set_axis_off()
    sheet = _Sheet(axes, rows, tops)
    sheet.labels()
    sheet.bars("Latency", "one caller, p50 (p99)\nshorter is better", "p50_ms", _latency)
    sheet.bars("Throughput", "all hosts\nlonger is better", "ops_per_s", _throughput)
    for cells in CELLS:
        sheet.cells(cells)
    sheet.frame(text.setup(found["tradeoffs"]), y)
    made.set_size_inches(sheet.x, y + BOTTOM_INCHES)
    axes.set(xlim=(0, sheet.x), ylim=(y + BOTTOM_INCHES, 0))
    return made


def _latency(row: data.Guarantee) -> str:
    return f"{text.duration(row.p50_ms)} ({text.duration(row.p99_ms)})"


def _throughput(row: data.Guarantee) -> str:
    return text.rate(row.ops_per_s)


class _Sheet:
    """Draws columns from left to right. Coordinates are inches from the top left corner."""

    def __init__(self, axes: Any, rows: list[data.Guarantee], tops: list[float]) -> None:
        self._axes = axes
        self._rows = list(zip(rows, tops, strict=True))
        self.x = GAP_INCHES
        """The left edge of the next column."""

    def _write(self, x: float, y: float, words: str, size: float = 10, **more: Any) -> None:
        self._axes.text(x, y, words, size=size, va="center", **more)

    def _box(self, x: float, y: float, width: float, height: float, colour: str) -> None:
        self._axes.add_patch(Rectangle((x, y), width, height, color=colour, lw=0))

    def labels(self) -> None:
        for row, top in self._rows:
            if row.name in SECTIONS:
                title = f"{SECTIONS[row.name]}: take the first that applies"
                self._write(self.x, top - 0.13, title, weight="bold", color=BAR)
            self._write(self.x, top + 0.15, row.name, 10.5, weight="bold")
            self._write(self.x, top + 0.34, f"if {CHOOSE_IF[row.name]}", 8.5, color=MUTED)
        self.x += LABEL_INCHES + GAP_INCHES

    def bars(
        self, title: str, note: str, field: str, label: Callable[[data.Guarantee], str]
    ) -> None:
        """Draw linear bars. Writes and reads are scaled separately, as each is its own choice."""
        self._write(self.x, TOP_INCHES - 0.2, title, weight="bold")
        self._write(self.x, TOP_INCHES + 0.1, note, 8.5, color=MUTED)
        for row, top in self._rows:
            self._write(self.x, top + 0.15, label(row), 9.5)
            if (value := getattr(row, field)) > 0:
                alike = (one for one, _ in self._rows if _is_read(one) == _is_read(row))
                longest = max(getattr(one, field) for one in alike if getattr(one, field) > 0)
                self._box(self.x, top + 0.27, max(0.015, BAR_INCHES * value / longest), 0.12, BAR)
        self.x += BAR_INCHES + GAP_INCHES

    def cells(self, cells: Cells) -> None:
        """Draw coloured cells."""
        left = self.x
        columns = {
            heading: values
            for heading, field in cells.columns.items()
            for values in [[getattr(row, field) for row, _ in self._rows]]
            if not all(map(math.isnan, values))
        }
        width = CELL_INCHES
        for heading, values in columns.items():
            middle = self.x + width / 2
            self._write(middle, TOP_INCHES + 0.1, heading, 8.5, color=MUTED, ha="center")
            for value, (_, top) in zip(values, self._rows, strict=True):
                known = not math.isnan(value)
                colour = cells.colour(value) if known else style.GRID
                self._box(self.x + 0.02, top + 0.04, width - 0.04, ROW_INCHES - 0.06, colour)
                words = cells.format(value) if known else cells.unknown
                self._write(middle, top + ROW_INCHES / 2 + 0.01, words, 9.5, ha="center")
            self.x += width
        if columns:
            middle = (left + self.x) / 2
            self._write(middle, TOP_INCHES - 0.2, cells.title, weight="bold", ha="center")
            self.x += GAP_INCHES

    def frame(self, setup: str, bottom: float) -> None:
        """Draw the title, the rules above each section, and the footnote."""
        self._write(GAP_INCHES, 0.3, "Which consistency level should I choose?", 14, weight="bold")
        self._write(GAP_INCHES, 0.58, setup, 9.5, color=MUTED)
        for row, top in self._rows:
            if row.name in SECTIONS:
                self._box(GAP_INCHES, top, self.x - 2 * GAP_INCHES, 0.01, style.INK)
        note = (
            "Bars are linear, with one scale for writes and one for reads.\n"
            "The staleness of a write level is that of local reads of such writes."
        )
        self._write(GAP_INCHES, bottom + 0.28, note, 8.5, color=MUTED)


def _is_read(row: data.Guarantee) -> bool:
    return row.name.endswith("read")
