"""Draws the throughput and latency charts from the numbers in `chart_data.py`."""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence

from quorate.chaos.report import units
from quorate.chaos.report.canvas import Canvas
from quorate.chaos.report.chart_data import Latency, Throughput
from quorate.chaos.report.fault_spans import Fault
from quorate.chaos.report.markup import Markup, join, number, tag, whole
from quorate.chaos.report.time_buckets import Grid

UP = 190
DOWN = 34
PANEL = 104
Height = Callable[[float], float]
"""Maps a value to its y coordinate."""


def margin(width: int) -> int:
    return 44 if width < 600 else 62


# --- throughput -----------------------------------------------------------------------------------


def pace_chart(pace: Throughput, faults: Sequence[Fault], width: int) -> Markup:
    """Stack acknowledged calls by operation, with refused and unknown ones below the axis."""
    canvas = Canvas(width, pace.grid.end_s, margin(width))
    top, base = 8.0, 8.0 + UP
    marks = units.ticks(max(pace.total_per_s(), default=0.0), 4)
    parts: list[str] = [canvas.bands(faults, top, base + DOWN)]
    parts.append(
        canvas.level_lines((base - mark / marks[-1] * UP, units.short(mark)) for mark in marks)
    )

    def height(value: float) -> float:
        return base - value / marks[-1] * UP

    floor = [0.0] * pace.grid.count
    for place, name in enumerate(pace.ok):
        roof = [a + b for a, b in zip(floor, pace.per_s(name), strict=True)]
        path = _area(canvas, pace.grid, floor, roof, height)
        parts.append(tag("path", d=whole(path), class_=f"area c{place}"))
        floor = roof
    most = max((a + b for a, b in zip(pace.fail, pace.unknown, strict=True)), default=0)
    for bucket, (fail, unknown) in enumerate(zip(pace.fail, pace.unknown, strict=True)):
        y = base + 1
        for value, style in ((fail, "fail"), (unknown, "unknown")):
            if value:
                high = max(2.0, value / most * (DOWN - 4))
                x1, x2 = canvas.x(pace.grid.begin(bucket)), canvas.x(pace.grid.stop(bucket))
                wide = max(1.0, x2 - x1 - 0.5)
                parts.append(tag("rect", x=x1, y=y, width=wide, height=high, class_=style))
                y += high
    if most:
        text = f"\u2212{units.short(most / pace.grid.width_s)}"
        parts.append(
            tag("text", text, x=canvas.left - 6, y=base + DOWN, class_="axis", text_anchor="end")
        )
    parts.append(canvas.time_axis(base + DOWN))
    parts.append(tag("line", x1=canvas.left, x2=width - 10, y1=base, y2=base, class_="base"))
    return canvas.svg(base + DOWN + 22, *parts, label="pace")


def _area(
    canvas: Canvas, cells: Grid, floor: Sequence[float], roof: Sequence[float], at: Height
) -> str:
    """Return the path of the stepped area between `floor` and `roof`."""
    there, back = (
        [
            f"{number(canvas.x(time))},{number(at(value))}"
            for bucket, value in enumerate(values)
            for time in (cells.begin(bucket), cells.stop(bucket))
        ]
        for values in (roof, floor)
    )
    return f"M{' '.join(there + back[::-1])}Z"


def pace_tips(pace: Throughput) -> list[str]:
    """Return the tooltip of each bucket."""
    tips: list[str] = []
    for bucket in range(pace.grid.count):
        lasts = pace.grid.lasts(bucket)
        each = [f"{name} {units.short(row[bucket] / lasts)}/s" for name, row in pace.ok.items()]
        each += [
            f"{n[bucket]} {word}"
            for n, word in ((pace.fail, "refused"), (pace.unknown, "unknown"))
            if n[bucket]
        ]
        tips.append(" · ".join(each))
    return tips


# --- latency --------------------------------------------------------------------------------------


