"""The admission rule of all waiting lines: refuse work that would miss its deadline.

A line measures how fast it is served while it is busy, and refuses nothing until it knows. So a
burst that fits its deadlines passes. A *flow* is the work of one source, such as a namespace. A
flow that keeps being refused must also leave a reserve before its deadlines, which shortens the
standing queue, as in CoDel. The reserve absorbs errors of the estimate, and leaves room for others.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Iterable
from typing import Any, Final, NamedTuple, TypeVar

from quorate.core.errors import Overloaded
from quorate.core.histogram import Histogram

T = TypeVar("T")

SAMPLE_S: Final = 0.05
"""The shortest time over which a rate is measured."""
SAMPLES_MIN, SAMPLES_MAX = 3, 32
PROVEN_SAMPLES: Final = 16
CONFIDENT_S: Final = 1.5
"""An estimate from a shorter time is lowered by up to half, because a refusal is final."""
FORGET_S: Final = 1.0
"""A rate or a reserve is forgotten after it has not been confirmed for this long."""
RESERVE_MAX_S: Final = 2.0
"""This is also the longest time for which a line refuses work after the overload has ended."""
RESERVE_STEPS: Final = 20
"""A flow has its whole reserve after this many refusals, so a light flow has hardly any."""
SUSTAINED_REFUSALS: Final = 8
"""A flow is overloaded, and not just slow at first, once it has been refused this often."""
NEAR_S: Final = 0.5
"""Work with less time to spare than this cannot wait for a better estimate."""
REVIEW_S: Final = 0.1
REVIEW_RESERVE_RATIO: Final = 0.1
"""The share of its flow's reserve that work must still have once it is waiting."""
REVIEW_ITEM_S: Final = 20e-6
"""A long line is reviewed less often, so that reviews take a small share of the processor."""
LINK_MARGIN_RATIO: Final = 0.2
"""The share of a timeout that a link's backlog must not use, because other work waits behind it."""
RETRY_AFTER_MIN_S: Final = 0.1
FULL_RETRY_AFTER_S: Final = 0.5
"""The `retry_after` of a line that has reached its limit in items or bytes."""


def flow_by_size(name: str, size_bytes: int) -> Hashable:
    """Return the flow of a call on a link, so that small calls pass while large ones do not."""
    return name, size_bytes.bit_length()


class ServiceTime:
    """Estimates how long a busy line takes for its work, in any unit of work.

    Args:
        is_reviewed: Whether the line can still refuse work that it has admitted. Its estimate then
            begins later, and optimistic.
    """

    __slots__ = ("_is_reviewed", "_known_until", "_samples", "_took_s", "_unit_s", "_work")

    def __init__(self, *, is_reviewed: bool = True) -> None:
        self._is_reviewed = is_reviewed
        self._samples: deque[tuple[float, float]] = deque(maxlen=SAMPLES_MAX)
        self._took_s = self._work = self._unit_s = self._known_until = 0.0

    def observe(self, began: float, now: float, work: float) -> None:
        """Record that the line was busy from `began` to `now`, and finished this much work."""
        if began > self._known_until:
            self._samples.clear()
            self._took_s = self._work = self._unit_s = 0.0
        self._known_until = now + FORGET_S + 2 * (now - began)
        self._took_s += now - began
        self._work += work
        if self._took_s < SAMPLE_S or not work:
            return
        self._samples.append((self._took_s, self._work))
        self._took_s = self._work = 0.0
        if len(self._samples) >= SAMPLES_MIN or not self._is_reviewed:
            # The slowest sample is left out, because one stall says nothing about the future.
            usual = sorted(self._samples, key=lambda sample: sample[0] / sample[1])
            usual = usual[:-1] if len(usual) >= SAMPLES_MIN else usual
            took_s, done = map(sum, zip(*usual, strict=True))
            self._unit_s = took_s / done
            if self._is_reviewed and took_s < CONFIDENT_S:
                self._unit_s *= 0.5 + 0.5 * took_s / CONFIDENT_S

    @property
    def is_proven(self) -> bool:
        """Whether the estimate rests on more than a few slow items."""
        return len(self._samples) >= PROVEN_SAMPLES

    def unit_s(self, now: float) -> float:
        """Return the seconds for one unit of work, or 0 if that is unknown."""
        return self._unit_s if now <= self._known_until else 0.0


class LineStatistics(Histogram):
    """The refusals of one kind of line, and the waits that its admitted work could expect."""

    __slots__ = ("refused",)

    def __init__(self) -> None:
        super().__init__()
        self.refused = 0

    def statistics(self) -> dict[str, Any]:
        """Return the number of refusals, and the histogram as `latency`."""
        return {"refused_total": self.refused, "latency": super().statistics()}


class _Reserve(NamedTuple):
    """What a flow has earned with its recent refusals."""

    seconds: float = 0.0
    refusals: int = 0
    until: float = 0.0


