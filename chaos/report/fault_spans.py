"""Turns fault events into time spans, and derives the state of links and hosts from them.

An ordered pair (a, b) is the link that carries messages from a to b.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Any, Literal, cast

Pair = tuple[str, str]
Harm = Literal["cut", "impaired"]
Condition = Literal["down", "paused", "degraded"]

CUTTING = frozenset(
    (
        *("halves", "isolate", "isolate-leader", "majority-ring", "bridge", "one-way"),
        *("non-transitive", "flapping", "black-hole", "refuse", "stall", "partition", "cut"),
    )
)
"""Faults that block their links completely. Other link faults only degrade them."""
CONDITIONS: dict[str, Condition] = {
    "kill": "down",
    "stop": "down",
    "restart": "down",
    "restart-all": "down",
    "rolling-restart": "down",
    "pause": "paused",
}
"""The effect of a fault on its hosts. `degraded` hosts keep running with a disk, clock or
drain fault.
"""
ABSENT: tuple[Condition, ...] = ("down", "paused")
CUT_KINDS = frozenset({"black_hole", "refused", "stalled", "cut"})
"""Link conditions that block all traffic, for events that name the condition."""


@dataclass(frozen=True, slots=True)
class Fault:
    """The time span of one fault, in seconds since the test began."""

    name: str
    begin: float
    end: float | None
    """None if the test ended before the fault did."""
    hosts: tuple[str, ...] = ()
    pairs: tuple[Pair, ...] = ()
    kind: str = ""
    """The kinds of link condition, separated by commas, if the event names them."""
    number: int = 0
    """The fault's number in the charts, from 1 in order of start time."""
    more: Mapping[str, Any] = field(default_factory=dict[str, Any])
    """The other fields of its events, such as the observed `effect`."""

    @property
    def label(self) -> str:
        """The fault in words, such as `isolate the leader (b)`, or else its name."""
        text = self.more.get("text")
        return text if isinstance(text, str) and text else self.name

    @property
    def harm(self) -> Harm:
        if self.kind:
            return "cut" if CUT_KINDS.issuperset(self.kind.split(", ")) else "impaired"
        return "cut" if self.name in CUTTING else "impaired"

    @property
    def condition(self) -> Condition | None:
        """The effect on its hosts, or None for a link fault."""
        known = CONDITIONS.get(self.name)
        return known if known or self.pairs or self.name in CUTTING else "degraded"

    def lasts_until(self, end_s: float) -> float:
        return max(self.begin, end_s) if self.end is None else self.end


_KNOWN = ("k", "name", "phase", "t", "time", "hosts", "pairs", "kind", "kinds")


def spans(events: Iterable[Mapping[str, Any]]) -> list[Fault]:
    """Match each end event with the oldest open fault of the same name and `id`.

    A `change` event, such as that of a flapping link, ends one span and starts the next.
    """
    running: dict[tuple[str, str], list[Fault]] = {}
    done: list[Fault] = []
    for event in sorted(events, key=lambda event: event["t"]):
        name, time = str(event["name"]), float(event["t"])
        phase = event.get("phase", "begin")
        if name == "none" or phase not in ("begin", "end", "change"):
            continue
        before = running.setdefault((name, str(event.get("id"))), [])
        if phase != "begin" and before:
            ended = before.pop(0)
            done.append(replace(ended, end=time, more={**ended.more, **_more(event)}))
        if phase != "end":
            before.append(_begun(event, name, time))
    done += [fault for waiting in running.values() for fault in waiting]
    done = [fault for fault in done if fault.more.get("phase") != "change" or fault.pairs]
    done.sort(key=lambda fault: (fault.begin, fault.name))
    return [replace(fault, number=number) for number, fault in enumerate(done, 1)]


def _more(event: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in event.items() if key not in _KNOWN}


def _begun(event: Mapping[str, Any], name: str, time: float) -> Fault:
    more = _more(event)
    if event.get("phase") == "change":
        more["phase"] = "change"
    kind = event.get("kind") or event.get("kinds") or ""
    if isinstance(kind, list | tuple):
        kind = ", ".join(str(one) for one in cast("list[Any]", kind))
    return Fault(name, time, None, _hosts(event), _pairs(event), str(kind), 0, more)


