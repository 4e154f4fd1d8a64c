"""Size limits of CRDTs.

An operation that exceeds a limit raises `LimitExceeded` and changes nothing. A merge is never
rejected, because two replicas may each have reached a limit independently.
"""

from typing import Final

COLLECTIONS: Final = frozenset(("sequence", "or_map", "or_set", "g_set", "two_phase_set"))
"""The kinds whose cost grows with their elements."""
ELEMENT_BYTES_MAX: Final = 64 * 1024
"""One element of a set, one item of a sequence, encoded."""
REGISTER_BYTES_MAX: Final = 1024 * 1024
SET_ELEMENTS_MAX: Final = 1_000_000
SEQUENCE_ITEMS_MAX: Final = 1_000_000
INSERT_ITEMS_MAX: Final = 10_000
"""Items of one `insert`."""
MAP_KEYS_MAX: Final = 100_000
MAP_KEY_BYTES_MAX: Final = 1024
MAP_DEPTH_MAX: Final = 8
"""The nesting depth of maps."""
AMOUNT_BITS_MAX: Final = 63
"""One increment."""
TOTAL_BITS_MAX: Final = 127
"""One actor's total in one counter."""
PATH_LEVELS_MAX: Final = 256
"""The depth of one position in a sequence."""
PATH_LEVELS_TOTAL_MAX: Final = 8_000_000
"""All positions of one decoded sequence together."""
