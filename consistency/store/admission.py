"""Applies the admission rule to the local-plane updates that wait for other hosts.

These are updates with `wait_for=`, and updates that a host forwards to an owner. Other updates wait
only for this host's disk.
"""

from collections import defaultdict
from collections.abc import Generator
from contextlib import contextmanager
from typing import Final, NamedTuple

from quorate.consistency.replica.replica import StoreReplica
from quorate.core.calls.admission import SUSTAINED_S, LineStatistics
from quorate.core.calls.link_admission import LinkAdmission, LinkSpeed
from quorate.core.errors import Overloaded
from quorate.core.overload_errors import OverloadTimeout

BUSY_BYTES: Final = 64 * 1024
"""With fewer bytes in flight to a peer, the rate shows the offered load and not the capacity."""
PAUSE_S: Final = 0.5
"""A longer gap between two updates is not measured, because the peer may have been idle."""
UPDATE_BYTES: Final = 256
"""What a forwarded update costs apart from its value."""


class _Refusal(NamedTuple):
    error: Overloaded
    timeout_s: float
    """The time that the refused update had. One with much more time may succeed."""
    until: float


class _Progress:
    """Derives one peer's speed from a growing total of delivered bytes."""

    def __init__(self) -> None:
        self._speed = LinkSpeed()
        self._done = 0
        self._seen_at = 0.0
        self._is_measuring = False

    def byte_s(self, now: float, done: int, *, is_busy: bool) -> float:
        """Record the total `done`, and return the seconds per byte, or 0 if idle or unknown."""
        began = self._seen_at
        work = max(0, done - self._done)
        self._seen_at = now
        self._done = done
        if not is_busy or now > began + PAUSE_S:
            self._is_measuring = False
        elif self._is_measuring:
            self._speed.observe(began, now, work)
        else:  # the first acknowledgement may cover work from before the peer became busy
            self._is_measuring = work > 0
            self._speed.observe(now, now, 0)  # a known speed must not expire before it arrives
        return self._speed.byte_s(now) if is_busy else 0.0


class StoreBacklog:
    """Estimates how long a store update waits for each peer, and refuses it if that is too long."""

    def __init__(self) -> None:
        self.statistics = LineStatistics()
        self._admission = LinkAdmission("the replication of stores", self.statistics)
        self._progress = defaultdict[str, _Progress](_Progress)
        self._open_bytes = defaultdict[str, int](int)
        self._answered_bytes = defaultdict[str, int](int)
        self._refusals: dict[str, _Refusal] = {}
        """The last refusal of each owner."""

    def wait_s(self, replica: StoreReplica, host: str, now: float, *, is_forwarded: bool) -> float:
        """Return how long an update would wait on its way to a host.

        Args:
            replica: This host's replica.
            host: The other host. Forwarded and replicated updates take turns on the link to it.
            now: The monotonic time.
            is_forwarded: Whether the update is forwarded, and not replicated.
        """
        open_bytes = self._open_bytes[host]
        done_bytes = self._answered_bytes[host]
        peer = replica.outgoing.peers.get(host)
        unacked_bytes = 0
        if peer is not None:
            unacked_bytes = peer.unacked_bytes
            actor = replica.actor
            if unacked_bytes >= BUSY_BYTES and peer.unacked[-1][1] == actor:
                # The updates that are not pushed yet are assumed to be as large as the others.
                came = peer.came(actor)
                unacked_bytes *= (replica.writer.head - came) / max(1, peer.unacked[-1][2] - came)
            done_bytes += peer.received_bytes
        is_busy = open_bytes + unacked_bytes >= BUSY_BYTES
        own_bytes = open_bytes if is_forwarded else unacked_bytes
        ahead_bytes = own_bytes + min(open_bytes, unacked_bytes)
        return ahead_bytes * self._progress[host].byte_s(now, done_bytes, is_busy=is_busy)

    def check(self, store: str, wait_s: float, deadline: float, now: float) -> Overloaded | None:
        """Return the error for an update that would miss its deadline, or None.

        Args:
            store: The store's name. Each store is a flow of its own.
            wait_s: How long the update would wait for links.
            deadline: The monotonic time at which the caller gives up.
            now: The monotonic time.
        """
        return self._admission.check(now, store, wait_s, deadline)

    def on_refused(self, owner: str, error: Overloaded, timeout_s: float, now: float) -> None:
        """Back off from an owner that has refused an update with this timeout."""
        until = now + min(error.retry_after or 0.0, SUSTAINED_S)
        self._refusals[owner] = _Refusal(error, timeout_s, until)

    def refusal_of(self, owner: str, timeout_s: float, now: float) -> Overloaded | None:
        """Return the error for an update that would cross the link only to be refused, or None."""
        last = self._refusals.get(owner)
        if last is None or now >= last.until or timeout_s > 2 * last.timeout_s:
            return None
        self.statistics.refused += 1
        return OverloadTimeout(str(last.error), retry_after=last.error.retry_after)

    def is_forwarding(self, owner: str) -> bool:
        """Return whether an update is waiting for this owner's answer."""
        return self._open_bytes[owner] > 0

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
        except Overloaded:
            self._answered_bytes[owner] += size_bytes  # it has crossed the link too
            raise
        else:
            self._answered_bytes[owner] += size_bytes
        finally:
            self._open_bytes[owner] -= size_bytes
