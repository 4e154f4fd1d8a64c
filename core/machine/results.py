"""The results of commands, and the exceptions that failures map to.

A result is `[revision, ...]` or `["failed", code, info]`. Results are stored for retries and
included in the digest, so they contain codes and never messages, which a later release may reword.
`FAILURES` has the message for every code.
"""

from collections.abc import Mapping
from typing import Any, Final, cast

from quorate.core.errors import (
    CompareFailed,
    JobLost,
    LeaseExpired,
    LimitExceeded,
    LockLost,
    NameTaken,
    NotCommitted,
    NotFound,
    OutcomeUnknown,
    Overloaded,
    OwnerDead,
    QuorateError,
    Refused,
    SessionExpired,
    StillHeld,
    UsageError,
    WrongType,
)
from quorate.core.machine.records import AgentRecord, Registration

Result = list[Any]
"""`[revision, ...]` or `["failed", code, info]`"""

FAILED: Final = "failed"


def failed(code: str, info: object = None) -> Result:
    """Build the result of a command that was rejected and changed nothing."""
    return [FAILED, code, info]


MALFORMED: Final = failed("malformed")
SESSION_EXPIRED: Final = failed("session_expired")
ALREADY_ACKNOWLEDGED: Final = failed("already_acknowledged")
SESSION_WINDOW_FULL: Final = failed("session_window_full")
LEASE_EXPIRED: Final = failed("lease_expired")
LEASE_EXISTS: Final = failed("lease_exists")
LEASE_FULL: Final = failed("lease_full")
STALE_GENERATION: Final = failed("stale_generation")
STALE_TERM: Final = failed("stale_term")
NOT_HOLDER: Final = failed("not_holder")
LOCK_LOST: Final = failed("lock_lost")
QUEUE_FULL: Final = failed("queue_full")
NOT_FOUND: Final = failed("not_found")
TOO_LARGE: Final = failed("too_large")
OWNER_FULL: Final = failed("owner_full")
AGENT_FULL: Final = failed("agent_full")
REMINDERS_FULL: Final = failed("reminders_full")
REQUEST_REUSED: Final = failed("request_reused")
REQUESTS_FULL: Final = failed("requests_full")
JOBS_MOVED: Final = failed("jobs_moved")
JOB_LOST: Final = failed("job_lost")
JOB_CHANGED: Final = failed("job_changed")
NOT_ORDERED: Final = failed("not_ordered")
NO_TTL: Final = failed("no_ttl")
UPLOAD_GONE: Final = failed("upload_gone")

_OWNERS_AT: Final = AgentRecord._fields.index("owners")

FAILURES: Final[Mapping[str, tuple[type[QuorateError], str]]] = {
    "malformed": (
        UsageError,
        "the command is malformed or over a limit; validate it before proposing",
    ),
    "session_expired": (
        SessionExpired,
        "the group does not know this client session, or has dropped it",
    ),
    "already_acknowledged": (
        OutcomeUnknown,
        "the client has already acknowledged this sequence, so its result was discarded",
    ),
    "session_window_full": (Overloaded, "the session has too many unacknowledged commands"),
    "compare_failed": (CompareFailed, "the compare failed: the key is not as expected"),
    "lease_expired": (LeaseExpired, "the lease expired, was revoked, or never existed"),
    "lease_exists": (Refused, "a lease with this id exists already"),
    "lease_full": (LimitExceeded, "too many items are attached to this lease: use several leases"),
    "stale_generation": (
        Refused,
        "this expiry is ignored, because the lease has been granted again",
    ),
    "stale_term": (Refused, "this expiry is ignored, because an earlier leader proposed it"),
    "name_taken": (NameTaken, "the name is registered already"),
    "stale_epoch": (NotFound, "this binding is gone: the name has a later epoch now"),
    "not_found": (NotFound, "it does not exist"),
    "no_ttl": (Refused, "the key has no TTL: write it with ttl= to give it one"),
    "not_holder": (LockLost, "the caller is neither holding it nor waiting for it"),
    "lock_lost": (LockLost, "the lock is no longer held, so nothing was written"),
    "other_count": (UsageError, "the other members use another number of shards"),
    "queue_full": (Overloaded, "too many callers are waiting for this lock or election"),
    "owner_dead": (OwnerDead, "an owner does not exist"),
    "owner_full": (LimitExceeded, "the agent already has the maximum number of owners"),
    "agent_full": (
        LimitExceeded,
        "an agent has too many owned agents, links, monitors and unread notifications",
    ),
    "still_held": (StillHeld, "the host that the agent is placed on is still alive"),
    "not_placed": (
        Refused,
        "the agent is not placed on a host: it can only be placed or marked as failed",
    ),
    "reminder_gone": (
        Refused,
        "the reminder is not due at that time, because it has already fired",
    ),
    "reminders_full": (LimitExceeded, "the agent already has the maximum number of reminders"),
    "result_omitted": (
        UsageError,
        "this request ID was handled before a restore, and its result held data that was deleted",
    ),
    "request_reused": (
        UsageError,
        "this request ID was already used for another kind of change, or with other arguments, so "
        "nothing was changed: give each request its own request_id",
    ),
    "requests_full": (
        Overloaded,
        "too many request IDs were used recently, in this namespace, store or topic or in total",
    ),
    "jobs_moved": (NotCommitted, "the group has just switched to its job commands: try again"),
    "job_lost": (JobLost, "the job is no longer running under this token; nothing was changed"),
    "job_changed": (Refused, "it has changed since that revision, so nothing was done"),
    "upload_gone": (NotCommitted, "the upload of a large value expired before it was used"),
    "not_ordered": (
        WrongType,
        "< and > compare a number with a number or a string with a string, but the key holds "
        "another type or more than 1 MiB; nothing was changed",
    ),
    "too_large": (
        LimitExceeded,
        "the transaction's reads exceed 1 MiB: give get_prefix() a limit=, or read outside the "
        "transaction with `async for`",
    ),
}
"""The exception class and message for each failure code."""


def is_failed(result: Any) -> bool:
    """Whether the command was refused (it then changed nothing)."""
    return isinstance(result, list) and result[:1] == [FAILED]  # pyright: ignore[reportUnknownMemberType]


def failure_code(result: Any) -> str | None:
    """Return a result's failure code, or None for a success."""
    return result[1] if is_failed(result) else None


def is_session_expired(result: Any) -> bool:
    return result == SESSION_EXPIRED


def raise_for(result: Any, what: str = "") -> Any:
    """Return a successful result, or raise the error for a failure. `what` prefixes the message."""
    if not is_failed(result):
        return result
    code, info = result[1], result[2]
    kind, text = FAILURES.get(code, (Refused, f"refused: {code}"))
    if what:
        text = f"{what}: {text}"
    if kind is NameTaken or kind is StillHeld:
        raise kind(text, holder=_holder(info))
    if kind is SessionExpired:
        raise SessionExpired(text, outcome="unknown")
    if code == "compare_failed" and info is not None:
        raise CompareFailed(f"{text} (it has version {info[0]} of revision {info[1]})", info[0])
    raise kind(text)


def _holder(info: Any) -> object:
    """Decode the registration or agent record in a failure."""
    if not isinstance(info, list):
        return info
    row = cast("list[Any]", info)
    return agent_of(row) if len(row) > len(Registration._fields) else Registration(*row)


def agent_of(row: list[Any]) -> AgentRecord:
    """Decode an agent's record from a result."""
    return AgentRecord._make((*row[:_OWNERS_AT], tuple(row[_OWNERS_AT]), *row[_OWNERS_AT + 1 :]))
