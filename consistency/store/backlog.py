"""Applies the admission rule to the local-plane updates that wait for other hosts.

These are updates with `wait_for=`, and updates that a host forwards to an owner. Other updates wait
only for this host's disk.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Generator, Iterable
from contextlib import contextmanager
from typing import Final

from quorate.consistency.replica.outgoing import Peer
from quorate.core.admission import LINK_MARGIN_RATIO, Admission, LineStatistics, ServiceTime
from quorate.core.errors import Overloaded

BUSY_BYTES: Final = 256 * 1024
"""With less on its way to a peer, the rate says how much was offered, and not what is possible."""
PAUSE_S: Final = 0.5
"""After so long without an update, the peer may have been idle meanwhile."""
UPDATE_BYTES: Final = 256
"""What a forwarded update costs apart from its value."""


class _Progress:
    """Derives one peer's service time from a growing total of finished work."""

    def __init__(self) -> None:
        self._service = ServiceTime(is_reviewed=False)
        self._done, self._seen_at, self._is_measuring = 0, 0.0, False

    def unit_s(self, now: float, done: int, *, is_busy: bool) -> float:
        began, work = self._seen_at, done - self._done
        self._seen_at, self._done = now, done
        if not is_busy or now > began + PAUSE_S:
            self._is_measuring = False
        elif self._is_measuring:
            self._service.observe(began, now, work)
        else:  # the first acknowledgement may cover work from before the peer became busy
            self._is_measuring = work > 0
        return self._service.unit_s(now) if is_busy else 0.0


class StoreBacklog:
    """What one host's stores have on the way to each peer."""

    def __init__(self) -> None:
        self.statistics = LineStatistics()
        self._admission = Admission("the replication of stores", self.statistics)
        self._replicated = defaultdict[str, _Progress](_Progress)
        self._forwarded = defaultdict[str, _Progress](_Progress)
        self._open_bytes = defaultdict[str, int](int)
        self._answered_bytes = defaultdict[str, int](int)

    def replication_waits_s(
        self, peers: Iterable[Peer], actor: int, head: int, now: float
    ) -> list[float]:
        """Return how long each peer needs for this host's updates up to `head`, shortest first."""
        waits_s: list[float] = []
        for peer in peers:
            is_busy = peer.unacked_bytes >= BUSY_BYTES
            unit_s = self._replicated[peer.host].unit_s(now, peer.received_bytes, is_busy=is_busy)
            wait_s = peer.unacked_bytes * unit_s
            if wait_s and peer.unacked[-1][1] == actor:
                # The updates that are not pushed yet are assumed to be as large as the others.
                came = peer.came(actor)
                wait_s *= (head - came) / max(1, peer.unacked[-1][2] - came)
            waits_s.append(wait_s)
        return sorted(waits_s)

    def forwarding_wait_s(self, owner: str, now: float) -> float:
        """Return how long an update would wait behind those that were forwarded to `owner`."""
        open_bytes, done = self._open_bytes[owner], self._answered_bytes[owner]
        is_busy = open_bytes >= BUSY_BYTES
        return open_bytes * self._forwarded[owner].unit_s(now, done, is_busy=is_busy)

    def check(self, store: str, wait_s: float, deadline: float, now: float) -> Overloaded | None:
        """Return the error for an update that would miss its deadline, or None."""
        return self._admission.check(
            now, store, wait_s, (deadline - now) * LINK_MARGIN_RATIO, deadline
        )

    @contextmanager
    def forwarding(self, owner: str, value: object) -> Generator[None]:
        """Count an update while it waits for its owner's answer."""
        size_bytes = UPDATE_BYTES + (len(value) if isinstance(value, bytes) else 0)
        self._open_bytes[owner] += size_bytes
        try:
            yield
            self._answered_bytes[owner] += size_bytes
        finally:
            self._open_bytes[owner] -= size_bytes
