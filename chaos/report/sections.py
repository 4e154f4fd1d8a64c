"""The chart sections of the report.

Each chart has a summary computed from the same data, which also mentions any sampling.
"""

import statistics
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace

from quorate.chaos.report import (
    availability_strips,
    chart_data,
    charts,
    network_diagrams,
    recovery,
    timelines,
    units,
)
from quorate.chaos.report import fault_spans as fault_facts
from quorate.chaos.report.canvas import style_of
from quorate.chaos.report.markup import Markup, join, tag
from quorate.chaos.report.outages import OUTAGE_MIN_S, Service, summaries
from quorate.chaos.report.parts import figure, folded, legend, table
from quorate.chaos.report.run_data import Call, RunData
from quorate.chaos.report.time_buckets import Grid, grid
from quorate.chaos.report.timeline_layout import Counterexample, MarkedOperation, lanes, window

BAND_WORDS = {
    "cut": "links cut",
    "impaired": "links degraded",
    "down": "hosts down or paused",
    "degraded": "hosts degraded",
}
SERVED_ROWS_MAX = 60
SERVICES_MAX = 200


def outage_section(record: RunData, services: Sequence[Service], cells: Grid) -> Markup:
    caption = (
        "An outage lasts from the first call that waits or fails until the next one succeeds. "
        "The bold rows show the cluster, which serves while any host does. A host has its own "
        f"row if it had an outage. Waits below {units.seconds(OUTAGE_MIN_S)} count as latency, "
        "and so do the usual waits of successful calls on slow links or disks."
    )
    named = [("works", "no outage"), ("cut", "outage")]
    if any(outage.down for one in services for outage in one.outages):
        named.append(("down", "outage of a host that was down or paused"))
    if any(one.costs for one in services):
        named.append(("cost", "stale read, conflict or overwritten update"))
        caption += (
            " A stale read missed a write that had been acknowledged before the read began. A key "
            "is in conflict if two of its writes had not seen each other, which needs no "
            "fault. An overwritten update was acknowledged, and then discarded for such a write. "
            "CRDT updates merge instead."
        )
    return figure(
        "outages",
        "Outages and costs by consistency level",
        caption,
        lambda width: availability_strips.outage_chart(
            services, record.faults, record.end_s, width
        ),
        legend=legend([*named, *_bands(record)]),
        tips=(availability_strips.outage_tips(services, cells), cells),
        below=join(
            table(heads, rows, ["", *["n"] * (len(heads) - 1)])
            for heads, *rows in summaries(services[:SERVICES_MAX])
        ),
    )


def pace_section(record: RunData, cells: Grid) -> Markup:
    load = _load(record)
    pace = chart_data.pace(load, cells)
    total = pace.total_per_s()
    calm = [f for f in total[: cells.of(_first_fault(record))] if f] or total
    last = cells.of(load[-1].start) if load else 0
    lowest = min(range(1, last) or range(cells.count), key=lambda bucket: total[bucket])
    caption = (
        f"Median {units.short(statistics.median(calm))} acknowledged calls per second before the "
        f"first fault; lowest {units.short(total[lowest])} at "
        f"{units.moment(cells.begin(lowest))}. Below the axis: "
        f"{units.many(sum(pace.fail), 'call')} refused and {units.count(sum(pace.unknown))} with "
        "an unknown outcome. Calls are counted at their response, in buckets of "
        f"{units.seconds(cells.width_s)}. The final reads are excluded."
    )
    named = [(f"area c{place}", name) for place, name in enumerate(pace.ok)]
    named += [("fail", "refused: not applied")] if any(pace.fail) else []
    named += [("unknown", "unknown: possibly applied")] if any(pace.unknown) else []
    return figure(
        "pace",
        "Throughput: acknowledged calls per second",
        caption,
        lambda width: charts.pace_chart(pace, record.faults, width),
        legend=legend([*named, *_bands(record)]),
        tips=(charts.pace_tips(pace), cells),
    )


def _load(record: RunData) -> list[Call]:
    """Return all calls but the final reads, naming the level if an operation has several."""
    load = [call for call in record.calls if not call.final]
    levels = Counter(name for name, _ in {(call.f, call.level) for call in load})
    return [
        replace(call, f=f"{call.level} {call.f}".lstrip()) if levels[call.f] > 1 else call
        for call in load
    ]


def _first_fault(record: RunData) -> float:
    return min((fault.begin for fault in record.faults), default=record.end_s)


