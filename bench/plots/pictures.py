"""Plots of loads: latencies, throughput and peers. See also `more_pictures`.

Each function returns a figure, or None if the result has no data for it. Every axis shows its unit,
and is logarithmic if the values span several powers of ten.
"""

from __future__ import annotations

import math
from typing import Any

from matplotlib.figure import Figure
from matplotlib.ticker import FixedLocator, FuncFormatter

from quorate.bench.plots import data, style

Found = dict[str, Any]
ROW_INCHES = 0.34
CASES_MAX = 40


def percentiles(found: Found) -> Figure | None:
    """Plot each system's latency by percentile, at the lowest and highest concurrency."""
    panels: list[tuple[str, list[tuple[str, data.Points]]]] = []
    for of_panel, measured in data.panels(found):
        rows = [row for row in measured if row.get("where") == "leader"]
        numbers = sorted({row["in_flight"] for row in rows})
        for in_flight in dict.fromkeys(numbers[:1] + numbers[-1:]):
            series = [
                (row["system"], data.percentiles(row))
                for row in rows
                if row["in_flight"] == in_flight
            ]
            series = [(name, points) for name, points in series if points]
            if series:
                panels.append((f"{of_panel}, {in_flight:,} in flight", series))
    if not panels:
        return None
    rows_of_panels = math.ceil(len(panels) / 2)
    columns = min(2, len(panels))
    made, axes = style.figure(rows_of_panels, columns, 0.8 + 2.9 * rows_of_panels)
    everybody = list(dict.fromkeys(name for _, series in panels for name, _ in series))
    for one, (title, series) in zip(axes, panels, strict=False):
        for name, points in series:
            look = style.look_of(name, everybody)
            one.plot(
                [_tail(percent) for percent, _ in points],
                [ms for _, ms in points],
                color=look.colour,
                marker=look.mark,
                ls=look.dashes,
                ms=5,
                label=name,
            )
        _percent_axis(one)
        one.set_title(title)
        style.scaled(one.yaxis, "latency, ms (log)")
    for one in axes[len(panels) :]:
        one.set_visible(False)
    style.legend_below(made, axes[: len(panels)])
    return made


def _tail(percent: float) -> float:
    """Map a percentile to an axis on which each additional nine is one step."""
    return -math.log10(1 - percent / 100)


def _percent(tail: float, _: object = None) -> str:
    """Invert `_tail` for the axis labels."""
    return f"{100 * (1 - 10**-tail):.4g}"


def _percent_axis(axes: Any) -> None:
    shown = (1, 50, 90, 99, 99.9, 99.99)
    axes.xaxis.set_major_locator(FixedLocator([_tail(percent) for percent in shown]))
    axes.xaxis.set_major_formatter(FuncFormatter(_percent))
    axes.set_xlabel("percentile")


def spans(found: Found) -> Figure | None:
    """Plot the range from p50 to p99 for each case of the level and agent benchmarks."""
    rows = [
        (f"{case}", system, p50, p99)
        for question in ("levels", "agents_calls", "agents_state")
        for case, system, p50, p99 in data.spans(found, question)
    ]
    if not rows:
        return None
    cases = list(dict.fromkeys(case for case, _, _, _ in rows))
    systems = list(dict.fromkeys(system for _, system, _, _ in rows))
    made, (axes,) = style.figure(1, 1, 1.4 + ROW_INCHES * len(cases))
    told: set[str] = set()
    for case, system, p50, p99 in rows:
        beside = sorted({s for c, s, _, _ in rows if c == case}, key=systems.index)
        place = len(cases) - cases.index(case) - 1
        place += 0.22 * ((len(beside) - 1) / 2 - beside.index(system))
        look = style.look_of(system, systems)
        axes.plot([p50, p99], [place] * 2, color=look.colour, lw=2, alpha=0.5)
        axes.plot(p99, place, "|", color=look.colour, ms=7, mew=2)
        label = None if system in told else system
        told.add(system)
        axes.plot(p50, place, look.mark, color=look.colour, ms=6, label=label, ls="")
    axes.set_yticks(range(len(cases)), cases[::-1])
    axes.set_ylim(-0.7, len(cases) - 0.3)
    style.scaled(axes.xaxis, "latency, ms (log): mark p50, bar to p99")
    style.legend_below(made, [axes])
    return made


def throughput(found: Found) -> Figure | None:
    """Plot throughput on the leader against the number of calls in flight."""
    panels = [
        (title, series)
        for title, rows in data.panels(found)
        if (series := data.over_in_flight(rows))
    ]
    if not panels:
        return None
    columns = min(2, len(panels))
    rows_of_panels = math.ceil(len(panels) / columns)
    made, axes = style.figure(rows_of_panels, columns, 1.0 + 2.9 * rows_of_panels, sharey=True)
    everybody = list(dict.fromkeys(name for _, series in panels for name in series))
    for one, (title, series) in zip(axes, panels, strict=False):
        style.lines(one, series, {name: style.look_of(name, everybody) for name in everybody})
        style.scaled(one.xaxis, "in flight (log)")
        style.ticks_where_measured(one.xaxis, series)
        one.set_title(title)
        style.scaled(one.yaxis, "per s (log)")
    for one in axes[len(panels) :]:
        one.set_visible(False)
    style.legend_below(made, axes[: len(panels)])
    return made


def peers(found: Found) -> Figure | None:
    """Plot quorate's throughput divided by each peer's. Right of the line, quorate is faster."""
    every = data.ratios(found)
    if not every:
        return None
    cases = list(dict.fromkeys(row.case for row in every))[:CASES_MAX]
    rows = [row for row in every if row.case in cases]
    names = list(dict.fromkeys(row.peer for row in rows))
    made, (axes,) = style.figure(1, 1, 1.5 + ROW_INCHES * len(cases))
    told: set[str] = set()
    for row in rows:
        look = style.look_of(row.peer, names)
        place = len(cases) - cases.index(row.case) - 1
        label = None if row.peer in told else f"vs. {row.peer}"
        told.add(row.peer)
        axes.plot(row.rate, place, look.mark, color=look.colour, ms=8, label=label, ls="")
    axes.axvline(1, color=style.INK, lw=1.2)
    axes.set_yticks(range(len(cases)), cases[::-1])
    axes.set_ylim(-0.7, len(cases) - 0.3)
    style.scaled(axes.xaxis, "quorate / peer throughput (log; above 1: quorate is faster)")
    style.legend_below(made, [axes], 3)
    return made
