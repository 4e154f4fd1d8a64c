"""Draws availability and link faults as strips over time, using patterns as well as colours."""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import groupby

from quorate.chaos.report import units
from quorate.chaos.report.canvas import Canvas
from quorate.chaos.report.chart_data import Cell, Row
from quorate.chaos.report.fault_spans import Fault, Pair, sorted_links, state_of
from quorate.chaos.report.markup import Markup, clip, join, tag, whole
from quorate.chaos.report.outages import LISTED_OUTAGES_MAX, Service
from quorate.chaos.report.time_buckets import Grid

ROWS_MAX = 40
ROW = 20
LINKS_MAX = 30


def _left(width: int) -> int:
    return 10 if width < 600 else 168


def availability_chart(
    rows: Mapping[Row, Sequence[Cell]], cells: Grid, faults: Sequence[Fault], width: int
) -> Markup:
    """Draw one strip per host and level, filled to the fraction of acknowledged calls."""
    canvas = Canvas(width, cells.end_s, _left(width))
    y = 14.0
    parts: list[str] = []
    strips: list[str] = []
    for (host, level), row in list(rows.items())[:ROWS_MAX]:
        y += 14 if canvas.narrow else 0
        parts.append(_name(canvas, y, f"{host or '?'} · {level}"))
        strips.append(_strip(canvas, cells, row, y))
        y += ROW
    bands = canvas.bands(faults, 2, y)
    return canvas.svg(y + 22, bands, *parts, *strips, canvas.time_axis(y), label="who")


def _name(canvas: Canvas, y: float, text: str, style: str = "row") -> Markup:
    if canvas.narrow:
        return tag("text", clip(text, 50), x=canvas.left, y=y - 3, class_=style)
    shown = clip(text, 24)
    return tag("text", shown, x=canvas.left - 8, y=y + 13, class_=style, text_anchor="end")


def _strip(canvas: Canvas, cells: Grid, row: Sequence[Cell], y: float) -> Markup:
    """Draw one strip, merging adjacent cells that look the same."""
    parts: list[str] = []
    high = ROW - 5.0
    for fill, alike in groupby(range(len(row)), lambda bucket: _fill(row[bucket])):
        buckets = list(alike)
        x1, x2 = canvas.x(cells.begin(buckets[0])), canvas.x(cells.stop(buckets[-1]))
        if fill is None:
            continue
        share, style = fill
        wide = max(0.8, x2 - x1)
        if share < 1:
            parts.append(tag("rect", x=x1, y=y, width=wide, height=high, class_=style))
        if share > 0:
            up = max(2.0, high * share)
            parts.append(tag("rect", x=x1, y=y + high - up, width=wide, height=up, class_="works"))
    right = canvas.width - canvas.right
    base = tag("line", x1=canvas.left, x2=right, y1=y + high, y2=y + high, class_="grid")
    return join([base, *parts])


def _fill(cell: Cell) -> tuple[float, str] | None:
    """Return the success rate in twelfths, and the CSS class of the remainder."""
    share = cell.share
    if share is None:
        return None
    style = "refusal" if cell.fail > cell.unknown else "doubt" if cell.unknown else "wait"
    rounded = round(share * 12) / 12
    if 0 < share < 1:
        rounded = max(1 / 12, min(11 / 12, rounded))
    return rounded, "" if rounded == 1 else style


def availability_tips(rows: Mapping[Row, Sequence[Cell]], cells: Grid) -> list[str]:
    tips: list[str] = []
    for bucket in range(cells.count):
        each: list[str] = []
        for (host, level), row in list(rows.items())[:ROWS_MAX]:
            share = row[bucket].share
            if share is not None and share < 1:
                label = "no answer" if not row[bucket].answered else units.percent(share)
                each.append(f"{host} {level}: {label}")
        tips.append(" · ".join(each[:8]) or "all answers acknowledged")
    return tips


# --- outages --------------------------------------------------------------------------------------


def outage_chart(
    services: Sequence[Service], faults: Sequence[Fault], end_s: float, width: int
) -> Markup:
    """Draw one strip for each level, followed by its costs and the hosts with an outage."""
    canvas = Canvas(width, end_s, _left(width))
    y = 14.0
    parts: list[str] = []
    for one in [one for one in services if one.host is None or one.outages][:ROWS_MAX]:
        y += (14 if canvas.narrow else 0) + (8 if one.host is None else 0)
        if one.host is None:
            parts.append(_name(canvas, y, one.name, "row level"))
        else:
            parts.append(_name(canvas, y, f"on host {one.host}"))
        parts.append(_outage_strip(canvas, one, y))
        y += ROW
        for name, cost in one.costs.items():
            if cost.times:
                y += 14 if canvas.narrow else 0
                # One mark for each pixel keeps the drawing small for any history.
                marks = "".join(
                    sorted({f"M{canvas.x(time):.0f} {y + 3}v11" for time in cost.times})
                )
                parts += [
                    _name(canvas, y, name, "row cost"),
                    tag("path", d=whole(marks), class_="cost"),
                ]
                y += ROW
    bands = canvas.bands(faults, 2, y, names=True)
    return canvas.svg(y + 22, bands, *parts, canvas.time_axis(y), label="outages")


