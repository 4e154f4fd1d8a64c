"""The admission rule of waiting lines: refuse a call on evidence, never on a forecast.

A line is a plain queue until one of its calls has run out of time. From then on, it starts a call
of that *flow*, the work of one source, only with a margin of time left. If it keeps refusing calls
that have waited, it lets the flow's calls in only about as fast as it starts them. The flow is
forgotten once no call of it has been late for a whole timeout.
"""

import math
from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from quorate.core.errors import Overloaded
from quorate.core.overload_errors import OverloadTimeout
from quorate.core.structures.histogram import Histogram

SPARE_RATIO: Final = 0.1
"""A line refuses nothing while its calls finish with this share of their timeout to spare."""
FIRST_MARGIN_RATIO, PIPELINE_MARGIN_RATIO, MARGIN_RATIO_MAX = 0.025, 0.5, 0.8
"""Limits on the margin, as shares of the timeout. It begins small, because slow calls may end."""
DECAY_RATIO: Final = 0.95
"""How much of a slow call's duration is remembered after each further call."""
SUSTAINED_S: Final = 1.0
"""Arrivals are refused once waiting calls have been refused for this long."""
ARRIVALS_PER_START: Final = 1.1
"""The excess is refused after its wait, which shows that the overload continues."""
NOTICE_S: Final = 0.1
"""The time that a refusal needs to reach a caller on another host before that caller gives up."""
FULL_RETRY_AFTER_S: Final = 0.5
"""The `retry_after` of a line that has reached its limit in items or bytes."""


class LineStatistics(Histogram):
    """The refusals of one kind of line, and the waits of its calls."""

    __slots__ = ("refused",)

    def __init__(self) -> None:
        super().__init__()
        self.refused = 0

    def statistics(self) -> dict[str, Any]:
        """Return the number of refusals, and the histogram as `latency`."""
        return {"refused_total": self.refused, "latency": super().statistics()}


class Ticket(NamedTuple):
    """What a line knows of a call. The times are monotonic, and the deadline may be infinite."""

    flow: Hashable
    came_at: float
    deadline: float

    @property
    def timeout_s(self) -> float:
        """The time that the call had when it arrived."""
        return self.deadline - self.came_at

    @property
    def notice_at(self) -> float:
        """When to refuse the call if its caller must learn of that before the deadline."""
        return self.deadline - min(NOTICE_S, SPARE_RATIO * self.timeout_s)


@dataclass(slots=True)
class _LateFlow:
    """A flow of which a call has recently run out of time."""

    until: float = 0.0
    timeout_s: float = 0.0
    """The longest timeout that was too short."""
    margin_ratio: float = 0.0
    """The limit on the margin, as a share of `timeout_s`. It grows while calls finish late."""
    raised_at: float = 0.0
    service_s: float = 0.0
    """The duration of its longer recent calls."""
    refusing_since: float = math.inf
    kept_out_at: float = 0.0
    """When an arrival was last refused."""
    credit: float = math.inf
    """How many more calls may arrive."""

    @property
    def margin_s(self) -> float:
        """The time that a call must have left to be started."""
        needed_s = self.service_s + min(self.service_s, SPARE_RATIO * self.timeout_s)
        return min(needed_s, self.margin_ratio * self.timeout_s)


