"""The worker side of the protocol in `json_lines`: one loop that runs any set of commands.

This module needs only the standard library, so it also runs in the Python of a benchmark peer.
"""

import asyncio
import inspect
import io
import os
import sys
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any

from quorate.chaos.process import json_lines
from quorate.core.errors import QuorateError
from quorate.core.system.tasks import cancel_and_wait

Command = dict[str, Any]
Handler = Callable[[Command], Awaitable[Any]]
OnError = Callable[[Command, Exception], None]

_pipes = {"commands": 0, "events": 1}
"""The file descriptors that lead to the parent."""


def take_standard_streams() -> None:
    """Keep the parent's pipes for the protocol. From now on, the program prints to its log."""
    _pipes.update(commands=os.dup(0), events=os.dup(1))
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    os.dup2(2, 1)
    write(b"\n")  # ends a line that the program has begun


def write(line: bytes) -> None:
    """Write a complete line to the parent, unbuffered, so that a kill cannot lose it."""
    view = memoryview(line)
    with suppress(BrokenPipeError):  # the parent is gone, and the end of input stops the worker
        while view:
            view = view[os.write(_pipes["events"], view) :]


def emit(kind: str, **fields: Any) -> None:
    """Send an event to the parent."""
    write(json_lines.encode(kind, **fields))


def handlers_of(command_set: object) -> dict[str, Handler]:
    """Return an object's public async methods by name, for the parent to call as commands."""
    return {
        name: getattr(command_set, name)
        for name, _ in inspect.getmembers(type(command_set), inspect.iscoroutinefunction)
        if name[0] != "_"
    }


async def serve(
    handlers: Mapping[str, Handler], *, on_error: OnError | None = None, **ready: Any
) -> Command:
    """Send `ready`, then run the parent's commands concurrently until `stop` or the end of input.

    Commands that are still running at the end are cancelled.

    Args:
        handlers: The function for each command name. Its result must be serializable as JSON.
        on_error: Called when a command raises anything other than a `QuorateError`.
        **ready: Additional fields of the `ready` event.

    Returns:
        The `stop` command, or an empty dict if the input ended.
    """
    reader = asyncio.StreamReader(limit=json_lines.LINE_BYTES_MAX)
    loop = asyncio.get_running_loop()
    pipe = io.FileIO(_pipes["commands"], closefd=False) if _pipes["commands"] else sys.stdin
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), pipe)
    emit("ready", pid=os.getpid(), **ready)
    running: set[asyncio.Task[None]] = set()
    try:
        while line := await reader.readline():
            command = json_lines.decode(line)
            if command is None:
                continue
            if command.get("do") == "stop":
                return command
            task = loop.create_task(_answer(handlers, command, on_error))
            running.add(task)
            task.add_done_callback(running.discard)
        return {}
    finally:
        await cancel_and_wait(running)


async def _answer(
    handlers: Mapping[str, Handler], command: Command, on_error: OnError | None
) -> None:
    began = time.monotonic()

    def reply(**fields: Any) -> None:
        took_ms = round((time.monotonic() - began) * 1000, 1)
        emit("answer", id=command.get("id"), began=began, took_ms=took_ms, **fields)

    try:
        handler = handlers.get(command["do"])
        if handler is None:
            known = ", ".join(sorted(handlers))
            raise LookupError(f"unknown command {command['do']!r}; use {known}")
        reply(ok=True, result=await handler(command))
    except Exception as error:
        failure = {"error": type(error).__name__, "text": str(error)}
        if isinstance(error, QuorateError):
            failure["outcome"] = error.outcome
        elif on_error is not None:
            on_error(command, error)
        reply(ok=False, **failure)
