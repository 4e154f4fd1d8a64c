"""Detects and handles clock skew between replicas.

A host rejects a stamp that is too far ahead of its time, and tells the sender why. While most peers
reject this host's stamps, it rejects its own updates too, because it could not replicate them. If
the wall clocks show that this host's time was wrong, it corrects its time.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from quorate.consistency.replica.outgoing import CLOCK_RETRY_S
from quorate.consistency.replica.parts import ReplicaParts
from quorate.consistency.versions.hlc import ClockAhead
from quorate.core.structures.type_guards import is_list
from quorate.core.values.codec import Malformed


@dataclass(eq=False, repr=False)
class ClockAgreement:
    """Compares this host's time with its peers'. `tell()` announces the time to all of them."""

    replica: ReplicaParts
    tell: Callable[[], None]

    @property
    def is_refused(self) -> bool:
        """Whether most peers reject this host's stamps."""
        return self.replica.writer.clock_error is not None

    def check(self) -> None:
        """Raise `ClockAhead` if most peers reject this host's stamps."""
        if error := self.replica.writer.clock_error:
            raise error

    # --- the peers' clocks ------------------------------------------------------------------------

    def believes(self, peer: str, stamp: int) -> bool:
        """Advance the clock to `stamp`. Return False, and tell the peer, if it is too far ahead."""
        try:
            self.replica.hlc.observe(stamp)
        except ClockAhead as error:
            self.replica.hooks.on_problem(f"updates of host {peer!r} are refused: {error}")
            self._report_ahead(peer)
            return False
        return True

    def on_times(self, peer: str, report: Any) -> None:
        """Handle a peer's report of its time. Raises `Malformed`.

        A peer that is too far ahead is warned before its updates must be rejected. A peer whose
        time is close to this host's is no longer counted as rejecting it.
        """
        own_ms, wall_ms = _times_of(report)
        self.replica.outgoing.peer(peer).wall = wall_ms, self.replica.now()
        ahead_ms = own_ms - self.replica.hlc.now_ms()
        drift_max_ms = self.replica.config.drift_max_ms
        if ahead_ms > drift_max_ms and not self._agree(own_ms, wall_ms):
            self._report_ahead(peer)
        elif ahead_ms >= -drift_max_ms:
            self._no_longer_refused(peer)

    def _report_ahead(self, peer: str) -> None:
        self.replica.post(peer, "ahead", w=self.replica.hlc.times_ms())

    # --- this host's clock ------------------------------------------------------------------------

    def on_ahead(self, peer: str, report: Any) -> None:
        """Handle a peer's report that this host's clock is ahead. Raises `Malformed`."""
        own_ms, wall_ms = _times_of(report)
        known = self.replica.outgoing.peer(peer)
        self.replica.outgoing.rewind(known)
        if self._agree(own_ms, wall_ms):
            return
        known.hold_until = self.replica.now() + CLOCK_RETRY_S
        if self.replica.hlc.now_ms() - own_ms > self.replica.config.drift_max_ms:
            known.refuses_until = self.replica.now() + 3 * CLOCK_RETRY_S
        self.check_refusals(peer)

    def _agree(self, other_ms: int, other_wall_ms: int) -> bool:
        """Correct this host's time if a peer's time shows it to be wrong. Return whether it did.

        A correction cancels all earlier rejections and is announced to the peers.
        """
        if not self.replica.hlc.agree(other_ms, other_wall_ms):
            return False
        self._no_longer_refused(*self.replica.outgoing.peers)
        self.tell()
        return True

    def _no_longer_refused(self, *peers: str) -> None:
        """Note that these peers' clocks agree with this host's again."""
        if self.replica.outgoing.forget_refusals(peers):
            self.check_refusals()

    def check_refusals(self, peer: str | None = None) -> None:
        """Reject local updates while most peers reject them. `peer` is the latest to do so."""
        refusing, linked = self.replica.outgoing.refusing()
        if not linked and self.replica.key_owners.others():
            return  # a partition says nothing about the clock, and only a peer can correct it
        if refusing * 2 <= linked:
            self.replica.writer.clock_error = None
        elif self.replica.writer.clock_error is None:
            self.replica.writer.clock_error = ClockAhead(
                f"{refusing} of {linked} reachable hosts reject this host's updates because its "
                "clock is too far ahead of theirs: correct the clock; nothing was changed"
            )
            self.replica.hooks.on_problem(str(self.replica.writer.clock_error))
        elif peer is not None:
            self.replica.hooks.on_problem(
                f"host {peer!r} refuses this host's clock: it is too far ahead"
            )


def _times_of(report: Any) -> list[int]:
    """Parse a peer's hybrid time and wall time, in milliseconds. Raises `Malformed`."""
    if not is_list(report) or list(map(type, report)) != [int, int]:
        raise Malformed("a host's time and its wall clock must be numbers of milliseconds")
    return report
