"""Refuses the writes that add data while the disks are down to their reserve.

A write is refused before it leaves its host, so the state machine knows nothing of disks.
"""

import math
from collections.abc import Callable, Sequence
from typing import Any, Final

from quorate.core.errors import StorageFull
from quorate.core.machine.write_batch import STORE_PREFIX

COPIES: Final = 3
"""A value is stored in the log, the state and the history."""
RECENT_RATIO: Final = 0.8
"""The share of the recent writes that still counts after each measurement."""
RETRY_AFTER_S: Final = 1.0
SMALL_BYTES: Final = 4 << 10
"""How much a result or an internal row may grow without being charged, so that work drains."""


class SpaceQuota:
    """What this host may add until the disks are measured again.

    Attributes:
        room_bytes: This host's share of the space above the reserve, or infinity if it is ample.
        is_limited: Whether `room_bytes` is finite, so that writes have to be counted.
        adds_data: Returns whether a command has to be charged. The host sets it.
        has_refused: Whether a write was refused since the last measurement.
        is_critical: Whether half of the reserve is used, so that small results are charged too.
    """

    def __init__(self) -> None:
        self.room_bytes, self.is_limited = math.inf, False
        self.adds_data: Callable[[Sequence[Any]], bool] = lambda _: False
        self.has_refused = self.is_critical = False
        self._recent_bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether a write that adds data would be refused now."""
        return self.room_bytes <= self._recent_bytes

    def renew(self, room_bytes: float) -> None:
        """Start from a new measurement, which may lack writes that are still being replicated."""
        self._recent_bytes = int(self._recent_bytes * RECENT_RATIO)
        self.has_refused = False
        self.room_bytes, self.is_limited = room_bytes, room_bytes < math.inf

    def try_charge(self, size_bytes: int) -> StorageFull | None:
        """Count a write that adds data, or return the error for it."""
        if not self.is_full:
            self._recent_bytes += COPIES * size_bytes
            return None
        self.has_refused = True
        error = StorageFull(
            "the cluster's disks lack space, so nothing was written. Reads and deletes still work: "
            "delete data or enlarge the disks, and writes resume; see `quorate health`"
        )
        error.retry_after = RETRY_AFTER_S
        return error

    def charge(self, size_bytes: int) -> None:
        """Count the bytes that a write adds, if any. Raises `StorageFull`."""
        if self.is_limited and size_bytes > 0 and (refusal := self.try_charge(size_bytes)):
            raise refusal


def is_internal(namespace: str) -> bool:
    """Return whether a namespace or a store holds quorate's own records."""
    return namespace.removeprefix(STORE_PREFIX).partition(".")[0] == "quorate"
