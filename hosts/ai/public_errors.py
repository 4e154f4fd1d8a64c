"""Describes errors for a page. Their messages can hold secrets, so a page gets only their kind."""

import logging
import re
from typing import Any, Final

from pydantic_ai.exceptions import UsageLimitExceeded

from quorate.core.errors import AgentError, LimitExceeded, Overloaded, QuorateError, Unavailable

FAILED_TOOL: Final = "_quorate_tool"
"""The attribute of an error that describes the tool that raised it. It is stored with the error."""
IS_REPEATABLE: Final = "_quorate_is_repeatable"
"""The attribute of a tool's error that says whether the tool is safe to repeat."""
IS_TRANSIENT: Final = "_quorate_is_transient"
"""The attribute of a model request's error that says whether a later request may succeed."""
log = logging.getLogger("quorate.ai")


def kind_of(error: QuorateError) -> str:
    """Return the name of the class that was first raised."""
    name = error.type if isinstance(error, AgentError) else ""
    return name.rpartition(".")[2].removeprefix("_HTTP") or type(error).__name__


def public_text(error: QuorateError) -> str:
    """Log an error, and return its cause and whether to try again."""
    log.warning("a chat request from a browser failed: %r", error)
    kind = kind_of(error)
    attributes = vars(error)
    if tool := attributes.get(FAILED_TOOL):
        advice = "Try" if attributes.get(IS_REPEATABLE) else "Check its effect before you try"
        return f"The answer failed ({tool} raised {kind}). {advice} again."
    if isinstance(error, LimitExceeded | UsageLimitExceeded):
        return "The answer exceeded a limit. The question or the conversation may be too long."
    if isinstance(error, Overloaded):
        return "The service is busy. Try again later."
    if attributes.get(IS_TRANSIENT, isinstance(error, Unavailable)):
        return f"The answer failed ({kind}). Try again later."
    return f"The answer failed ({kind}). Trying again is unlikely to help."


def tool_failure(error: AgentError) -> str:
    """Return what the model gets for the error of an agent's method."""
    return f"The tool raised {kind_of(error)}: {error.text}"


def public_result(content: Any) -> Any:
    """Return a tool's result, or a `tool_failure` without the error's message."""
    failure = isinstance(content, str) and re.match(r"(The tool raised \S+): ", content)
    return f"{failure[1]}." if failure else content
