"""Checks, from the events in `faults.jsonl`, that every fault of a test had an effect."""

from collections.abc import Iterable, Mapping
from typing import Any

from quorate.chaos.live.nemesis.schedule import Plan


def without_effect(faults: Iterable[Mapping[str, Any]]) -> list[str]:
    """Return a message for each fault that showed no effect or never ended.

    A fault whose hosts were all down because of another fault is excused, provided that it showed
    an effect at another time.
    """
    events = list(faults)
    showed = {event.get("name") for event in events if event.get("shown")}
    open_ones: dict[str, float] = {}
    found: list[str] = []
    for event in events:
        name, phase = str(event.get("name")), event.get("phase")
        if phase == "begin":
            open_ones[name] = float(event.get("t", 0.0))
        elif phase == "end":
            open_ones.pop(name, None)
            excused = event.get("nobody_there") and event.get("name") in showed
            if not event.get("shown") and not excused:
                found.append(f"the fault {name} showed no effect: {event.get('effect')}")
    return [*found, *(f"the fault {name} was never ended" for name in open_ones)]


def reasons_against(plan: Plan, faults: Iterable[Mapping[str, Any]]) -> list[str]:
    """Return the reasons why the faults make the test invalid, if there are any."""
    events = list(faults)
    if plan.does_nothing:
        return []
    skipped = [event for event in events if event.get("phase") == "skipped"]
    if not any(event.get("phase") == "begin" for event in events):
        why = f": {skipped[0].get('why')}" if skipped else ""
        return [f"no fault of {plan.name!r} was injected{why}"]
    return without_effect(events)
