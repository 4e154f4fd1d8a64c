"""A hybrid logical clock, whose stamps follow wall time and respect causality.

A stamp has 64 bits: `milliseconds << 16 | counter`. Each new stamp exceeds all stamps issued or
observed before. A stamp from a peer whose clock is far ahead is rejected. A jump of the wall clock
is followed slowly, unless other hosts confirm it (`agree`).

Source: Kulkarni, Demirbas, Madappa, Avva, Leone, "Logical Physical Clocks" (2014). Here the
physical part is monotonic time, offset by the wall time at startup. Once a second it is slewed
towards the wall clock, by at most `SLEW_MS_PER_S`.
"""

from collections.abc import Callable
from typing import Final

from quorate.core.errors import Unavailable
from quorate.core.system.clock import Clock

COUNTER_BITS: Final = 16
CHECK_INTERVAL_S: Final = 1.0
SLEW_MS_PER_S: Final = 10.0
JUMP_MIN_MS: Final = 250.0
"""A difference to the wall clock of at least this is reported as a jump."""


class ClockAhead(Unavailable):
    """One host's clock is too far ahead of another's. Nothing was changed.

    Accepting the timestamp would spread the error to all hosts. Synchronise the hosts' clocks.
    """


class HybridClock:
    """The hybrid logical clock of one host. It is not thread-safe."""

    def __init__(self, clock: Clock, *, drift_max_ms: int = 1000) -> None:
        """Create a clock that rejects stamps more than `drift_max_ms` ahead of it."""
        self._clock = clock
        self._monotonic = clock.monotonic
        self._drift_max_ms = drift_max_ms
        started = clock.monotonic()
        self._offset_ms = clock.wall() * 1000.0 - started * 1000.0
        self._checked_at = started
        self._slew_at = started + CHECK_INTERVAL_S
        self._difference_ms = 0.0
        self._last = 0
        self.walls_agree: Callable[[], bool] = lambda: False
        """Returns whether the other hosts' wall clocks agree with this host's."""

    def now(self, floor: int = 0) -> int:
        """Return a new stamp that exceeds `floor` and all earlier stamps.

        Raises `ClockAhead` if `observe` would reject `floor`.
        """
        at = self._monotonic()
        if at >= self._slew_at:
            self._slew(at)
        last = self._last
        if floor > last:
            self.observe(floor)
            last = floor
        stamp = int(at * 1000.0 + self._offset_ms) << COUNTER_BITS
        if stamp <= last:
            stamp = last + 1  # a counter overflow carries into the milliseconds
        self._last = stamp
        return stamp

    def observe(self, stamp: int) -> None:
        """Make later stamps exceed a received `stamp`.

        Raises `ClockAhead`, and changes nothing, if the stamp is more than `drift_max_ms` ahead.
        The exception is a stamp that the wall clocks of this host and its peers confirm. This clock
        then jumps to the wall time, since the hosts' clocks were corrected after they started.
        """
        if stamp <= self._last:
            return
        at = self._monotonic()
        if at >= self._slew_at:
            self._slew(at)
        stamp_ms = stamp >> COUNTER_BITS
        own = at * 1000.0 + self._offset_ms
        ahead_ms = stamp_ms - int(own)
        if ahead_ms > self._drift_max_ms:
            wall = self._clock.wall() * 1000.0
            if stamp_ms - wall <= self._drift_max_ms and self.walls_agree():
                self._follow_wall(at, wall - own)
                self._last = stamp
                return
            raise ClockAhead(
                f"a timestamp is {ahead_ms} ms ahead of this host's clock, and the limit is "
                f"{self._drift_max_ms} ms; synchronise the clocks of the two hosts"
            )
        self._last = stamp

    def now_ms(self) -> int:
        """Return this clock's physical time in Unix milliseconds."""
        return int(self._monotonic() * 1000.0 + self._offset_ms)

    def times_ms(self) -> tuple[int, int]:
        """Return this clock's time and the wall time in milliseconds, for reports to peers."""
        return self.now_ms(), int(self._clock.wall() * 1000.0)

    def agree(self, other_ms: int, other_wall_ms: int) -> bool:
        """Jump to the wall time if a peer's time shows this clock to be wrong. Return whether it
        did.

        That happens when the wall clock was corrected after this host started. The local wall clock
        must be closer to the peer's time than this clock is, and must agree with the peer's time or
        wall clock. After a backward jump, stamps restart at the wall time. That is safe because
        peers reject the stamps that were too far ahead.
        """
        at = self._monotonic()
        wall = self._clock.wall() * 1000.0
        own = at * 1000.0 + self._offset_ms
        drift = self._drift_max_ms
        if abs(own - other_ms) <= max(drift, abs(wall - other_ms)):
            return False
        walls_agree = abs(wall - other_wall_ms) <= drift < abs(wall - own)
        if abs(wall - other_ms) > drift and not walls_agree:
            return False
        self._follow_wall(at, wall - own)
        if wall < own:
            self._last = min(self._last, int(wall) << COUNTER_BITS)
        return True

    def _follow_wall(self, at: float, difference_ms: float) -> None:
        """Jump to the wall clock's time."""
        self._offset_ms += difference_ms
        self._difference_ms = 0.0
        self._checked_at = at
        self._slew_at = at + CHECK_INTERVAL_S

    def problem(self) -> str | None:
        """Describe a wall clock jump that this clock has not yet caught up with, or return None."""
        self._slew(self._monotonic())
        difference = self._difference_ms
        if -JUMP_MIN_MS < difference < JUMP_MIN_MS:
            return None
        where = "ahead of" if difference > 0 else "behind"
        return (
            f"the wall clock jumped: it is {abs(difference) / 1000:.1f} s {where} this host's "
            f"hybrid clock, which adjusts by {SLEW_MS_PER_S:.0f} ms each second"
        )

    def _slew(self, at: float) -> None:
        """Slew towards the wall clock."""
        passed_s = at - self._checked_at
        difference = self._clock.wall() * 1000.0 - (at * 1000.0 + self._offset_ms)
        most = SLEW_MS_PER_S * passed_s
        step = max(-most, min(most, difference))
        self._offset_ms += step
        self._difference_ms = difference - step
        self._checked_at = at
        self._slew_at = at + CHECK_INTERVAL_S
