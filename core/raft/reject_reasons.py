"""The reasons for refusing a command batch or a request. Each means that this attempt had no
effect.
"""

from enum import Enum

from quorate.core.raft.pysyncobj_pin import FAIL_REASON


class Refusal(Enum):
    """A reason for a refusal. The value is sent between hosts."""

    NO_LEADER = "no_leader"
    NOT_LEADER = "not_leader"
    QUEUE_FULL = "queue_full"
    TOO_LARGE = "too_large"
    STORAGE_FULL = "storage_full"
    TRANSFERRING = "transferring"
    REMOVED = "removed"
    STOPPED = "stopped"
    DENIED = "denied"


FROM_FAIL_REASON: dict[int, Refusal] = {
    FAIL_REASON.QUEUE_FULL: Refusal.QUEUE_FULL,
    FAIL_REASON.MISSING_LEADER: Refusal.NO_LEADER,
    FAIL_REASON.NOT_LEADER: Refusal.NOT_LEADER,
    FAIL_REASON.REQUEST_DENIED: Refusal.DENIED,
}
"""The base's failure reasons that mean "not appended". Its other reasons never reach a caller."""
