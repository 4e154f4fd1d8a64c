"""Detects that this member is much slower than the majority of its group.

The measure is the time from the commit of an entry until this member has written it. A commit
proves that a majority has written the entry, so the time that it took shows how slow the others
are. If all disks are equally slow, no member lags, and a majority never does. Their sync times may
vary widely, so the comparison includes the slow commits of the recent past.

Time counts only while the event loop runs, so a blocked loop is not mistaken for a slow disk.
"""

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

TICK_MAX_S: Final = 0.3
"""A longer gap between two ticks is a stall of the event loop, and counts as this long."""
SAMPLES_MAX: Final = 1024
LAG_RATIO: Final = 2.0
"""A lag counts only beyond this multiple of the time that the majority needs for an entry."""
RECENT_COMMITS_MAX: Final = 16
RECENT_S: Final = 20.0
DISK_LAG_MAX_S: Final = 2.5
"""A member is behind when its disk has kept a committed entry waiting for this long."""
LAG_MAX_S: Final = 5.0
"""The same for any other cause, such as a narrow link."""
CATCH_UP_MAX_S: Final = 60.0
"""A member with this lag no longer counts as catching up, even if entries keep arriving."""
TOLERATED_LAG_S: Final = 0.5
PENALTY_MAX_S: Final = DISK_LAG_MAX_S - TOLERATED_LAG_S
"""Shorter disruptions add up to a penalty, which stalls the member at this size."""
PENALTY_DECAY_RATIO: Final = 0.1
"""The penalty that is forgiven in each second without a disruption."""
RECOVERY_FIRST_S: Final = 3.0
"""A stalled member must keep up for this long. The time doubles if it soon stalls again."""
RECOVERY_MAX_S: Final = 12.0
RELAPSE_S: Final = 60.0
SLOW_SYNC_S: Final = 1.0
"""A sync of this length is reported as a slow disk."""
PROBE_INTERVAL_S: Final = 0.5
SLOW_DISK: Final = "its disk is much slower than those of the other hosts"


class _Sample(NamedTuple):
    position: int
    """The entry's index."""
    since: float
    """When the entry was first seen or, once it is committed, when that became known."""
    commit_s: float = 0.0


