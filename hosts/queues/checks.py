"""Validates the arguments of queue calls. Each function raises `UsageError`."""

from typing import Any, Final

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import Overloaded, UsageError
from quorate.core.machine.jobs.job_commands import check_rules
from quorate.core.machine.jobs.job_rows import ERROR_CHARS_MAX, PRIORITIES, STATUSES
from quorate.core.structures.type_guards import is_int
from quorate.hosts.user_code.value_validation import check_id

NAME_BYTES_MAX: Final = 128
ID_BYTES_MAX: Final = 256
KEY_BYTES_MAX: Final = 128
WAIT_MAX_S: Final = 10 * 365 * 86_400
STAGES_MAX: Final = 64
PAGE_JOBS_MAX: Final = 10_000


def name(given: object) -> str:
    return check_id(given, "the name of a queue", NAME_BYTES_MAX)


def job_id(given: object) -> str:
    return check_id(given, "the id of a job", ID_BYTES_MAX)


def job_key(given: object) -> str:
    return check_id(given, "the key of a job", KEY_BYTES_MAX)


def stage(given: object) -> int:
    if not is_int(given, 0, STAGES_MAX - 1):
        raise UsageError(f"a stage is a number from 0 to {STAGES_MAX - 1}, not {given!r:.60}")
    return given


def reason(given: object) -> str:
    """Return the text of a failure as it is stored."""
    return str(given)[:ERROR_CHARS_MAX].encode(errors="backslashreplace").decode()[:ERROR_CHARS_MAX]


def seconds(what: str, given: Any, least: float) -> float:
    if type(given) not in (int, float) or not least <= given <= WAIT_MAX_S:
        raise UsageError(
            f"{what}= must be a number of seconds from {least:g} to ten years, not {given!r:.60}"
        )
    return given


def number(what: str, given: object, most: int, least: int = 1) -> int:
    if not is_int(given, least, most):
        raise UsageError(f"{what} must be an integer from {least} to {most}, not {given!r:.60}")
    return given


def priority(given: object) -> int:
    if given not in PRIORITIES:
        raise UsageError(f"priority={given!r:.60}: use one of {', '.join(PRIORITIES)}")
    return PRIORITIES.index(given)


def status(given: object) -> None:
    if given not in ("", *STATUSES):
        raise UsageError(f"status={given!r:.60}: use one of {', '.join(STATUSES)}, or '' for all")


def listing(wanted: object, limit: object) -> None:
    number("limit=", limit, PAGE_JOBS_MAX)
    status(wanted)


def full(queue: str, what: str = "the job was not put") -> Overloaded:
    """Return the error for a job that exceeds `jobs_max`."""
    return Overloaded(
        f"queue {queue!r} is full (jobs_max), and {what}: add workers, or retry or "
        "cancel the jobs that failed",
        retry_after=FULL_RETRY_AFTER_S,
    )


def rules(given: dict[str, Any]) -> dict[str, Any]:
    for key, value in given.items():
        if key in ("tries", "jobs_max"):
            number(f"{key}=", value, 10**9)
        elif key == "key_limit":
            number("key_limit=", value, 10**9, 0)
        elif key in ("delay_s", "delay_max_s", "ttl_s"):
            seconds(key[:-2], value, 1 if key == "ttl_s" else 0)
        elif key == "stages":
            number("the number of stages", len(value), STAGES_MAX)
            for tries, delay, delay_max in (one for one in value if one is not None):
                rules({"tries": tries, "delay_s": delay, "delay_max_s": delay_max})
        else:
            check_rules({key: value})
    return given
