"""Plots of single benchmarks: `overload` and `failover`.

Each function returns a figure, or None if the result has no data for it.
"""

import math
from typing import Any

from matplotlib.figure import Figure

from quorate.bench.plots import data, style
from quorate.core.structures.histogram import percentile

Found = dict[str, Any]


def overload(found: Found) -> Figure | None:
    """Plot goodput and the p99 latency of successful calls against the offered load."""
    rows = found.get("overload", {}).get("rows")
    if not rows:
        return None
    goodput = data.lines(rows, ("operation",), "offered_ratio", "goodput_percent")
    latency = data.lines(rows, ("operation",), "offered_ratio", "p99_us", 1000)
    made, axes = style.figure(2, 3.8, sharex=True)
    for panel, series in zip(axes, (goodput, latency), strict=True):
        style.lines(panel, series, style.pens(goodput))
        style.scaled(panel.xaxis, "offered load, times the capacity (log)")
        panel.set_xticks(sorted({row["factor"] for row in rows}))
    style.scaled(axes[0].yaxis, "goodput, % of the capacity", log=False)
    style.scaled(axes[1].yaxis, "p99 of successful calls, ms (log)")
    axes[0].set_ylim(bottom=0)
    style.legend_below(made, axes[0])
    return made


def failover(found: Found) -> Figure | None:
    """Plot every failover time as a point, so outliers stay visible."""
    values = [ms / 1000 for ms in found.get("failover", {}).get("ms", {}).get("values", ())]
    if not values:
        return None
    made, (axes,) = style.figure(1, 1.8)
    pen = style.pen(0)
    spread = [0.28 * math.sin(2.4 * k) for k in range(len(values))]
    axes.plot(values, spread, pen.mark, color=pen.colour, alpha=0.45, ls="", ms=5)
    axes.plot(percentile(values, 50), 0, "|", color=style.INK, ms=18, mew=2)
    axes.set_yticks([0], ["failover after kill -9"])
    style.scaled(axes.xaxis, "seconds (log); one point per trial, bar at the median")
    return made