class Admission:
    """Decides which calls of one line are refused. `now` is always the monotonic time.

    Args:
        what: Names the line in errors.
        statistics: Where refusals and waits are counted.
        is_pipelined: Whether many calls run at once. Those behind a late call have then started
            already, so the line reacts when a call is nearly late, and with its whole margin.
    """

    __slots__ = ("_is_pipelined", "_what", "late_flows", "statistics")

    def __init__(
        self, what: str, statistics: LineStatistics, *, is_pipelined: bool = False
    ) -> None:
        self._what = what
        self._is_pipelined = is_pipelined
        self.statistics = statistics
        self.late_flows: dict[Hashable, _LateFlow] = {}

    def on_arrival(self, ticket: Ticket) -> Overloaded | None:
        """Return the error for a call that may not join the line, or None."""
        flow = self._late_flow(ticket, ticket.came_at)
        if flow is None or ticket.timeout_s >= 2 * flow.timeout_s:  # it may still succeed
            return None
        if flow.margin_s > flow.timeout_s / 2:  # only the newest of such slow calls can succeed
            return None
        if flow.credit < 1:
            flow.kept_out_at = ticket.came_at
            # A retry within the same deadline would only take the place of a call that has time.
            return self._refusal("earlier calls keep running out of time", ticket.timeout_s)
        flow.credit -= 1
        return None

    def on_start(self, ticket: Ticket, now: float) -> Overloaded | None:
        """Return the error for a call whose turn has come too late, or None if it may start."""
        if flow := self._late_flow(ticket, now):
            has_eased = now > flow.kept_out_at + SUSTAINED_S
            margin_s = flow.margin_s
            if self._is_pipelined and not has_eased:  # or the line would recover with no slack
                margin_s += SPARE_RATIO * flow.timeout_s
            elif self._is_pipelined and now > flow.until - flow.timeout_s / 2:
                # No call has been late for half a timeout, so one that just fits may start.
                margin_s = min(margin_s, flow.service_s)
            # A call that has hardly waited always starts, and so corrects an outdated margin.
            if ticket.deadline - now < min(margin_s, MARGIN_RATIO_MAX * ticket.timeout_s):
                return self.on_expired(ticket, now)
            flow.credit += ARRIVALS_PER_START * (2 if has_eased else 1)
        elif now > ticket.deadline:
            return self.on_expired(ticket, now)
        self.statistics.observe(now - ticket.came_at)
        return None

    def on_expired(self, ticket: Ticket, now: float) -> Overloaded:
        """Return the error for a call that has used up its time in the line."""
        flow = self._mark_late(ticket, now)
        flow.refusing_since = min(flow.refusing_since, now)
        if now >= flow.refusing_since + SUSTAINED_S and flow.credit == math.inf:
            flow.credit = 1.0
            flow.kept_out_at = now
        # A retry within the same deadline would arrive after calls that were sent later.
        retry_after_s = max(ticket.timeout_s / 2, ticket.deadline - now)
        return self._refusal(f"it has waited for {now - ticket.came_at:.2f} s", retry_after_s)

    def on_finish(self, ticket: Ticket, began: float, now: float) -> None:
        """Record that a call which started at `began` has ended, or that its caller gave up."""
        flow = self._late_flow(ticket, now)
        service_s = now - began
        if service_s > MARGIN_RATIO_MAX * ticket.timeout_s:  # no margin would have helped
            return
        if self._is_pipelined and ticket.deadline - now < SPARE_RATIO * ticket.timeout_s:
            flow = self._mark_late(ticket, now)
            flow.margin_ratio = PIPELINE_MARGIN_RATIO
        elif now >= ticket.notice_at:
            flow = self._mark_late(ticket, now)
            # One stall makes all running calls late, and counts once.
            if began >= flow.raised_at:
                flow.margin_ratio = min(
                    2 * flow.margin_ratio or FIRST_MARGIN_RATIO, MARGIN_RATIO_MAX
                )
                flow.raised_at = now
        if flow is not None:
            flow.service_s = max(service_s, DECAY_RATIO * flow.service_s)

    def on_empty(self, now: float) -> None:
        """Record that nothing waits any more, so that every call may join the line again."""
        self._forget_old(now)
        for flow in self.late_flows.values():
            flow.refusing_since = flow.credit = math.inf

    def _late_flow(self, ticket: Ticket, now: float) -> _LateFlow | None:
        flow = self.late_flows.get(ticket.flow) if self.late_flows else None
        return flow if flow and now < flow.until else None

    def _mark_late(self, ticket: Ticket, now: float) -> _LateFlow:
        flow = self._late_flow(ticket, now)
        if flow is None:
            if len(self.late_flows).bit_count() == 1:  # at powers of two, to stay linear
                self._forget_old(now)
            flow = self.late_flows[ticket.flow] = _LateFlow(raised_at=now)
        flow.until = max(flow.until, now + ticket.timeout_s)
        flow.timeout_s = max(flow.timeout_s, ticket.timeout_s)
        return flow

    def _forget_old(self, now: float) -> None:
        self.late_flows = {key: flow for key, flow in self.late_flows.items() if now < flow.until}

    def _refusal(self, why: str, retry_after_s: float) -> Overloaded:
        self.statistics.refused += 1
        return OverloadTimeout(
            f"{self._what} is overloaded: the call was not started, because {why}; retry later, "
            "or raise its timeout",
            retry_after=max(NOTICE_S, retry_after_s),
        )
