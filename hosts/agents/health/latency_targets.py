"""Checks whether the methods of this host's agents meet their latency targets.

A target is checked against the calls that ended on this host in the last minute. A miss is reported
immediately, and then at most once a minute if more calls were late.
"""

import logging
import math
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from quorate.hosts.agents.model.classes import AgentClass, Classes
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.model.method_latency import Goal, Timing

log = logging.getLogger("quorate.goals")

WINDOW_S: Final = 60.0
CHECK_S: Final = 1.0


class Window:
    """The calls of one method in the last minute."""

    def __init__(self, timing: Timing, goal: Goal) -> None:
        self._timing = timing
        self._goal = goal
        self._checks: deque[tuple[float, int, int]] = deque()
        """(time, calls, late calls), with cumulative counts."""
        self._before = (0, 0)
        self._reported_at = -math.inf
        self._reported_late = 0

    def should_report(self, now: float) -> bool:
        """Take a sample, and return whether a missed target must be reported now."""
        late = self._timing.late
        self._checks.append((now, self._timing.calls, late))
        while self._checks[0][0] <= now - WINDOW_S:
            self._before = self._checks.popleft()[1:]
        if late == self._reported_late or now < self._reported_at + WINDOW_S or self.shown()["met"]:
            return False
        self._reported_at = now
        self._reported_late = late
        return True

    def shown(self) -> dict[str, Any]:
        calls = self._timing.calls - self._before[0]
        late = self._timing.late - self._before[1]
        goal = self._goal
        met = not late or (calls - late) / calls >= goal.ratio
        return {"ms": goal.ms, "ratio": goal.ratio, "calls": calls, "late": late, "met": met}


class LatencyTargets:
    """The latency targets of one host. `emit(subject, value)` publishes a cluster event."""

    def __init__(
        self, context: AgentContext, classes: Classes, emit: Callable[[str, Any], None]
    ) -> None:
        self._context = context
        self._classes = classes
        self._windows: dict[tuple[str, str], Window] = {}
        self._known: set[Timing] = set()
        self._checked_at = -math.inf
        self._emit = emit

    def on_class(self) -> None:
        """Start tracking the targets of newly registered classes."""
        for cls in self._classes.all():
            for name, method in cls.terms.items():
                timing = method.timing
                if timing.goal is not None and timing not in self._known:
                    self._known.add(timing)
                    self._windows[cls.kind, name] = Window(timing, timing.goal)

    def on_beat(self, now: float) -> None:
        if not self._windows or now < self._checked_at + CHECK_S:
            return
        self._checked_at = now
        for (kind, method), window in self._windows.items():
            if window.should_report(now):
                self._tell({"kind": kind, "method": method, **window.shown()})

    def _tell(self, missed: dict[str, Any]) -> None:
        missed["host"] = self._context.host_id
        log.warning(
            "%(kind)s.%(method)s misses its goal on host %(host)s: %(late)d of %(calls)d calls of "
            "the last minute took longer than %(ms)g ms",
            missed,
        )
        self._emit("goals.missed", missed)

    def of(self, cls: AgentClass) -> dict[str, Any]:
        """Return the status of each method's target."""
        return {name: w.shown() for (kind, name), w in self._windows.items() if kind == cls.kind}

    def statistics(self) -> list[dict[str, Any]]:
        """Return a row for each method that was called here or has a target."""
        rows: list[dict[str, Any]] = []
        for cls in self._classes.all():
            goals = self.of(cls)
            for name, method in cls.current_methods().items():
                if method.timing.calls or name in goals:
                    rows.append({"kind": cls.kind, "method": name, **method.timing.statistics()})
                if name in goals:
                    rows[-1] |= {"late": method.timing.late, "goal": goals[name]}
        return rows
