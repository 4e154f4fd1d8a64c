"""Converts an exception from an agent's code into the error that its caller sees.

A quorate error stays unchanged. Any other exception becomes an `AgentError` with its type, message
and traceback.
"""

import traceback

from quorate.core.errors import AgentError, QuorateError
from quorate.hosts.user_code.remote_errors import (
    GROUP_DEPTH_MAX,
    class_name,
    details_of,
    members_of,
    rebuilt,
)

TRACEBACK_FRAMES_MAX = 50

_STORED_RESULTS = "these calls got the results of an earlier attempt: "


def text_of(error: BaseException) -> str:
    """Return an exception's message, or a placeholder if its `__str__` fails."""
    try:
        return str(error)
    except BaseException:  # user code may raise anything
        return f"its message could not be formatted ({len(error.args)} arguments)"


def note_stored_results(error: BaseException, calls: str) -> None:
    """Add a note that lists the calls which got the results of an earlier attempt."""
    others = [note for note in _notes(error) if not note.startswith(_STORED_RESULTS)]
    vars(error)["__notes__"] = [*others, _STORED_RESULTS + calls]  # its class may be frozen


def failure_text(error: BaseException) -> str:
    """Return the class and the message of a failed attempt's error, and its stored results."""
    notes = [f"({note})" for note in _notes(error) if note.startswith(_STORED_RESULTS)]
    return " ".join([f"{type(error).__name__}: {text_of(error)}", *notes])


def _notes(error: BaseException) -> list[str]:
    return list(map(str, vars(error).get("__notes__", ())))


def as_agent_error(error: BaseException, depth: int = 0) -> QuorateError:
    """Return the error as its caller sees it. `depth` counts the exception groups around it."""
    if isinstance(error, QuorateError):
        return error
    trace = "" if depth else trace_of(error)  # a group's traceback includes its members
    found = AgentError(text_of(error), type=class_name(type(error)), traceback=trace)
    members = members_of(error) if depth < GROUP_DEPTH_MAX else []
    found = rebuilt(found, details_of(error), [as_agent_error(one, depth + 1) for one in members])
    vars(BaseException)["__cause__"].__set__(found, error)  # its class may refuse assignments
    return found


def trace_of(error: BaseException) -> str:
    """Return an exception's formatted traceback."""
    try:
        return "".join(traceback.format_exception(error, limit=TRACEBACK_FRAMES_MAX))
    except BaseException:  # formatting calls `__str__` of the error and its causes
        return "".join(traceback.format_tb(error.__traceback__, limit=TRACEBACK_FRAMES_MAX))