def _bands(record: RunData) -> list[tuple[str, str]]:
    found = dict.fromkeys(style_of(fault) for fault in record.faults)
    return [(f"band {look}", BAND_WORDS[look]) for look in BAND_WORDS if look in found]


def latency_section(record: RunData, cells: Grid) -> Markup:
    load = _load(record)
    found = chart_data.latency(load, cells)
    whole = chart_data.latency(load, grid(0.0))
    each = [
        f"{name} {units.seconds(s.p50)}, {units.seconds(s.p99)}, {units.seconds(s.most)}"
        for name, rows in whole.items()
        for s in rows
        if s
    ]
    caption = (
        f"Median, 99th percentile and maximum: {'; '.join(each) or 'nothing was acknowledged'}. "
        "Thick line: median; thin line: 99th percentile; dots: the maximum of a bucket. The "
        "scale is logarithmic, and calls are plotted at their start."
    )
    return figure(
        "latency",
        "Latency of acknowledged calls",
        caption,
        lambda width: charts.latency_chart(found, cells, record.faults, width),
        tips=(charts.latency_tips(found, cells), cells),
    )


def _absences(record: RunData, load_s: float) -> dict[str, list[tuple[float, float]]]:
    """Return the intervals in which each host was down or paused."""
    absences: dict[str, list[tuple[float, float]]] = defaultdict(list)
    for frame in fault_facts.film(record.faults, load_s):
        for host, condition in frame.hosts.items():
            if condition in fault_facts.ABSENT:
                absences[host].append((frame.begin, frame.end))
    return absences


def _availability(
    cells: Sequence[chart_data.Cell], absent_s: float, load_s: float
) -> tuple[float, str]:
    """Return the availability of one strip, and how it was computed."""
    ok = sum(cell.ok for cell in cells)
    answered = sum(cell.answered for cell in cells)
    share = ok / max(1, answered)
    reason = f"{units.count(ok)} of {units.many(answered, 'call')} acknowledged"
    if absent_s:
        share *= 1 - absent_s / load_s
        reason += f", and down or paused for {units.seconds(absent_s)}"
    return share, reason


def who_section(record: RunData, cells: Grid) -> Markup:
    load_s = max((call.last for call in record.calls if not call.final), default=0.0)
    absences = _absences(record, load_s)
    calls = [call for call in record.calls if call.f != "conflicts"]
    rows = chart_data.availability(calls, cells, absences)
    shares: list[tuple[float, str, str, str]] = []
    for (host, level), strip in rows.items():
        absent_s = sum(end - begin for begin, end in absences[host])
        share, reason = _availability(strip, absent_s, load_s)
        shares.append((share, host, level, reason))
    caption = "Each strip shows one host and level, filled to the share of acknowledged calls."
    if shares:
        share, host, level, reason = min(shares)
        caption += f" Lowest availability: {host} · {level}, {units.percent(share)} ({reason})."
    if len(rows) > availability_strips.ROWS_MAX:
        caption += f" Drawn: {availability_strips.ROWS_MAX} of {len(rows)} strips."
    chart = figure(
        "who",
        "Availability by host",
        caption,
        lambda width: availability_strips.availability_chart(rows, cells, record.faults, width),
        legend=legend(
            [
                ("works", "acknowledged"),
                ("refusal", "refused"),
                ("doubt", "unknown"),
                ("wait", "waiting or down"),
            ]
        ),
        tips=(availability_strips.availability_tips(rows, cells), cells),
    )
    served = recovery.served(record.calls, record.faults, record.hosts, record.end_s)
    short = len(record.faults) > recovery.SERVED_FAULTS_MAX
    return join([chart, _served(served, short)]) if served else chart


def _served(served: Sequence[recovery.SideCalls], cut_short: bool) -> Markup:
    rows = [
        (
            f"{one.fault} ({units.many(one.times, 'time')})" if one.times > 1 else one.fault,
            " ".join(one.side),
            "majority" if one.majority else "minority",
            one.level,
            units.count(one.made),
            units.percent(one.during / one.made),
            units.percent(one.ok / one.made),
            "" if one.p99_s is None else units.seconds(one.p99_s),
        )
        for one in served[:SERVED_ROWS_MAX]
    ]
    more = len(served) - len(rows)
    heads = (
        "fault",
        "side",
        "",
        "level",
        "calls",
        "served during the fault",
        "served at all",
        "p99",
    )
    styles = ("", "", "", "", "n", "n", "n", "n")
    note = "Calls made during a fault, grouped by the client's side of the partition."
    note += (
        f" Only the first {recovery.SERVED_FAULTS_MAX} faults are included." if cut_short else ""
    )
    note += f" And {units.many(more, 'row')} more." if more else ""
    return tag(
        "section",
        tag("h2", "Service on each side"),
        tag("p", note, class_="alt"),
        table(heads, rows, styles),
        class_="card screen",
    )


