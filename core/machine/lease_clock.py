"""The leader's timers for lease expiry. They are not replicated, and use its monotonic clock.

A lease may expire late, but never early. The holder measures the TTL from before it sent the grant
or keepalive. The leader measures from after it received it, and adds `drift_ratio` for clock drift.
The holder therefore always knows first that it may have lost the lease.

Keepalives are not written to the log. That is safe because:

- A keepalive is answered only if a majority confirms the leadership after its arrival. No other
  leader can therefore have taken over and restarted the leases before it was sent.
- A new leader gives every lease its full TTL, starting when it has applied all entries of earlier
  terms (ReadIndex waits for those too). Keepalives that it missed can only make leases longer.
- Once an expiry is proposed, keepalives for that lease are rejected, because the command can commit
  at any time. The command carries its term and is ignored in an entry of another term, because
  unanswered commands are resent and the next leader may have renewed the lease. An expiry that
  commits in an earlier term is applied before the new leader answers its first keepalive.
- The command names the lease's generation, so it cannot affect a later lease with the same ID.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from heapq import heapify, heappop, heappush, heapreplace

from quorate.core.machine.commands import Command, lease_expire
from quorate.core.machine.lease_attachments import REVOKED
from quorate.core.machine.records import LeaseRecord
from quorate.core.machine.write_batch import LeaseChange

PROPOSE_AGAIN_S = 1.0
ENDED_DEADLINES_MAX = 64
"""Extra heap entries tolerated for ended leases, which would otherwise stay for their whole TTL."""
AWAY_RATIO = 1 / 3
"""The share of its TTL that a lease gets as a grace period if it ran out while the leader was
stalled. The holder retries within a twelfth of the TTL.
"""
PATIENCE_RATIO = 1 / 15
"""The share of its TTL for which a keepalive may wait for others, so that the holder does not
retry.
"""


@dataclass(slots=True)
class _LeaseTimer:
    ttl_s: float
    generation: int
    deadline: float
    proposed: bool = False
    excused: bool = False
    """Whether the lease has used its grace period."""
    renewed: bool = False
    """Whether this leader has confirmed a keepalive for the lease."""


class LeaseClock:
    """The deadlines of all leases on the leader. The heap has one, possibly outdated, per lease."""

    def __init__(
        self, *, drift_ratio: float = 0.01, propose_again_s: float = PROPOSE_AGAIN_S
    ) -> None:
        self._stretch = 1.0 + drift_ratio
        self._propose_again_s = propose_again_s
        self._running: dict[int, _LeaseTimer] = {}
        self._heap: list[tuple[float, int, int]] = []
        self._term = 0
        self._keepalives_total = 0
        self._proposed_total = 0

    def on_become_leader(self, now: float, leases: Iterable[LeaseRecord], *, term: int = 0) -> None:
        """Restart every lease's TTL. Call this once all entries before `term` are applied."""
        self.on_lose_leadership()
        self._term = term
        for lease in leases:
            self._heap.append(self._start(lease.id, lease.ttl_ms, lease.generation, now))
        heapify(self._heap)

    def on_lose_leadership(self) -> None:
        self._running.clear()
        self._heap.clear()

    def on_changes(self, now: float, changes: Iterable[LeaseChange]) -> None:
        """Track the grants and endings in `Machine.lease_changes`."""
        for lease, ttl_ms, generation in changes:
            if ttl_ms:
                self.on_granted(lease, ttl_ms, generation, now)
            else:
                self.on_gone(lease)

    def on_granted(self, lease: int, ttl_ms: int, generation: int, now: float) -> None:
        entry = self._start(lease, ttl_ms, generation, now)
        if revoked := self._running.get(lease - REVOKED):  # it lasts only as long as that one would
            self._running[lease].deadline = revoked.deadline
            entry = revoked.deadline, lease, generation
        heappush(self._heap, entry)

    def on_gone(self, lease: int) -> None:
        running = self._running
        running.pop(lease, None)
        if len(self._heap) > 2 * len(running) + ENDED_DEADLINES_MAX:
            self._heap = [(entry.deadline, id_, entry.generation) for id_, entry in running.items()]
            heapify(self._heap)

    def keepalive(self, lease: int, now: float) -> bool:
        """Restart the lease's TTL. Return False if it is unknown or its expiry is proposed."""
        running = self._running.get(lease)
        if running is None or running.proposed:
            return False
        running.deadline = now + running.ttl_s * self._stretch
        running.excused, running.renewed = False, True
        self._keepalives_total += 1
        return True

    def postpone(self, lease: int, now: float) -> None:
        """Restart the TTL when a keepalive arrives, so that its confirmation may take any time."""
        running = self._running.get(lease)
        if running is not None and not running.proposed:
            running.deadline = now + running.ttl_s * self._stretch

    def is_due(self, now: float) -> bool:
        """Return whether a lease has run out. If so, it is at the top of the heap."""
        heap = self._heap
        while heap and heap[0][0] <= now:
            running = self._running.get(heap[0][1])
            if running is None or running.generation != heap[0][2]:
                heappop(heap)
            elif running.deadline <= now:
                return True
            else:
                heapreplace(heap, (running.deadline, heap[0][1], running.generation))
        return False

    def patience_s(self, lease: int, now: float) -> float:
        """Return how long a keepalive may wait to be confirmed together with others.

        It may not wait if its holder can be short of time, as after an election or a lost message.
        """
        running = self._running.get(lease)
        if running is None or not running.renewed or running.deadline - now < running.ttl_s / 2:
            return 0.0
        return PATIENCE_RATIO * running.ttl_s

    def due(self, now: float, *, was_away: bool = False) -> list[Command]:
        """Return the expiry commands to propose now. An expiry that has no effect becomes due
        again.

        `was_away` means that the leader was stalled or cut off, and may have missed keepalives.
        """
        commands: list[Command] = []
        while self.is_due(now):
            _, lease, generation = self._heap[0]
            running = self._running[lease]
            if was_away and not running.excused:
                running.excused = True
                running.deadline = now + AWAY_RATIO * running.ttl_s
            else:
                running.proposed = True
                running.deadline = now + self._propose_again_s
                self._proposed_total += 1
                commands.append(lease_expire(lease, generation, self._term))
            heapreplace(self._heap, (running.deadline, lease, generation))
        return commands

    def next_due(self) -> float | None:
        """Return when to call `due` next, at or before the first deadline."""
        return self._heap[0][0] if self._heap else None

    def _start(
        self, lease: int, ttl_ms: int, generation: int, now: float
    ) -> tuple[float, int, int]:
        """Start the lease's TTL and return its heap entry."""
        ttl_s = ttl_ms / 1000
        deadline = now + ttl_s * self._stretch
        self._running[lease] = _LeaseTimer(ttl_s, generation, deadline)
        return (deadline, lease, generation)

    def statistics(self) -> dict[str, object]:
        return {
            "leases_running": len(self._running),
            "keepalives_total": self._keepalives_total,
            "expiries_proposed_total": self._proposed_total,
        }
