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


def text_of(error: BaseException) -> str:
    """Return an exception's message, or a placeholder if its `__str__` fails."""
    try:
        return str(error)
    except BaseException:  # user code may raise anything
        return f"its message could not be formatted ({len(error.args)} arguments)"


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
