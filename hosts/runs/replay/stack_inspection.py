"""Tells whose code called asyncio while a body runs: the body's own, or quorate's."""

from collections.abc import Iterator
from functools import lru_cache
from pathlib import PurePath
from traceback import walk_tb
from types import FrameType
from typing import Final

from quorate.hosts.runs.replay.asyncio_internals import AS_COMPLETED, WAIT_FOR

_LOOPS: Final = (
    "asyncio.",
    "opentelemetry.instrumentation.asyncio",
    "quorate.chaos.virtual.loop",
    "quorate.hosts.runs.replay.asyncio_patch",
)
_INTERNAL: Final = ("quorate.core.", "quorate.consistency.", "quorate.hosts.")
_WITH_OWN_EVENTS: Final = ("pydantic_ai.agent", "pydantic_ai._", "pydantic_graph.")
"""Modules whose tasks wait only for events and queues that belong to one call. The limiters
of `pydantic_ai.concurrency` are shared between runs."""
_PART_OF_BODY: Final = ("quorate.hosts.ai.", "quorate.hosts.runs.replay.")


def module_of(frame: FrameType) -> str:
    """Return the name of the module whose code runs in the frame."""
    return frame.f_globals.get("__name__", "")


@lru_cache(maxsize=1024)
def _is_internal(module: str) -> bool | None:
    if module.startswith(_LOOPS):
        return None
    return module.startswith(_INTERNAL) and not module.startswith(_PART_OF_BODY)


def _own_line(frame: FrameType, line: int) -> list[str]:
    """Describe a line, unless it belongs to quorate or asyncio."""
    if module_of(frame).startswith((*_LOOPS, *_INTERNAL)):
        return []
    return [f"{PurePath(frame.f_code.co_filename).name}:{line} in {frame.f_code.co_qualname}"]


def waiting_lines(coroutine: object) -> Iterator[str]:
    """Yield the lines outside quorate and asyncio at which a coroutine waits, outermost first."""
    while frame := getattr(coroutine, "cr_frame", None):
        yield from _own_line(frame, frame.f_lineno)
        coroutine = getattr(coroutine, "cr_await", None)


def raising_line(error: BaseException) -> str:
    """Return the outermost line outside quorate and asyncio that an exception has passed."""
    lines = (line for place in walk_tb(error.__traceback__) for line in _own_line(*place))
    return next(lines, "its return")


def has_own_events(frame: FrameType | None) -> bool:
    """Return whether the first caller outside asyncio and AnyIO shares no event with other runs."""
    while frame is not None and module_of(frame).startswith((*_LOOPS, "anyio.")):
        frame = frame.f_back
    return frame is not None and module_of(frame).startswith(_WITH_OWN_EVENTS)


def inspect_caller(frame: FrameType | None) -> tuple[bool, FrameType | None]:
    """Follow the stack to the first caller outside asyncio.

    Returns:
        Whether that is quorate itself, for example to send a message; and the frame of
        `asyncio.as_completed` or `asyncio.wait_for`, if the call went through one.
    """
    helper = None
    while frame is not None:
        is_internal = _is_internal(frame.f_globals.get("__name__", ""))
        if is_internal is not None:
            return is_internal, helper
        if frame.f_code.co_name in (AS_COMPLETED, WAIT_FOR):
            helper = helper or frame
        frame = frame.f_back
    return False, helper