def network_section(record: RunData, cells: Grid) -> Markup:
    frames = fault_facts.film(record.faults, record.end_s)
    shown = fault_facts.picked(frames, network_diagrams.FRAMES_MAX)
    pairs = availability_strips.faulty_links(record.faults)
    hosts = availability_strips.faulty_hosts(record.faults)
    caption = (
        f"{units.many(len(record.faults), 'fault')} affected {units.many(len(pairs), 'link')} and "
        f"{units.many(len(hosts), 'host')}. "
        "There is one diagram per "
        "change. Filled hosts are on the majority side. A dashed line with a cross is a cut "
        "link, and an arrow shows its direction."
    )
    if len(shown) < len(frames):
        caption += (
            f" Shown: {len(shown)} of {len(frames)} diagrams, preferring distinct and long states."
        )
    film = tag(
        "section",
        tag("h2", "Network state over time", id="film-title"),
        tag("p", caption, id="film-alt", class_="alt"),
        network_diagrams.strip(shown, record.hosts),
        class_="card",
        id="film",
        aria_labelledby="film-title",
    )
    if not pairs and not hosts:
        return film
    lines = [
        f"Fault {fault.number}: {fault.label}, from {units.moment(fault.begin)} to "
        f"{units.moment(fault.lasts_until(record.end_s))}"
        for fault in record.faults[:12]
    ]
    words_ = ". ".join([*lines, "The row a → b shows the link from a to b."])
    if len(pairs) > availability_strips.LINKS_MAX:
        words_ += f" Drawn: {availability_strips.LINKS_MAX} of {len(pairs)} links."
    chart = figure(
        "links",
        "Link and host faults over time",
        words_,
        lambda width: availability_strips.links_chart(record.faults, record.end_s, width),
        tips=(availability_strips.links_tips(record.faults, cells), cells),
    )
    return join([film, chart])


def workers_section(
    record: RunData, cells: Grid, marked: Sequence[MarkedOperation], worst: fault_facts.Fault | None
) -> Markup:
    wanted = [one.call.worker for one in marked if one.call]
    found, left_out = lanes(record.calls, cells, wanted)
    caption = (
        f"{units.many(len(found), 'client')}, one per row. Darker cells have more acknowledged "
        "calls. A single refused or unknown call colours its whole bucket."
    )
    caption += f" {units.many(left_out, 'client')} not drawn." if left_out else ""
    caption += " Numbered: the operations of the counterexample." if marked else ""
    overview = figure(
        "workers",
        "Outcomes per client",
        caption,
        lambda width: timelines.lanes_chart(found, cells, record.faults, marked, width),
        legend=legend(
            [("op ok", "acknowledged"), ("op fail", "refused"), ("op unknown", "unknown")]
        ),
    )
    if not record.calls:
        return overview
    near = window(record, marked, [lane.worker for lane in found], worst)
    text = (
        f"{units.many(len(near.calls), 'call')} around {near.why}, from {near.begin:.3f} s to "
        f"{near.end:.3f} s. Solid: acknowledged; hollow: refused; dashed: unknown."
    )
    if near.left_out:
        text += f" Sampled: {units.many(near.left_out, 'call')} more left out."
    detail = figure(
        "window",
        "Individual calls",
        text,
        lambda width: timelines.window_chart(near, record.faults, marked, width),
    )
    return join([overview, tag("div", detail, class_="screen")])


def example_section(example: Counterexample) -> Markup:
    guilty = [str(number) for number, one in enumerate(example.marked, 1) if one.guilty]
    caption = (
        f"{units.many(len(example.marked) + example.more, 'operation')} that no correct "
        f"{example.model or 'system'} can produce, in event order and not to scale. A dotted line "
        "marks the end of each operation, so anything to its right started later."
    )
    if guilty and len(guilty) < len(example.marked):
        caption += f" Reported by the checker: {units.listed(guilty, 12)}."
    if example.more:
        caption += f" Drawn: the first {len(example.marked)}."
    drawing = tag("pre", "\n".join(example.drawing), tabindex=0)
    return figure(
        "example",
        f"The counterexample{': ' + example.kind if example.kind else ''}",
        caption,
        lambda width: timelines.example_chart(example.marked, width),
        below=tag("div", folded("The same as text", drawing), class_="screen"),
    )
