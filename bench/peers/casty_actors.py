# pyright: basic, reportMissingImports=false
"""The casty actors used in benchmarks. Only `casty_worker` imports them, in casty's Python.

They need their own module, because casty names a type after its module and every node must find it
there. They follow casty's documentation and defaults: three in-memory replicas, with writes
confirmed by a majority.
"""

from dataclasses import dataclass

from casty import Askable, Context, actor


@dataclass(frozen=True)
class Bump(Askable[tuple[str, int]]):
    pass


@actor(initial=0)
async def counter(ctx: Context[int, Bump]) -> None:
    """Increment a counter in the state and report the node."""
    address = ctx.system.node.address
    async for message in ctx.inbox:
        await ctx.state.set(ctx.state.value + 1)
        message.reply_to.tell((address or "", ctx.state.value))
