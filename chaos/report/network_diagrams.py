"""Draws one small diagram of the network for each change.

Hosts keep their positions on a circle. A cut link is a dashed line with a cross, so that it is
recognizable without colour.
"""

import math
from collections.abc import Sequence

from quorate.chaos.report import units
from quorate.chaos.report.fault_spans import Frame, Harm, sides, sorted_links
from quorate.chaos.report.markup import Markup, clip, join, tag

FRAMES_MAX = 18
SIZE = 132
HOSTS_DRAWN_MAX = 12


def strip(frames: Sequence[Frame], hosts: Sequence[str]) -> Markup:
    """Render the frames as a list."""
    return tag("ol", join(_frame(frame, hosts) for frame in frames), class_="film")


def description(frame: Frame, hosts: Sequence[str]) -> str:
    """Describe a frame in words."""
    parts = [f"{units.moment(frame.begin)} to {units.moment(frame.end)}"]
    parts += [fault.name for fault in frame.faults]
    for harm in ("cut", "impaired"):
        pairs = [f"{a} to {b}" for (a, b), kind in sorted_links(frame.links) if kind == harm]
        parts += [f"{harm}: {units.listed(pairs, 12)}"] if pairs else []
    parts += [f"host {host} {condition}" for host, condition in sorted(frame.hosts.items())]
    if frame.calm:
        parts.append("all links open")
    return "; ".join(parts)


def _frame(frame: Frame, hosts: Sequence[str]) -> Markup:
    names = ", ".join(dict.fromkeys(fault.label for fault in frame.faults)) or "no fault"
    picture = tag(
        "svg",
        _network(frame, hosts[:HOSTS_DRAWN_MAX]),
        viewBox=f"0 0 {SIZE} {SIZE}",
        width=SIZE,
        height=SIZE,
        role="img",
        aria_label=description(frame, hosts),
    )
    when = f"{units.moment(frame.begin).removesuffix(' s')}\u2013{units.moment(frame.end)}"
    return tag(
        "li",
        picture,
        tag("b", clip(names, 34)),
        tag("span", when),
        class_="calm" if frame.calm else "rough",
    )


def _network(frame: Frame, hosts: Sequence[str]) -> Markup:
    middle, radius = SIZE / 2, SIZE / 2 - 20
    places: dict[str, tuple[float, float]] = {}
    for number, host in enumerate(hosts):
        turn = 2 * math.pi * number / max(1, len(hosts)) - math.pi / 2
        places[host] = (middle + radius * math.cos(turn), middle + radius * math.sin(turn))
    gone = [host for host, condition in frame.hosts.items() if condition != "degraded"]
    parted = sides(hosts, frame.links, gone)
    best = parted[0] if parted and 2 * len(parted[0]) > len(hosts) else []
    parts: list[str] = []
    for place, a in enumerate(hosts):
        for b in hosts[place + 1 :]:
            parts += _link(frame, (places[a], places[b]), (a, b))
    for host, (x, y) in places.items():
        parts += _host(host, x, y, frame.hosts.get(host, ""), host in best)
    return join(parts)


Spot = tuple[float, float]


def _link(frame: Frame, spots: tuple[Spot, Spot], hosts: tuple[str, str]) -> list[str]:
    there = frame.links.get(hosts)
    back = frame.links.get((hosts[1], hosts[0]))
    if there == back:
        return _line(spots[0], spots[1], there, arrow=False)
    return [
        *_line(*_offset(spots[0], spots[1]), there, arrow=True),
        *_line(*_offset(spots[1], spots[0]), back, arrow=True),
    ]


def _offset(a: Spot, b: Spot) -> tuple[Spot, Spot]:
    """Shift the line from a to b slightly to its right, so that both directions are visible."""
    length = math.dist(a, b) or 1.0
    dx, dy = (a[1] - b[1]) / length * 4, (b[0] - a[0]) / length * 4
    return (a[0] + dx, a[1] + dy), (b[0] + dx, b[1] + dy)


def _line(a: Spot, b: Spot, harm: Harm | None, *, arrow: bool) -> list[str]:
    """Draw a link from a to b that stops short of both circles."""
    length = math.dist(a, b) or 1.0
    ux, uy = (b[0] - a[0]) / length, (b[1] - a[1]) / length
    x1, y1, x2, y2 = a[0] + ux * 14, a[1] + uy * 14, b[0] - ux * 14, b[1] - uy * 14
    style = f"link {harm or 'well'}"
    parts: list[str] = [tag("line", x1=x1, y1=y1, x2=x2, y2=y2, class_=style)]
    if arrow:
        for side in (-1, 1):
            hx, hy = x2 - ux * 6 - uy * 3.5 * side, y2 - uy * 6 + ux * 3.5 * side
            parts.append(tag("line", x1=x2, y1=y2, x2=hx, y2=hy, class_=f"{style} head"))
    if harm == "cut":
        parts += _cross((x1 + x2) / 2, (y1 + y2) / 2, 4)
    return parts


def _cross(x: float, y: float, size: int) -> list[str]:
    return [
        tag("line", x1=x - dx, y1=y - size, x2=x + dx, y2=y + size, class_="cross")
        for dx in (-size, size)
    ]


def _host(host: str, x: float, y: float, condition: str, majority: bool) -> list[str]:
    style = f"host {condition or ('most' if majority else 'few')}"
    parts: list[str] = [
        tag("circle", cx=x, cy=y, r=12.5, class_=style),
        tag("text", clip(host, 4), x=x, y=y + 4, text_anchor="middle", class_=style),
    ]
    if condition == "down":
        parts += _cross(x, y, 9)
    elif condition:
        sign = "‖" if condition == "paused" else "!"
        parts.append(tag("circle", cx=x + 10, cy=y - 10, r=7, class_="sign"))
        parts.append(tag("text", sign, x=x + 10, y=y - 6.5, text_anchor="middle", class_="sign"))
    return parts
