"""Methods that answer in pieces: async generators, run as any other method.

The law of this file: the next piece is asked for when the one before has found a place on its way;
however the turn ends, the generator is closed in it.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing
from functools import wraps
from typing import Any, Protocol, cast

from quorate.hosts.agents.model.signatures import Signature
from quorate.hosts.agents.model.turn import Turn, current_turn

STREAM = "stream"
"""The option of an ask whose caller reads pieces: how many of them it has read before."""


class Pieces(Protocol):
    """The way to who reads: the `origin` of an ask with `STREAM`."""

    async def put(self, piece: object, turn: Turn, /) -> None:
        """Send it; returns when there is room for another one."""
        ...


def in_pieces(
    method: Callable[..., AsyncGenerator[Any, None]], signature: Signature | None
) -> Callable[..., Coroutine[Any, Any, int]]:
    """The generator as a coroutine. Its answer is the number of pieces, so that whoever reads
    knows whether all came."""

    @wraps(method)
    async def run(agent: Any, *args: Any, **kwargs: Any) -> int:
        turn = current_turn.get()
        assert turn is not None
        reads = turn.message.options is not None and STREAM in turn.message.options
        way = cast(Pieces, turn.message.origin) if reads else None
        count = 0
        async with aclosing(method(agent, *args, **kwargs)) as pieces:
            async for piece in pieces:
                count += 1
                if way is not None:
                    if signature is not None:
                        signature.check_answer(piece)
                    await way.put(piece, turn)
        return count

    return run
