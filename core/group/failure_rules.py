"""Tables of every way in which a call can fail, with the error and the retry rule for each.

`REFUSALS` covers the driver's `Refusal` values, and `ENDINGS` the failures on this host. The state
machine's failure codes are in `results.FAILURES`. Tests check that every enum value has a row.

Unanswered commands are resent under the same (session, sequence), so several copies of a command
can be in flight. A refusal is certain, but applies to one copy only. The whole call is
`not_applied` only when no copy has an unknown outcome.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

from quorate.core.errors import (
    InvariantBroken,
    LimitExceeded,
    NoLeader,
    NoQuorum,
    NotCommitted,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    RemovedFromCluster,
    SessionExpired,
    Stopped,
    StorageFull,
    Timeout,
    Unavailable,
)


@dataclass(frozen=True, slots=True)
class Rule:
    """The handling of one kind of refusal."""

    error: type[QuorateError]
    is_resent: bool
    """Whether the command is sent again after a backoff. Otherwise the call fails."""
    text: str


REFUSALS: Mapping[str, Rule] = {
    "NO_LEADER": Rule(NoLeader, True, "no leader is known"),
    "NOT_LEADER": Rule(NotLeader, True, "the host that received the request is not the leader"),
    "QUEUE_FULL": Rule(Overloaded, True, "the leader's command queue is full"),
    "TOO_LARGE": Rule(LimitExceeded, False, "the command is over the leader's limit"),
    "STORAGE_FULL": Rule(
        StorageFull,
        False,
        "the leader's disk is full; writes resume when space returns",
    ),
    "TRANSFERRING": Rule(NotLeader, True, "the leadership is being handed over"),
    "REMOVED": Rule(RemovedFromCluster, False, "this host is no longer a member of the cluster"),
    "STOPPED": Rule(Stopped, False, "the host is stopped or stopping"),
    "DENIED": Rule(NotCommitted, False, "the leader denied the command"),
}
"""By `raft.reject_reasons.Refusal` name."""


class Failure(Enum):
    """How a call ends on this host without an answer from the group."""

    TIMEOUT_UNSENT = "the deadline passed before the command left this host"
    TIMEOUT_SENT = "the deadline passed while the command was in flight"
    TIMEOUT_READ = "the deadline passed before the read was answered"
    NO_LEADER = "no leader was known for too long"
    NO_QUORUM = "this host cannot reach a majority of the voters"
    STORAGE_FULL = (
        "this host's disk is full or hangs, and no other host leads; writes resume when space "
        "returns or the disk recovers"
    )
    QUEUE_FULL = "too many calls are waiting on this host"
    STOP_UNSENT = "the host stopped before the command left it"
    STOP_SENT = "the host stopped while the command was in flight"
    REMOVED_UNSENT = "this host was removed from the cluster: use a member, or add this host again"
    SESSION_LOST_SENT = "the group dropped the session while the command was in flight"
    FAILED_UNSENT = "the host took itself out of service before the command left it"
    FAILED_SENT = "the host took itself out of service while the command was in flight"


ENDINGS: Mapping[Failure, type[QuorateError]] = {
    Failure.TIMEOUT_UNSENT: Timeout,
    Failure.TIMEOUT_SENT: OutcomeUnknown,
    Failure.TIMEOUT_READ: Timeout,
    Failure.NO_LEADER: NoLeader,
    Failure.NO_QUORUM: NoQuorum,
    Failure.STORAGE_FULL: StorageFull,
    Failure.QUEUE_FULL: Overloaded,
    Failure.STOP_UNSENT: Stopped,
    Failure.STOP_SENT: OutcomeUnknown,
    Failure.REMOVED_UNSENT: RemovedFromCluster,
    Failure.SESSION_LOST_SENT: SessionExpired,
    Failure.FAILED_UNSENT: Stopped,
    Failure.FAILED_SENT: OutcomeUnknown,
}


def row_of(refusal: Enum | str) -> Rule:
    """Return the row for a driver refusal. Raises `InvariantBroken` if there is none."""
    name = refusal if isinstance(refusal, str) else refusal.name
    row = REFUSALS.get(name)
    if row is None:
        raise InvariantBroken(f"the driver refused with {name!r}, which has no row in the table")
    return row


def refusal_error(refusal: Enum | str, *, leader: str | None = None) -> QuorateError:
    """Return the error for a refused command that has no other copy in flight."""
    row = row_of(refusal)
    return _make(row.error, row.text, leader)


def ending_error(
    ending: Failure, *, leader: str | None = None, what: str = "", detail: str = ""
) -> QuorateError:
    """Return the error for a call that ended on this host."""
    text = f"{what}: {ending.value}" if what else ending.value
    return _make(ENDINGS[ending], f"{text} ({detail})" if detail else text, leader)


def _make(kind: type[QuorateError], text: str, leader: str | None) -> QuorateError:
    if kind is SessionExpired:
        return SessionExpired(text, outcome="unknown", leader=leader)
    if issubclass(kind, Unavailable):
        return kind(text, leader=leader)
    return kind(text)
