"""How long a replay waits for a body to ask for rows that it asked for before."""

import math
from collections.abc import Collection
from typing import Final

from quorate.hosts.runs.replay.history import History
from quorate.hosts.runs.replay.requests import Request
from quorate.hosts.runs.replay.tasks import BlockedOn
from quorate.hosts.runs.rows import StepRow

ASKED_WITHIN_S: Final = 5.0
"""The wait for a request that may be blocked on a lock or an event, or may have been replaced."""
IO_WITHIN_S: Final = 120.0
"""The extra wait for a request that is blocked on real I/O while other tasks could go on."""


class ReplayTimeout:
    """The time limits of one execution.

    Args:
        history: Its rows.
        is_bounded: Whether it must end even if the body's own I/O never does.
    """

    def __init__(self, history: History, *, is_bounded: bool) -> None:
        self._history = history
        self._is_bounded = is_bounded
        self.is_cancelled = False
        """A cancellation waits for the end of the replay."""
        self.has_expired = False
        """It has waited in vain once, so the code has probably changed."""

    def timers_to_fire(self, rows: Collection[StepRow], new: Collection[Request]) -> list[Request]:
        """Return the timers without a result that may lie on the body's way to these rows."""
        if any(row.asked < 0 for row in rows):  # timers were not recorded at that time
            return [request for request in new if request.fire is not None]
        expired = [request for request in new if request.is_expired]
        if expired:  # release faa06acc did not record these
            return expired
        if all(map(self._history.precedes_retry, rows)):
            return []
        sleeps = [request for request in new if request.is_sleep]
        if not all(map(self._history.is_strict, rows)):
            return sleeps
        # A task that polls may need more rounds than before. Other sleeps had not ended yet.
        places = {row.place for row in rows}
        return [request for request in sleeps if request.follows_io or request.strand_id in places]

    def seconds(
        self,
        rows: Collection[StepRow],
        new: Collection[Request],
        blocked: BlockedOn,
        *,
        is_final: bool,
        sleeps: bool,
    ) -> float:
        """Return how long to wait.

        Args:
            rows: What the body has not asked for.
            new: What it has asked for instead.
            blocked: What can wake it.
            is_final: Whether the run is suspended afterwards; if not, it goes on without the rows.
            sleeps: Whether a timer of the body will fire meanwhile.
        """
        history = self._history
        if sleeps:
            blocked = BlockedOn.OUTSIDE if is_final else max(blocked, BlockedOn.UNKNOWN)
        if blocked is BlockedOn.INSIDE:
            return 0.0
        short_s = ASKED_WITHIN_S + 2 * max(row.io_ms for row in rows) / 1000
        if self.is_cancelled:
            return short_s
        if not new and not history.expects_results:  # nothing else could go on
            return short_s + IO_WITHIN_S if self._is_bounded else math.inf
        is_old = all(history.precedes_retry(row) and not row.io_ms for row in rows)
        may_differ = self.has_expired or is_old
        if may_differ and not is_final and blocked is BlockedOn.UNKNOWN and not sleeps:
            return 0.0
        places = {row.place for row in rows}
        is_replaced = any(request.origin.place in places for request in new)
        must_come = is_final or any(map(history.is_strict, rows))
        # Libraries wait for real I/O on events, locks and queues too.
        may_be_io = blocked is BlockedOn.OUTSIDE or (is_final and all(map(history.is_strict, rows)))
        is_long = may_be_io and must_come and not is_replaced
        return short_s + IO_WITHIN_S * is_long
