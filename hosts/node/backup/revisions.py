"""Chooses the revision at which a restored or recovered group continues.

Fencing tokens, election terms, epochs and cursors are revisions, so the new group must start above
every revision that a former group issued. Neither a backup nor a survivor knows that number, and a
fixed increase would give two restores of one backup the same revisions. The wall clock bounds it:
a group issues far fewer than a million revisions per second, so its revision stays below the
number of microseconds since 1970.
"""

from typing import Final

from quorate.core.errors import ConfigError
from quorate.core.structures.type_guards import is_int

REVISIONS_PER_S: Final = 1_000_000
SKEW_MAX_S: Final = 3600.0
"""How far the clock of the host that made a backup may be behind without counting as wrong."""
MARGIN_REVISIONS: Final = 10**11
"""Added when a clock is evidently wrong: 11 days of 100,000 writes per second."""
START_MAX_REVISIONS: Final = 1 << 52
"""Half of the integers that every JSON reader keeps exact. The clock reaches it in 2112."""


def check_above(above: object) -> None:
    """Raise `ConfigError` unless `above` is a valid value for `revision_above`."""
    if not is_int(above, 0, START_MAX_REVISIONS - 1):
        raise ConfigError(
            f"invalid revision_above (--revision-above) {above!r}: give the highest revision or "
            f"token that may be in use, from 0 to {START_MAX_REVISIONS - 1}"
        )


def first_revision(known: int, known_at_s: float, now_s: float, above: int = 0) -> int:
    """Return a revision above all that the former group can have issued.

    Args:
        known: The revision of the backup or of the survivor.
        known_at_s: A wall-clock time at which the former group had reached `known`.
        now_s: The wall-clock time of this machine, in seconds since 1970.
        above: A lower bound given by the operator.

    Raises:
        ConfigError: The clock is so far ahead that JSON readers would round revisions.
    """
    if known < min(known_at_s + SKEW_MAX_S, now_s) * REVISIONS_PER_S:
        first = int(now_s * REVISIONS_PER_S)
    else:  # this clock is behind, or the clock of an earlier restore was ahead
        first = known + MARGIN_REVISIONS + int(max(0.0, now_s - known_at_s) * REVISIONS_PER_S)
    if now_s * REVISIONS_PER_S > START_MAX_REVISIONS:
        raise ConfigError(
            f"this machine's clock shows {now_s:.0f} seconds since 1970, which is after the year "
            "2112: correct the clock, because the new cluster's revisions are derived from it"
        )
    return max(first, above + 1)
