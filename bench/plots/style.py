"""The colours, markers and sizes of all plots, and functions to save them.

Series differ in marker and dash pattern as well as in colour. The palette is based on Okabe and
Ito's, for colour-blind readers, and a system keeps its colour across plots. SVG text stays text,
and the ink and grid colours are constants so that a dark theme can replace them.
"""

import io
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import matplotlib
from matplotlib.figure import Figure
from matplotlib.ticker import FuncFormatter, NullFormatter

Point = tuple[float, float]
INK = "#1f2328"
GRID = "#d4d9de"
PAPER = "#ffffff"
COLOURS = (
    "#0072b2",
    "#d55e00",
    "#009e73",
    "#cc79a7",
    "#e69f00",
    "#56b4e9",
    "#7a7a7a",
    "#a0522d",
    "#332288",
    "#1f2328",
    "#6b8e23",
)
MARKS = ("o", "s", "^", "D", "v", "P", "X", "*", "p", "h", "d")
DASHES: tuple[Any, ...] = (
    "-",
    (0, (5, 2)),
    (0, (1, 1.5)),
    (0, (6, 2, 1, 2)),
    "-",
    "--",
    ":",
    "-.",
    (0, (3, 1)),
    (0, (4, 1, 1, 1)),
    (0, (2, 2)),
)
_MPL: Any = matplotlib
"""Typed as Any, because matplotlib's types reject a plain dict of settings."""
WIDTH_INCHES = 8.0
PNG_DOTS_PER_INCH = 160
SETTINGS: dict[str, Any] = {
    "font.family": "sans-serif",
    "font.size": 10,
    "axes.titlesize": 11,
    "axes.titleweight": "bold",
    "axes.titlelocation": "left",
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.axisbelow": True,
    "axes.edgecolor": INK,
    "axes.labelcolor": INK,
    "text.color": INK,
    "xtick.color": INK,
    "ytick.color": INK,
    "grid.color": GRID,
    "axes.grid": True,
    "legend.frameon": False,
    "svg.fonttype": "none",
    "figure.facecolor": PAPER,
    "axes.facecolor": "none",
}


@dataclass(frozen=True, slots=True)
class Pen:
    """How one series is drawn."""

    colour: str
    mark: str
    dashes: Any


def pen(n: int) -> Pen:
    """The look of the n-th series."""
    return Pen(COLOURS[n % len(COLOURS)], MARKS[n % len(MARKS)], DASHES[n % len(DASHES)])


def figure(columns: int, height_inches: float, **more: Any) -> tuple[Figure, list[Any]]:
    """A figure and its one row of axes."""
    made = Figure(figsize=(WIDTH_INCHES, height_inches), layout="constrained")
    grid: Any = made.subplots(1, columns, squeeze=False, **more)
    return made, list(grid[0])


def drawn(draw: Callable[[dict[str, Any]], Figure | None], found: dict[str, Any]) -> Figure | None:
    """Call `draw` with this module's matplotlib settings."""
    with _MPL.rc_context(SETTINGS):
        return draw(found)


def as_png(made: Figure) -> bytes:
    out = io.BytesIO()
    canvas: Any = made
    with _MPL.rc_context(SETTINGS):
        canvas.savefig(out, format="png", dpi=PNG_DOTS_PER_INCH)
    return out.getvalue()


def as_svg(made: Figure, name: str) -> str:
    """Render a figure as SVG. The output is deterministic."""
    out = io.BytesIO()
    canvas: Any = made
    with _MPL.rc_context({**SETTINGS, "svg.hashsalt": name}):
        canvas.savefig(out, format="svg", metadata={"Date": None, "Creator": None})
    return out.getvalue().decode()


def plain(value: float, _: object = None) -> str:
    """A number on an axis: 1.2M, 30k, 1,024, 0.02."""
    if 1000 <= abs(value) < 10_000 and value == int(value):
        return f"{value:,.0f}"
    for size, letter in ((1e6, "M"), (1e3, "k")):
        if abs(value) >= size:
            return f"{value / size:g}{letter}"
    return f"{value:g}"


def scaled(axis: Any, label: str, *, log: bool = True) -> None:
    """A labelled axis, `axes.xaxis` or `axes.yaxis`, with plain numbers."""
    if log:
        axis._set_axes_scale("log")
        axis.set_minor_formatter(NullFormatter())
    axis.set_major_formatter(FuncFormatter(plain))
    axis.set_label_text(label)


def pens(names: Iterable[str]) -> dict[str, Pen]:
    """Assign a style to each name by its position."""
    return {name: pen(n) for n, name in enumerate(names)}


def lines(axes: Any, series: Mapping[str, Sequence[Point]], pens: Mapping[str, Pen]) -> None:
    """A line with marks for each series of (x, y)."""
    for name, points in series.items():
        axes.plot(
            [x for x, _ in points],
            [y for _, y in points],
            color=pens[name].colour,
            marker=pens[name].mark,
            ls=pens[name].dashes,
            label=name,
        )


def legend_below(made: Figure, axes: Any, columns: int = 4) -> None:
    """Put the legend of `axes` below the figure, where it cannot cover a point."""
    found: dict[str, Any] = {}
    for handle, label in zip(*axes.get_legend_handles_labels(), strict=True):
        found.setdefault(label, handle)
    if found:
        whole: Any = made
        whole.legend(found.values(), found, loc="outside lower center", ncols=columns, fontsize=9)
