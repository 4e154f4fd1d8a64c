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
"""With fewer bytes in flight to a peer, the rate shows the offered load and not the capacity."""
PAUSE_S: Final = 0.5
"""A longer gap between two updates is not measured, because the peer may have been idle."""
UPDATE_BYTES: Final = 256
"""What a forwarded update costs apart from its value."""


class _Progress:
    """Derives one peer's service time from a growing total of finished work."""

    def __init__(self) -> None:
        self._service = ServiceTime(is_reviewed=False)
        self._done, self._seen_at, self._is_measuring = 0, 0.0, False

    def unit_s(self, now: float, done: int, *, is_busy: bool) -> float:
        """Record the total `done`, and return the seconds per byte, or 0 if idle or unknown."""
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
    """Estimates how long a store update waits for each peer, and refuses it if that is too long."""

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
        """Estimate how long each peer needs to receive this host's updates.

        Args:
            peers: The peers that replicate the key.
            actor: The actor ID under which this host writes.
            head: The sequence number of this host's newest update.
            now: The monotonic time.

        Returns:
            The seconds for each peer, shortest first. An idle or unmeasured peer has 0.
        """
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
        """Return the error for an update that would miss its deadline, or None.

        Args:
            store: The store's name. Each store is a flow of its own.
            wait_s: The result of `forwarding_wait_s`, or one of `replication_waits_s`.
            deadline: The monotonic time at which the caller gives up.
            now: The monotonic time.
        """
        return self._admission.check(
            now, store, wait_s, (deadline - now) * LINK_MARGIN_RATIO, deadline
        )

    @contextmanager
    def forwarding(self, owner: str, value: object) -> Generator[None]:
        """Count an update while it waits for its owner's answer.

        Args:
            owner: The host to which the update is forwarded.
            value: The update's value. Its size counts only if it is `bytes`.
        """
        size_bytes = UPDATE_BYTES + (len(value) if isinstance(value, bytes) else 0)
        self._open_bytes[owner] += size_bytes
        try:
            yield
            self._answered_bytes[owner] += size_bytes
        finally:
            self._open_bytes[owner] -= size_bytes
