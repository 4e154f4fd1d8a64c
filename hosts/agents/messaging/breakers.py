"""Circuit breakers for the asks of one host: calls to a method that keeps timing out fail at once.

A breaker belongs to one method of one agent, because one method may answer while another hangs. It
stays open only while calls keep timing out, so old failures never refuse a call.
"""

from dataclasses import dataclass
from typing import Final

from quorate.core.errors import BreakerOpen
from quorate.core.overload_errors import BreakerTimeout

TIMEOUTS_MIN: Final = 5
"""A breaker opens only after this many timeouts in a row."""
FAILING_S: Final = 1.0
"""The shortest time that those timeouts must span."""
PROBE_S: Final = 0.5
"""The longest interval between the calls that pass an open breaker."""
OPEN_S: Final = 1.0
"""A breaker closes if no call has timed out for this long."""

Destination = tuple[str, str]
"""(agent, method)"""


@dataclass(slots=True)
class _Failures:
    first_at: float
    last_at: float = 0.0
    count: int = 0
    timeout_s: float = 0.0
    """The longest timeout that was too short."""
    probe_at: float = 0.0


class Breakers:
    """The circuit breakers of one host.

    Attributes:
        failing: The destinations whose last calls have timed out.
        refused: How many calls the open breakers have refused.
    """

    def __init__(self) -> None:
        self.failing: dict[Destination, _Failures] = {}
        self.refused = 0

    def check(self, destination: Destination, timeout_s: float, now: float) -> BreakerOpen | None:
        """Decide whether a call may be sent.

        Args:
            destination: The agent and the method.
            timeout_s: The call's timeout. A call passes if it is longer than those that failed.
            now: The monotonic time.

        Returns:
            The error for the caller, or None if the call may be sent. A call that passes an open
            breaker as a probe delays the next probe.
        """
        failures = self.failing.get(destination)
        if (
            failures is None
            or failures.count < TIMEOUTS_MIN
            or failures.last_at - failures.first_at < FAILING_S
            or now > failures.last_at + OPEN_S
            or timeout_s > failures.timeout_s  # a more patient caller may still be answered
        ):
            return None
        if now >= failures.probe_at:
            failures.probe_at = now + min(PROBE_S, timeout_s)
            return None
        self.refused += 1
        return BreakerTimeout(
            f"agent {destination[0]!r}, {destination[1]}: the last {failures.count} calls from "
            "this host timed out, so this one was not sent; retry later",
            retry_after=failures.probe_at - now,
        )

    def on_timeout(self, destination: Destination, timeout_s: float, now: float) -> None:
        """Record a call that got no answer within `timeout_s`."""
        failures = self.failing.setdefault(destination, _Failures(now))
        failures.last_at = now
        failures.count += 1
        failures.timeout_s = max(failures.timeout_s, round(timeout_s, 6))

    def on_answer(self, destination: Destination) -> None:
        """Close the breaker of a destination that has answered."""
        self.failing.pop(destination, None)

    def sweep(self, now: float) -> None:
        """Forget the destinations that are no longer called."""
        for destination, failures in list(self.failing.items()):
            if now > failures.last_at + failures.timeout_s + OPEN_S:
                del self.failing[destination]
