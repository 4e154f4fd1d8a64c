"""Measures one peer's round-trip time and liveness.

A ping goes out on the outbound link and its pong returns on the inbound one, so a round trip proves
both directions. An ack returns on the ping's own connection, so it proves only the outbound link.
The round-trip time is smoothed as in TCP (RFC 6298, 2.3).
"""

from typing import Final

from quorate.core.structures.dicts import drop_oldest

PENDING_PINGS_MAX: Final = 16


class PeerLiveness:
    """The measurements of one peer; all times are monotonic seconds."""

    def __init__(self) -> None:
        self.rtt_s: float | None = None
        self.rtt_last_s: float | None = None
        """The last round-trip time, without smoothing."""
        self.rtt_at_s: float | None = None
        """When the last pong came."""
        self.acknowledged_at_s: float | None = None
        """When the last ack or pong arrived, which proves that the outbound link works."""
        self.heard_at_s: float | None = None
        """When the last byte arrived on the inbound link."""
        self._pending: dict[int, float] = {}
        self._waiting_since: dict[int, float] = {}
        """When each pending ping was sent plus the stalls since, if there were any."""
        self._number = self._acknowledged = 0

    def ping(self, now_s: float) -> int:
        """Record a new ping and return its number."""
        self._number += 1
        self._pending[self._number] = now_s
        drop_oldest(self._pending, PENDING_PINGS_MAX)
        return self._number

    def on_pong(self, number: int, now_s: float) -> None:
        """Record a round trip. A pong with an unknown number is ignored."""
        sent = self._pending.pop(number, None)
        if sent is None:
            return
        sample = self.rtt_last_s = now_s - sent
        self.rtt_s = sample if self.rtt_s is None else self.rtt_s * 0.875 + sample * 0.125
        self.rtt_at_s = self.acknowledged_at_s = now_s

    def on_ack(self, number: int, now_s: float) -> None:
        """Record that the peer received a ping. This says nothing about the inbound link."""
        if 0 < number <= self._number:
            self.acknowledged_at_s, self._acknowledged = now_s, number

    def delay_s(self, now_s: float) -> float:
        """Return the age, without stalls, of the oldest unacknowledged ping, or 0."""
        oldest = next((number for number in self._pending if number > self._acknowledged), None)
        return now_s - self._waiting_since.get(oldest, self._pending[oldest]) if oldest else 0.0

    def discount_stall(self, stall_s: float, now_s: float) -> None:
        """Subtract a stall from the delay of the pending pings. Their round trips include it."""
        self._waiting_since = {
            number: min(now_s, self._waiting_since.get(number, sent_at_s) + stall_s)
            for number, sent_at_s in self._pending.items()
        }

    def silent_s(self, since_s: float, now_s: float) -> float:
        """Return how long a link that has been up since `since_s` has gone unacknowledged."""
        return now_s - max(since_s, self.acknowledged_at_s or since_s)

    def forget_pings(self) -> None:
        """Discard the pending pings, after the link went down or this host was stalled."""
        self._pending.clear()
