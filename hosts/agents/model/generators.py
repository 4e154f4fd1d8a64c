"""Runs streaming methods (async generators) like any other method.

The next item is requested only when the stream has room for it. The generator is always closed
within its turn.
"""

from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing
from functools import wraps
from typing import Any, Protocol, cast

from quorate.hosts.agents.model.signatures import Signature
from quorate.hosts.agents.model.turn import Turn, current_turn

STREAM = "stream"
"""The option of a streaming ask. Its value is the number of items that were already read."""


class StreamChannel(Protocol):
    """The channel to the reader: the `origin` of an ask with `STREAM`."""

    async def put(self, piece: object, turn: Turn, /) -> None:
        """Send an item, and wait until there is room for another."""
        ...


def in_pieces(
    method: Callable[..., AsyncGenerator[Any]], signature: Signature | None
) -> Callable[..., Coroutine[Any, Any, int]]:
    """Wrap a generator in a coroutine. It returns the item count, so the reader can detect gaps."""

    @wraps(method)
    async def run(agent: Any, *args: Any, **kwargs: Any) -> int:
        turn = current_turn.get()
        assert turn is not None
        has_reader = turn.message.has_option(STREAM)
        stream = cast(StreamChannel, turn.message.origin) if has_reader else None
        count = 0
        async with aclosing(method(agent, *args, **kwargs)) as pieces:
            async for piece in pieces:
                count += 1
                if stream is not None:
                    if signature is not None:
                        signature.check_answer(piece)
                    await stream.put(piece, turn)
        return count

    return run
