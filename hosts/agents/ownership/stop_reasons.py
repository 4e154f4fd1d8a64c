"""Makes stop reasons readable by replacing lease IDs with descriptions of their owners."""

import re
from collections.abc import Callable
from typing import Final

_LEASE: Final = re.compile(r"\blease:(\d+)")
TEXT_CHARS_MAX: Final = 200


def explained(reason: str, text_of: Callable[[int], str | None]) -> str:
    """Return the reason with each known lease replaced by its description."""

    def named(found: re.Match[str]) -> str:
        return text_of(int(found.group(1))) or found.group()

    return _LEASE.sub(named, reason)


def task_text(name: str, host_id: str) -> str:
    return f"task {name!r} of host {host_id!r}"[:TEXT_CHARS_MAX]


def session_text(number: int, host_id: str) -> str:
    return f"session {number} of host {host_id!r}"[:TEXT_CHARS_MAX]


def task_end(text: str, error: BaseException | None, *, cancelled: bool) -> str:
    """Add how a task ended to its description."""
    if cancelled:
        return f"{text} (cancelled)"
    if error is not None:
        return f"{text} ({type(error).__name__}: {error})"[:TEXT_CHARS_MAX]
    return f"{text} (done)"