class Admission:
    """Decides which work may wait in one line.

    Args:
        what: Names the line in errors.
        statistics: Where refusals and waits are counted.
    """

    __slots__ = ("_free_at", "_reserves", "_statistics", "_swept_at", "_what", "review_at")

    def __init__(self, what: str, statistics: LineStatistics) -> None:
        self._what = what
        self._statistics = statistics
        self._free_at: dict[Hashable, float] = {}
        """When the waiting work of each flow is expected to be done."""
        self._reserves: dict[Hashable, _Reserve] = {}
        self._swept_at = 0.0
        self.review_at = 0.0
        """When the next `review` is due."""

    def check(
        self, now: float, flow: Hashable, wait_s: float, cost_s: float, deadline: float
    ) -> Overloaded | None:
        """Decide on work that arrives.

        Args:
            now: The monotonic time.
            flow: The source of the work.
            wait_s: How long the work would wait. Work that need not wait is always admitted.
            cost_s: How long the work itself would take.
            deadline: When its caller gives up.

        Returns:
            The error for the caller, or None if the work is admitted.
        """
        if wait_s <= 0:
            return None
        slack_s = deadline - now - cost_s
        if wait_s > slack_s - min(self._reserve(flow, now).seconds, slack_s / 2):
            return self._refuse(now, flow, wait_s + cost_s, deadline, min(cost_s, wait_s))
        self._statistics.observe(wait_s)
        return None

    def admit(
        self, now: float, flow: Hashable, cost_s: float, deadline: float
    ) -> Overloaded | None:
        """Like `check`, for work that waits behind what its flow had at the last `review`."""
        wait_s = max(0.0, self._free_at.get(flow, now) - now)
        refusal = self.check(now, flow, wait_s, cost_s, deadline)
        if refusal is None:
            self._free_at[flow] = now + wait_s + cost_s
        return refusal

    def review(
        self,
        now: float,
        line: Iterable[tuple[T, Hashable, float, float]],
        *,
        ahead_s: float = 0.0,
        is_proven: bool,
    ) -> list[tuple[T, Overloaded]]:
        """Decide again on the waiting work, which may have arrived before the rate was known.

        The first items of a batch are often its slowest. So work that seems late stays until its
        deadline is near, unless its flow keeps being refused or a proven estimate is far off.

        Args:
            now: The monotonic time.
            line: (item, flow, cost in seconds, deadline), in the order of service.
            ahead_s: How long the work takes that has left the line and is not done.
            is_proven: Whether the costs follow from sizes, or else `ServiceTime.is_proven`.

        Returns:
            The items that must leave the line, each with the error for its caller.
        """
        self._free_at.clear()
        margins_s = {
            flow: reserve.seconds * REVIEW_RESERVE_RATIO
            for flow, reserve in self._reserves.items()
            if now < reserve.until and reserve.refusals >= SUSTAINED_REFUSALS
        }
        refused: list[tuple[T, Overloaded]] = []
        free_at, count = now + ahead_s, 0
        for item, flow, cost_s, deadline in line:
            count += 1
            needs_s, left_s = free_at + cost_s - now, deadline - now
            is_late = cost_s > 0 and needs_s + margins_s.get(flow, 0.0) > left_s
            if is_late and (
                flow in margins_s
                or left_s < ahead_s + cost_s + NEAR_S
                or (is_proven and needs_s > 2 * left_s)
            ):
                refused.append((item, self._refuse(now, flow, needs_s, deadline, cost_s)))
            else:
                self._free_at[flow] = free_at = free_at + cost_s
        self.review_at = now + max(REVIEW_S, count * REVIEW_ITEM_S)
        return refused

    def on_empty(self) -> None:
        """Record that nothing waits any more."""
        self._free_at.clear()
        self.review_at = 0.0

    def _reserve(self, flow: Hashable, now: float) -> _Reserve:
        reserve = self._reserves.get(flow)
        return reserve if reserve is not None and now < reserve.until else _Reserve()

    def _refuse(
        self, now: float, flow: Hashable, needs_s: float, deadline: float, cost_s: float
    ) -> Overloaded:
        self._statistics.refused += 1
        if now > self._swept_at + FORGET_S:
            self._swept_at = now
            self._reserves = {key: old for key, old in self._reserves.items() if now < old.until}
        left_s, (reserve_s, refusals, _) = max(0.0, deadline - now), self._reserve(flow, now)
        # A caller with a short deadline must not cause a long reserve for the others.
        limit_s = min(RESERVE_MAX_S, left_s / 2)
        grown_s = min(limit_s, reserve_s + max(limit_s / RESERVE_STEPS, cost_s))
        self._reserves[flow] = _Reserve(
            max(reserve_s, grown_s), refusals + 1, now + FORGET_S + cost_s
        )
        return Overloaded(
            f"{self._what} is overloaded: the call would need about {needs_s:.2f} s more, too much "
            f"of the {left_s:.2f} s until its deadline, so it was not started; retry later",
            retry_after=max(RETRY_AFTER_MIN_S, needs_s / 2),
        )