class LagMonitor:
    """The lag of one member. It does no I/O; the driver calls `tick` several times a second."""

    def __init__(self, now: float) -> None:
        self.lag_s = 0.0
        """How long the oldest committed entry has waited here, or 0 if the majority was as slow."""
        self.disk_lag_s = 0.0
        """`lag_s` if that entry waits for this member's disk, otherwise 0."""
        self.stalled = ""
        """Why this member cannot keep up, or "" once it has recovered."""
        self.is_needed: Callable[[], bool] = lambda: False
        """Whether no other host takes work, so that a longer recovery would protect nothing."""
        self._ticked_at = now
        self._time = 0.0
        self._uncommitted: deque[_Sample] = deque(maxlen=SAMPLES_MAX)
        self._unwritten: deque[_Sample] = deque()
        self._commits: deque[_Sample] = deque(maxlen=RECENT_COMMITS_MAX)
        self._newest = self._durable = 0
        self._advanced_at = 0.0
        self._majority_s = self._penalty_s = 0.0
        self._writing_s = self._last_sync_s = self._synced_at = 0.0
        self._slow_at = self._recovered_at = float("-inf")
        self._recovery_s = RECOVERY_FIRST_S

    @property
    def sync_s(self) -> float:
        """The duration of the last sync, or of the current one if that is already longer."""
        return max(self._writing_s, self._last_sync_s)

    @property
    def commit_wait_s(self) -> float:
        """How long the oldest uncommitted entry has waited for a majority."""
        return self._time - self._uncommitted[0].since if self._uncommitted else 0.0

    @property
    def is_behind(self) -> bool:
        """Whether the lag is over its limit at this moment."""
        return self.disk_lag_s >= DISK_LAG_MAX_S or self.lag_s >= LAG_MAX_S

    @property
    def is_catching_up(self) -> bool:
        """Whether entries keep arriving, the disk writes them promptly, and the lag is bounded."""
        is_advancing = self._time - self._advanced_at < LAG_MAX_S
        return is_advancing and self.sync_s < SLOW_SYNC_S and self.lag_s < CATCH_UP_MAX_S

    @property
    def wants_probe(self) -> bool:
        """Whether to write something, so that an idle member notices when its disk recovers."""
        is_suspect = bool(self.stalled) or self._last_sync_s >= SLOW_SYNC_S
        return is_suspect and self._time - self._synced_at >= PROBE_INTERVAL_S

    def why_slow(self) -> str:
        """Return what is known to delay this member's calls, or ""."""
        if self.stalled:
            return f"this host is stalled: {self.stalled}"
        if self.sync_s >= SLOW_SYNC_S:
            return f"the disk of this host needs {self.sync_s:.1f} s or more for a write"
        return ""

    def on_synced(self) -> None:
        """Record the end of a sync."""
        self._last_sync_s, self._writing_s, self._synced_at = self._writing_s, 0.0, self._time

    def on_disrupted(self, why: str, penalty_s: float) -> None:
        """Record a short disruption. Frequent ones stall the member.

        Args:
            why: The reason to report if this disruption stalls the member.
            penalty_s: The weight of the disruption.
        """
        self._slow_at = self._time
        self._penalty_s += penalty_s
        if self._penalty_s >= PENALTY_MAX_S:
            self._stall(why)

    def tick(
        self,
        now: float,
        *,
        received: int,
        committed: int,
        durable: int,
        syncing: bool,
    ) -> None:
        """Update the lag.

        Args:
            now: The monotonic time.
            received: The last index in this member's log.
            committed: The last index that the leader has reported as committed.
            durable: The last index on this member's disk.
            syncing: Whether a sync has been in progress since the previous tick.
        """
        elapsed_s, self._ticked_at = min(now - self._ticked_at, TICK_MAX_S), now
        self._time += elapsed_s
        if syncing:
            self._writing_s += elapsed_s
        if durable != self._durable:
            self._durable, self._advanced_at = durable, self._time
        self._sample(max(received, committed), committed, durable)
        self.lag_s = self.disk_lag_s = 0.0
        if self._unwritten:
            oldest = self._unwritten[0]
            # The limit keeps one long outage from excusing this member after the others recover.
            majority_s = max(self._majority_s, self.commit_wait_s, min(oldest.commit_s, LAG_MAX_S))
            if self._time - oldest.since > LAG_RATIO * majority_s:
                self.lag_s = self._time - oldest.since
            if oldest.position <= received and self.sync_s * LAG_RATIO >= self.lag_s:
                self.disk_lag_s = self.lag_s
        self._update_state(elapsed_s)

    def _sample(self, newest: int, committed: int, durable: int) -> None:
        if newest > self._newest:
            self._uncommitted.append(_Sample(newest, self._time))
        self._newest = newest
        if self._uncommitted and self._uncommitted[0].position <= committed:
            self._note_commit(_Sample(committed, self._time, self.commit_wait_s))
        while self._uncommitted and self._uncommitted[0].position <= committed:
            position, since, _ = self._uncommitted.popleft()
            if position > durable and len(self._unwritten) < SAMPLES_MAX:
                self._unwritten.append(_Sample(position, self._time, self._time - since))
        while self._unwritten and self._unwritten[0].position <= durable:
            self._unwritten.popleft()

    def _note_commit(self, commit: _Sample) -> None:
        """Estimate how long the majority needs for an entry."""
        self._commits.append(commit)
        recent = sorted(
            sample.commit_s for sample in self._commits if sample.since > self._time - RECENT_S
        )
        # The worst is omitted, because a single slow commit may have waited for an election.
        self._majority_s = max([commit.commit_s, *recent[:-1]])

    def _update_state(self, elapsed_s: float) -> None:
        if self.disk_lag_s > TOLERATED_LAG_S:
            self.on_disrupted(SLOW_DISK, elapsed_s)
        else:
            self._penalty_s = max(0.0, self._penalty_s - PENALTY_DECAY_RATIO * elapsed_s)
        if self.lag_s >= LAG_MAX_S:
            self._stall("it has fallen several seconds behind the other hosts")
        is_slow_disk = self.sync_s > max(TOLERATED_LAG_S, LAG_RATIO * self._majority_s)
        if self.lag_s > TOLERATED_LAG_S or is_slow_disk:
            self._slow_at = self._time
        elif self.stalled:
            recovery_s = RECOVERY_FIRST_S if self.is_needed() else self._recovery_s
            if self._time - self._slow_at >= recovery_s:
                self.stalled, self._recovered_at, self._penalty_s = "", self._time, 0.0

    def _stall(self, why: str) -> None:
        if not self.stalled:
            self.stalled = why
            relapsed = self._time - self._recovered_at < RELAPSE_S
            doubled_s = min(2 * self._recovery_s, RECOVERY_MAX_S)
            self._recovery_s = doubled_s if relapsed else RECOVERY_FIRST_S