def _hosts(event: Mapping[str, Any]) -> tuple[str, ...]:
    hosts = event.get("hosts")
    items = cast("list[Any]", hosts) if isinstance(hosts, list | tuple) else []
    return tuple(dict.fromkeys(str(host) for host in items))


def _pairs(event: Mapping[str, Any]) -> tuple[Pair, ...]:
    pairs = event.get("pairs")
    items = cast("list[Any]", pairs) if isinstance(pairs, list | tuple) else []
    found: dict[Pair, None] = {}
    for item in items:
        both = cast("list[Any]", item) if isinstance(item, list | tuple) else []
        if len(both) == 2:
            found[(str(both[0]), str(both[1]))] = None
    return tuple(found)


# --- network state over time ----------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Frame:
    """The network between two changes."""

    begin: float
    end: float
    links: Mapping[Pair, Harm]
    """The links that had a fault."""
    hosts: Mapping[str, Condition]
    """The hosts that had a fault."""
    faults: tuple[Fault, ...]

    @property
    def calm(self) -> bool:
        return not self.links and not self.hosts and not self.faults


def state_of(running: Sequence[Fault]) -> tuple[dict[Pair, Harm], dict[str, Condition]]:
    """Return the state of links and hosts under these faults. The more severe fault wins."""
    links: dict[Pair, Harm] = {}
    hosts: dict[str, Condition] = {}
    worst: tuple[Condition, ...] = ("degraded", "paused", "down")
    for fault in running:
        for pair in fault.pairs:
            if links.get(pair) != "cut":
                links[pair] = fault.harm
        condition = fault.condition
        for host in fault.hosts if condition else ():
            known = worst.index(hosts.get(host, "degraded"))
            hosts[host] = worst[max(known, worst.index(condition or "degraded"))]
    return links, hosts


def film(faults: Sequence[Fault], end_s: float) -> list[Frame]:
    """Return one frame for each interval between network changes, over the whole test."""
    if end_s <= 0:
        return []
    cuts = {0.0, end_s}
    for fault in faults:
        cuts |= {min(fault.begin, end_s), min(fault.lasts_until(end_s), end_s)}
    times = sorted(cuts)
    frames: list[Frame] = []
    for begin, end in pairwise(times):
        running = [f for f in faults if f.begin <= begin and f.lasts_until(end_s) >= end]
        links, hosts = state_of(running)
        frames.append(Frame(begin, end, links, hosts, tuple(running)))
    return frames


def picked(frames: Sequence[Frame], most: int) -> list[Frame]:
    """Select up to `most` frames, in time order, preferring distinct and then longer ones."""
    seen: set[tuple[Any, ...]] = set()
    ranked: list[tuple[bool, float, int]] = []
    for place, frame in enumerate(frames):
        appearance = (frozenset(frame.links.items()), frozenset(frame.hosts.items()))
        ranked.append((appearance in seen, frame.begin - frame.end, place))
        seen.add(appearance)
    places = sorted(place for _, _, place in sorted(ranked)[:most])
    return [frames[place] for place in places]


def sides(hosts: Sequence[str], links: Mapping[Pair, Harm], down: Iterable[str]) -> list[list[str]]:
    """Group the hosts by two-way connectivity, direct or indirect, with the largest group first.

    Each host that is down or paused forms its own group.
    """
    gone = set(down)
    left = list(hosts)
    found: list[list[str]] = []
    while left:
        side: list[str] = []
        reach = [left.pop(0)]
        while reach:
            host = reach.pop()
            side.append(host)
            if host in gone:
                continue
            near = [
                other
                for other in left
                if other not in gone
                and links.get((host, other)) != "cut"
                and links.get((other, host)) != "cut"
            ]
            reach += near
            left = [other for other in left if other not in near]
        found.append(sorted(side))
    return sorted(found, key=lambda side: (-len(side), side))


def sorted_links(links: Mapping[Pair, Harm]) -> list[tuple[Pair, Harm]]:
    """Sort links for display, with cut links first."""
    return sorted(links.items(), key=lambda item: (item[1] != "cut", item[0]))
