# pyright: basic, reportMissingImports=false
"""The casty actors used in benchmarks. Only `casty_worker` imports them, in casty's Python.

They need their own module, because casty names a type after its module and every node must find it
there. They follow casty's documentation and defaults: three in-memory replicas, with writes
confirmed by a majority.
"""

from dataclasses import dataclass
from datetime import timedelta

from casty import Askable, Context, actor

IDLE_AFTER_S = 2.0
VALUE_BYTES = 100


@dataclass(frozen=True)
class Ask(Askable[int]):
    n: int


@dataclass(frozen=True)
class Put(Askable[int]):
    n: int
    value: bytes


@dataclass(frozen=True)
class Bump(Askable[tuple[str, int]]):
    pass


@actor(initial=b"")
async def echo(ctx: Context[bytes, Ask | Put]) -> None:
    """Echo the number, first storing the value if there is one."""
    await _answer(ctx)


@actor(initial=b"", durable="write")
async def stored(ctx: Context[bytes, Ask | Put]) -> None:
    """Like `echo`, but every write also goes to the store."""
    await _answer(ctx)


@actor(initial=0, idle_after=timedelta(seconds=IDLE_AFTER_S))
async def sleeper(ctx: Context[int, Ask]) -> None:
    """A named actor that has state and stays idle."""
    async for message in ctx.inbox:
        if not ctx.state.value:
            await ctx.state.set(1)
        message.reply_to.tell(message.n)


@actor(initial=0)
async def counter(ctx: Context[int, Bump]) -> None:
    """Increment a counter in the state and report the node."""
    address = ctx.system.node.address
    async for message in ctx.inbox:
        await ctx.state.set(ctx.state.value + 1)
        message.reply_to.tell((address or "", ctx.state.value))


async def _answer(ctx: Context[bytes, Ask | Put]) -> None:
    async for message in ctx.inbox:
        if isinstance(message, Put):
            await ctx.state.set(message.value)
        message.reply_to.tell(message.n)
