"""Runs streaming methods (async generators) like any other method.

The next item is requested only when the stream has room for it. The generator is always closed
within its turn.
"""

from __future__ import annotations

import ast
import inspect
from asyncio import CancelledError
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing
from functools import wraps
from textwrap import dedent
from traceback import walk_tb
from typing import Any, Protocol, cast

from quorate.core.errors import Cancelled
from quorate.core.usage_warnings import warn_once
from quorate.hosts.model.signatures import Signature
from quorate.hosts.model.turn import Turn, current_turn

STREAM = "stream"
"""The option of a streaming ask. Its value is the number of items that were already read."""


class StreamChannel(Protocol):
    """The channel to the reader: the `origin` of an ask with `STREAM`."""

    async def put(self, piece: object, turn: Turn, /) -> None:
        """Send an item, and wait until there is room for another."""
        ...


def in_pieces(
    method: Callable[..., AsyncGenerator[Any, None]], signature: Signature | None
) -> Callable[..., Coroutine[Any, Any, int]]:
    """Wrap a generator in a coroutine. It returns the item count, so the reader can detect gaps."""

    @wraps(method)
    async def run(agent: Any, *args: Any, **kwargs: Any) -> int:
        turn = current_turn.get()
        assert turn is not None
        reads = turn.message.options is not None and STREAM in turn.message.options
        stream = cast(StreamChannel, turn.message.origin) if reads else None
        count = 0
        try:
            async with aclosing(method(agent, *args, **kwargs)) as pieces:
                async for piece in pieces:
                    count += 1
                    if stream is not None:
                        if signature is not None:
                            signature.check_answer(piece)
                        await stream.put(piece, turn)
        except CancelledError as error:
            is_left = stream is not None and isinstance(turn.stopped, Cancelled)
            if is_left and not turn.shared and _loses_writes(inspect.unwrap(method), error, turn):
                warn_once(
                    ("stream left at its end", method.__qualname__),
                    f"agent {turn.activation.name!r}, {turn.message.method}: the reader left after "
                    "the last item was produced, but before the generator ended, so its writes "
                    "are discarded: read the stream to its end, or pass a request_id",
                )
            raise
        return count

    return run


def _loses_writes(method: Callable[..., Any], error: CancelledError, turn: Turn) -> bool:
    """Return whether a generator was cancelled past its last item, with writes made or ahead.

    A reader that leaves earlier means to abort the turn. Only the source tells the two apart.
    """
    frames = walk_tb(error.__traceback__)
    line = next((line for frame, line in frames if frame.f_code is method.__code__), 0)
    try:
        lines, first_line = inspect.getsourcelines(method)
        nodes = list(ast.walk(ast.parse(dedent("".join(lines)))))
    except (OSError, SyntaxError):
        return False
    line -= first_line - 1
    has_writes = turn.buffer is not None and turn.buffer.has_writes
    for node in nodes:
        if isinstance(node, ast.Yield | ast.For | ast.AsyncFor | ast.While):
            may_yield = any(isinstance(inner, ast.Yield) for inner in ast.walk(node))
            if may_yield and line <= (node.end_lineno or 0):
                return False
        elif isinstance(node, ast.Attribute) and node.attr == "state" and node.lineno >= line:
            has_writes = True
    return has_writes
