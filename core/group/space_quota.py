"""Refuses the writes that add data while the disks are down to their reserve.

A write is refused before it leaves its host, so the state machine knows nothing of disks.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Final

from quorate.core.errors import StorageFull
from quorate.core.machine import ops
from quorate.core.machine.jobs.job_commands import OUTBOX
from quorate.core.machine.write_batch import AGENT_MESSAGES, STEPS, STORE_PREFIX, TOPICS

COPIES: Final = 3
"""A value is stored in the log, the state and the history."""
RECENT_RATIO: Final = 0.8
"""The share of the recent writes that still counts after each measurement."""
RETRY_AFTER_S: Final = 1.0
DATA_NAMESPACES: Final = (AGENT_MESSAGES, OUTBOX, STEPS, "quorate.run.mail", "quorate.run.pieces")
"""The internal namespaces that grow with a program's data. The others keep work moving."""
RUN_ENDINGS: Final = ("~cancel", "~ending", "~position", "~undo")
"""How the journal rows begin that a run needs to end, after which it can be deleted."""
NEW_RUN: Final = ("quorate.runs", "exists", "=", False)
"""The comparison that guards the start of a run, without its key."""


class SpaceQuota:
    """What this host may add until the disks are measured again.

    Attributes:
        room_bytes: This host's share of the space above the reserve, or infinity if it is ample.
        is_limited: Whether `room_bytes` is finite, so that writes have to be counted.
    """

    def __init__(self) -> None:
        self.room_bytes, self.is_limited = math.inf, False
        self._recent_bytes = 0

    def renew(self, room_bytes: float) -> None:
        """Start from a new measurement, which may lack writes that are still being replicated."""
        self._recent_bytes = int(self._recent_bytes * RECENT_RATIO)
        self.room_bytes, self.is_limited = room_bytes, room_bytes < math.inf

    def refusal_of(self, size_bytes: int) -> StorageFull | None:
        """Count a write that adds data, or return the error for it."""
        if self.room_bytes > self._recent_bytes:
            self._recent_bytes += COPIES * size_bytes
            return None
        error = StorageFull(
            "the cluster's disks are full, so nothing was written. Reads and deletes still work: "
            "delete data or enlarge the disks, and writes resume; see `quorate health`"
        )
        error.retry_after = RETRY_AFTER_S
        return error

    def charge(self, size_bytes: int) -> None:
        """Count the bytes that a write adds, if any. Raises `StorageFull`."""
        if self.is_limited and size_bytes > 0 and (refusal := self.refusal_of(size_bytes)):
            raise refusal


def adds_data(command: Sequence[Any]) -> bool:
    """Return whether a valid command may store more of a program's data."""
    op = command[0]
    if op in (ops.ONCE, ops.WITH_UPLOADS):
        return adds_data(command[-1])
    if op == ops.TXN:
        steps = (*command[2], *command[3])
        # To replace an internal row, as for a dead letter, adds nothing.
        replaced = {step[1] for step in steps if step[0] == ops.DELETE and is_internal(step[1])}
        replaced |= {ns for ns, _, by, *_ in command[1] if by == "version" and ns == AGENT_MESSAGES}
        starts_run = any((ns, *condition) == NEW_RUN for ns, _, *condition in command[1])
        if starts_run and any(step[0] == ops.PUT for step in steps):
            return True
        return any(adds_data(step) and step[1] not in replaced for step in steps)
    if op == ops.AGENT_COMMIT:  # the turn has been charged for the growth of its state
        return any(_is_data(*write[:3]) for write in command[3])
    if op in (ops.PUT, ops.PUT_STAMPED, ops.COMPARE_AND_SET, ops.INCREMENT):
        return _is_data(*command[1:4])
    return op in (ops.JOBS_PUT, ops.PUT_CHUNK)


def _is_data(namespace: str, key: str, value: bytes | None) -> bool:
    if namespace == STEPS and key.partition("*")[2].startswith(RUN_ENDINGS):
        return False
    is_message = namespace == TOPICS and key.startswith("m*")
    is_counted = is_message or namespace in DATA_NAMESPACES or not is_internal(namespace)
    return is_counted and value is not None


def is_internal(namespace: str) -> bool:
    """Return whether a namespace or a store holds quorate's own records."""
    return namespace.removeprefix(STORE_PREFIX).partition(".")[0] == "quorate"