def latency_chart(
    found: Mapping[str, Sequence[Latency | None]], cells: Grid, faults: Sequence[Fault], width: int
) -> Markup:
    """Draw one panel per operation, all on the same logarithmic scale."""
    canvas = Canvas(width, cells.end_s, margin(width))
    lowest, highest = _decades(found)
    parts: list[str] = []
    top = 6.0
    for place, (name, row) in enumerate(found.items()):
        base = top + PANEL
        decades = highest - lowest

        def y(value: float, base: float = base, decades: int = decades) -> float:
            share = (math.log10(max(value, 1e-9)) - lowest) / decades
            return base - max(0.0, min(1.0, share)) * (PANEL - 8)

        parts.append(canvas.bands(faults, top, base))
        parts.append(
            canvas.level_lines(
                (y(10.0**power), units.seconds(10.0**power)) for power in range(lowest, highest + 1)
            )
        )
        parts += _spreads(canvas, cells, row, y, f"c{place}")
        parts.append(tag("text", name, x=canvas.left + 8, y=top + 25, class_=f"panel c{place}"))
        top = base + 16
    parts.append(canvas.time_axis(top - 16))
    return canvas.svg(top + 8, *parts, label="latency")


def _decades(found: Mapping[str, Sequence[Latency | None]]) -> tuple[int, int]:
    spreads = [spread for row in found.values() for spread in row if spread]
    if not spreads:
        return -3, 0
    low = math.floor(math.log10(max(1e-6, min(s.p50 for s in spreads))))
    high = math.ceil(math.log10(max(1e-6, max(s.most for s in spreads))))
    return low, max(high, low + 1)


def _spreads(
    canvas: Canvas, cells: Grid, row: Sequence[Latency | None], at: Height, style: str
) -> Iterator[str]:
    """Draw the band between the median and the 99th percentile, with the maxima as dots."""
    for run in _runs(row):
        points = [(canvas.x((cells.begin(b) + cells.stop(b)) / 2), s) for b, s in run]
        lower = [f"{number(x)},{number(at(s.p50))}" for x, s in points]
        upper = [f"{number(x)},{number(at(s.p99))}" for x, s in points]
        if len(run) == 1:
            x, s = points[0]
            yield tag("line", x1=x, x2=x, y1=at(s.p50), y2=at(s.p99), class_=f"p99 {style}")
            yield tag("circle", cx=x, cy=at(s.p50), r=1.6, class_=f"worst {style}")
        else:
            band = f"M{' '.join((*lower, *reversed(upper)))}Z"
            yield tag("path", d=whole(band), class_=f"spread {style}")
            yield tag("path", d=whole(f"M{' '.join(upper)}"), class_=f"p99 {style}")
            yield tag("path", d=whole(f"M{' '.join(lower)}"), class_=f"p50 {style}")
        dots = join(tag("circle", cx=x, cy=at(s.most), r=1.3) for x, s in points if s.most > s.p99)
        if dots:
            yield tag("g", dots, class_=f"worst {style}")


def _runs(row: Sequence[Latency | None]) -> list[list[tuple[int, Latency]]]:
    """Group consecutive non-empty buckets."""
    runs: list[list[tuple[int, Latency]]] = [[]]
    for bucket, spread in enumerate(row):
        if spread is not None:
            runs[-1].append((bucket, spread))
        elif runs[-1]:
            runs.append([])
    return [run for run in runs if run]


def latency_tips(found: Mapping[str, Sequence[Latency | None]], cells: Grid) -> list[str]:
    tips: list[str] = []
    for bucket in range(cells.count):
        spreads = [(name, row[bucket]) for name, row in found.items()]
        each = [
            f"{name}: median {units.seconds(s.p50)}, p99 {units.seconds(s.p99)}, "
            f"worst {units.seconds(s.most)} of {s.count}"
            for name, s in spreads
            if s
        ]
        tips.append(" · ".join(each))
    return tips
