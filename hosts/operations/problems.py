"""Converts errors to RFC 9457 problem objects.

`STATUS` is looked up along an error's MRO, so a new error class inherits its parent's status. A
problem always has an `outcome`. An `Unavailable` problem also has `leader` if one is known.
"""

import base64
from collections.abc import Mapping
from typing import Any

from quorate.core import errors
from quorate.core.errors import QuorateError

CONTENT_TYPE = "application/problem+json"

STATUS: Mapping[type[QuorateError], int] = {
    errors.UsageError: 400,
    errors.LimitExceeded: 413,
    errors.WrongDataFolder: 500,
    errors.Unreadable: 500,
    errors.Refused: 409,
    errors.NameTaken: 409,
    errors.Forbidden: 403,
    errors.NotFound: 404,
    errors.LeaseExpired: 410,
    errors.Compacted: 410,
    errors.Unavailable: 503,
    errors.Overloaded: 503,
    errors.BreakerOpen: 503,
    errors.StorageFull: 507,
    errors.Timeout: 504,
    errors.OutcomeUnknown: 504,
    errors.RunStarted: 202,
    errors.InvariantBroken: 500,
    QuorateError: 500,
}
RETRY_AFTER_S = 1


def status_of(error: QuorateError) -> int:
    """Return the HTTP status of the error's class, or of its nearest listed base class."""
    return next(STATUS[kind] for kind in type(error).__mro__ if kind in STATUS)


def slug(name: str) -> str:
    """`NoQuorum` -> `no-quorum`."""
    return "".join(f"-{c.lower()}" if c.isupper() else c for c in name).lstrip("-")


def title(name: str) -> str:
    """`NoQuorum` -> `No quorum`."""
    return slug(name).replace("-", " ").capitalize()


def outcome_status(error: QuorateError) -> int:
    """Like `status_of`, but 504 for a write that was applied and did not become visible in time."""
    late = isinstance(error, errors.Unavailable) and error.outcome == "applied"
    return 504 if late else status_of(error)


def problem(error: QuorateError, leader: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """Return the problem object for `error`. `leader` is {host, admin}, where a caller may
    retry.
    """
    # Clients recognize a failed comparison by the problem type of its base class.
    name = "Refused" if type(error) is errors.CompareFailed else type(error).__name__
    body = plain(outcome_status(error), name, str(error), outcome=error.outcome)
    if isinstance(error, errors.Compacted):
        body["oldest_revision"] = error.oldest_revision
    if isinstance(error, errors.OutcomeUnknown) and error.request_id:
        body["request_id"] = error.request_id
    if isinstance(error, errors.Overloaded | errors.BreakerOpen) and error.retry_after:
        body["retry_after"] = round(error.retry_after, 3)
    if isinstance(error, errors.RunStarted):
        body["run"] = error.run
    if isinstance(error, errors.SessionLost) and error.session_token:
        body["session_token"] = base64.urlsafe_b64encode(error.session_token).decode("ascii")
    if isinstance(error, errors.Unavailable) and (leader or error.leader):
        body["leader"] = dict(leader or {"host": error.leader})
    return body


def plain(status: int, name: str, detail: str, **more: Any) -> dict[str, Any]:
    """Return a problem for an HTTP-level error, such as a missing token. Nothing was applied."""
    return {
        "type": f"urn:quorate:problem:{slug(name)}",
        "title": title(name),
        "status": status,
        "detail": detail,
        "outcome": "not_applied",
        **more,
    }
