"""Validates the options of calls.

`CHECKS` lists the options that a proxy accepts. They are kept in a plain dictionary, and all except
those in `KEPT_HERE` are sent with the message.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from quorate.core.calls.retry import retry_of
from quorate.core.errors import UsageError
from quorate.core.group import fingerprints
from quorate.core.structures.type_guards import is_int
from quorate.core.values.value_checks import check_text
from quorate.hosts.agents.model.message import MIN_VERSION

REQUEST_ID_BYTES_MAX: Final = 256
DELIVERIES: Final = ("at_most_once", "at_least_once", "exactly_once")
KEPT_HERE: Final = ("retry", "delivery")
"""The options that only the caller's host uses."""
RESEND_REFUSALS: Final = {"retry": None}
"""The options of an ask that has no retry policy, but is sent again if it is refused."""


def _seconds(value: Any) -> float:
    if not value > 0:
        raise UsageError(f"timeout= must be a positive number of seconds, not {value!r}")
    return float(value)


def check_choice(name: str, choices: Sequence[str], value: object) -> str:
    """Return the value of the argument `name`. Raises `UsageError` unless it is a choice."""
    if value not in choices:
        raise UsageError(f"{name}={value!r}: use one of {', '.join(choices)}")
    return str(value)


def _pieces(value: Any) -> int:
    if not is_int(value):
        raise UsageError(f"after= must be a non-negative number of stream items, not {value!r}")
    return value


def _version(value: Any) -> int:
    if not is_int(value, 1):
        raise UsageError(f"min_version= must be a positive integer, not {value!r:.60}")
    return value


def _request_id(value: Any) -> str:
    if not isinstance(value, str) or not value:
        raise UsageError(f"request_id= must be a non-empty string, not {value!r:.60}")
    value = check_text(value, "request_id=")
    size_bytes = len(value.encode())
    if size_bytes > REQUEST_ID_BYTES_MAX:
        raise UsageError(
            f"request_id={value[:40]!r}... has {size_bytes} bytes; the limit is "
            f"{REQUEST_ID_BYTES_MAX}"
        )
    return value


CHECKS: Final[dict[str, Callable[[Any], Any]]] = {
    "timeout": _seconds,
    "consistency": partial(check_choice, "consistency", ("strong", "session", "eventual")),
    "delivery": partial(check_choice, "delivery", DELIVERIES),
    "priority": partial(check_choice, "priority", ("high", "normal", "low")),
    "request_id": _request_id,
    "retry": retry_of,
    "after": _pieces,
    "on_cancel": partial(check_choice, "on_cancel", ("stop", "finish")),
    MIN_VERSION: _version,
}


def with_options(present: Mapping[str, Any] | None, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return `present` updated with the values in `given` that are not None. Raises
    `UsageError`.
    """
    merged = dict(present or {})
    for name, value in given.items():
        if value is not None:
            merged[name] = CHECKS[name](value)
    if given.get("request_id"):
        merged[fingerprints.CALLER] = fingerprints.caller()
    if merged.get("after"):  # a reader that resumes need not know the arguments
        merged.pop(fingerprints.CALLER, None)
    return merged