def _outage_strip(canvas: Canvas, service: Service, y: float) -> Markup:
    """Draw a line for the time of service, and a bar with its length for each outage."""
    parts = [tag("rect", x=canvas.left, y=y + 7, width=canvas.plot, height=3, class_="works")]
    longest = service.longest
    for outage in service.outages[:LISTED_OUTAGES_MAX]:
        x = canvas.x(outage.start)
        wide = max(1.5, canvas.x(outage.end) - x)
        style = "down" if outage.down else "cut"
        parts.append(tag("rect", x=x, y=y + 1, width=wide, height=15, rx=2, class_=style))
        text = outage.text()
        room = 7 * len(text) + 8
        if wide > room:
            parts.append(tag("text", text, x=x + 5, y=y + 12, class_="inbar"))
        elif outage is longest and x + wide + room < canvas.width:
            parts.append(tag("text", text, x=x + wide + 4, y=y + 12, class_="panel beside"))
    return join(parts)


def outage_tips(services: Sequence[Service], cells: Grid) -> list[str]:
    found: list[list[str]] = [[] for _ in range(cells.count)]
    for one in services:
        where = "the cluster" if one.host is None else f"host {one.host}"
        for outage in one.outages:
            for bucket in range(cells.of(outage.start), cells.of(outage.end) + 1):
                found[bucket].append(f"{one.name} on {where}: {outage.text()}")
        for name, cost in one.costs.items():
            for bucket, count in Counter(map(cells.of, cost.times)).items():
                found[bucket].append(f"{one.level} {name}: {count}")
    return [" · ".join(each[:8]) or "no outage" for each in found]


# --- links ----------------------------------------------------------------------------------------


def faulty_links(faults: Sequence[Fault]) -> list[Pair]:
    """Every ordered pair that any fault touched, in order."""
    return sorted({pair for fault in faults for pair in fault.pairs})


def faulty_hosts(faults: Sequence[Fault]) -> list[str]:
    return sorted({host for fault in faults if fault.condition for host in fault.hosts})


def links_chart(faults: Sequence[Fault], end_s: float, width: int) -> Markup:
    """Draw one strip per affected link and host, with the faults' names above."""
    canvas = Canvas(width, end_s, 50 if width < 600 else 168)
    y = 18.0
    parts: list[str] = []
    for pair in faulty_links(faults)[:LINKS_MAX]:
        spans = [(fault, fault.harm) for fault in faults if pair in fault.pairs]
        parts.append(_line(canvas, y, f"{clip(pair[0], 9)} → {clip(pair[1], 9)}", spans))
        y += 15
    for host in faulty_hosts(faults)[:LINKS_MAX]:
        ill = [(f, str(f.condition)) for f in faults if f.condition and host in f.hosts]
        parts.append(_line(canvas, y, f"host {host}" if not canvas.narrow else host, ill))
        y += 15
    bands = canvas.bands(faults, 2, y, names=True)
    return canvas.svg(y + 22, bands, *parts, canvas.time_axis(y), label="links")


def _line(canvas: Canvas, y: float, name: str, spans: Sequence[tuple[Fault, str]]) -> Markup:
    parts: list[str] = [
        tag("text", name, x=canvas.left - 6, y=y + 9, class_="row", text_anchor="end"),
        tag(
            "line",
            x1=canvas.left,
            x2=canvas.width - canvas.right,
            y1=y + 6,
            y2=y + 6,
            class_="open",
        ),
    ]
    for fault, style in spans:
        x1, x2 = canvas.x(fault.begin), canvas.x(fault.lasts_until(canvas.end))
        wide = max(1.5, x2 - x1)
        parts.append(tag("rect", x=x1, y=y, width=wide, height=11, class_=f"bar {style}", rx=2))
        if wide > 6 * len(style) + 10:
            parts.append(tag("text", style, x=x1 + 5, y=y + 9, class_="inbar"))
    return join(parts)


def links_tips(faults: Sequence[Fault], cells: Grid) -> list[str]:
    tips: list[str] = []
    for bucket in range(cells.count):
        middle = (cells.begin(bucket) + cells.stop(bucket)) / 2
        running = [f for f in faults if f.begin <= middle < f.lasts_until(cells.end_s)]
        links, hosts = state_of(running)
        each = [f"{fault.number} {fault.label}" for fault in running]
        each += [f"{a}→{b} {harm}" for (a, b), harm in sorted_links(links)[:8]]
        each += [f"host {host} {condition}" for host, condition in sorted(hosts.items())]
        tips.append(" · ".join(each) or "all links open")
    return tips
