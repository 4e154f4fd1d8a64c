"""The admission rule of links, which cannot give back what they have accepted.

A call cannot be refused once its bytes are queued, so a link decides on arrival. The bytes ahead
are known, and the link's throughput is measured.
"""

from collections import deque
from collections.abc import Hashable
from typing import Final

from quorate.core.calls.admission import NOTICE_S, SPARE_RATIO, SUSTAINED_S, LineStatistics
from quorate.core.errors import Overloaded
from quorate.core.overload_errors import OverloadTimeout

SAMPLE_S: Final = 0.05
"""The shortest time over which a throughput is measured."""
SAMPLES_MAX: Final = 32
MEMORY_S: Final = 3.0
"""How long a throughput stays known. A narrow link acknowledges a large batch only this often."""
OVERLOADED_SPARE_RATIO: Final = 0.5
"""The share of its timeout that a flow leaves to others while it keeps being refused."""


def flow_by_size(name: str, size_bytes: int) -> Hashable:
    """Return the flow of a call on a link, so that small calls pass while large ones do not."""
    return name, size_bytes.bit_length()


class LinkSpeed:
    """Measures how long a busy link takes for a byte."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, float]] = deque(maxlen=SAMPLES_MAX)
        self._took_s = self._sent_bytes = self._byte_s = self._known_until = 0.0

    def observe(self, began: float, now: float, sent_bytes: float) -> None:
        """Record that the link was busy from `began` to `now`, and carried this much."""
        if began > self._known_until:
            self._samples.clear()
            self._took_s = self._sent_bytes = self._byte_s = 0.0
        self._known_until = now + MEMORY_S + 2 * (now - began)
        self._took_s += now - began
        self._sent_bytes += sent_bytes
        if self._took_s < SAMPLE_S or not sent_bytes:
            return
        self._samples.append((self._took_s, self._sent_bytes))
        self._took_s = self._sent_bytes = 0.0
        # The slowest sample is omitted, because one stall says nothing about the link.
        if usual := sorted(self._samples, key=lambda sample: sample[0] / sample[1])[:-1]:
            took_s, total_bytes = map(sum, zip(*usual, strict=True))
            self._byte_s = took_s / total_bytes

    def byte_s(self, now: float) -> float:
        """Return the seconds for one byte, or 0 if that is unknown."""
        return self._byte_s if now <= self._known_until else 0.0


class LinkAdmission:
    """Refuses the calls that a link's backlog would make late.

    Args:
        what: Names the link in errors.
        statistics: Where refusals and waits are counted.
    """

    def __init__(self, what: str, statistics: LineStatistics) -> None:
        self._what = what
        self._statistics = statistics
        self._refused: dict[Hashable, tuple[float, float]] = {}
        """By flow: until when it counts as overloaded, and the time that it must then spare."""

    def check(
        self, now: float, flow: Hashable | None, needs_s: float, deadline: float
    ) -> Overloaded | None:
        """Decide on a call that arrives.

        Args:
            now: The monotonic time.
            flow: The source of the call, or None if it is too small to add to the backlog.
            needs_s: How long the link takes for its backlog and the call, or 0 if it is idle.
            deadline: When the caller gives up.

        Returns:
            The error for the caller, or None if the call is admitted.
        """
        if needs_s <= 0:
            return None
        left_s = deadline - now
        until, reserve_s = self._refused.get(flow, (now, 0.0))
        reserve_s = reserve_s if now < until else 0.0
        spare_s = min(max(reserve_s, SPARE_RATIO * left_s), OVERLOADED_SPARE_RATIO * left_s)
        if needs_s + (0.0 if flow is None else spare_s) <= left_s:
            self._statistics.observe(needs_s)
            return None
        self._statistics.refused += 1
        if flow not in self._refused:
            self._refused = {key: row for key, row in self._refused.items() if now < row[0]}
        # One refusal proves nothing: a light flow may have met the peak of another's backlog.
        if now < until:
            reserve_s = max(reserve_s, OVERLOADED_SPARE_RATIO * left_s)
        self._refused[flow] = now + SUSTAINED_S, reserve_s
        return OverloadTimeout(
            f"{self._what} is overloaded: its backlog takes {needs_s:.2f} s, too much of the "
            f"{left_s:.2f} s until the call's deadline, so the call was not started; retry later",
            retry_after=max(NOTICE_S, needs_s / 2),
        )
