"""The hosts and call definitions shared by the benchmarks of individual calls.

Calls have the same names as in `levels`, so rows of different benchmarks can be compared.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, NamedTuple

from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load
from quorate.bench.systems.processes import LOAD_GRACE_S
from quorate.bench.systems.quorate_stores import ProbeGroup

KEYS = 3_000
VALUE_BYTES = 100


class Call(NamedTuple):
    """A kind of call. `at_once` means that it is answered from memory."""

    name: str
    op: str
    level: str
    at_once: bool = False


CALLS = (
    Call("strong writes", "put", "strong"),
    Call("session writes", "put", "session"),
    Call("eventual writes", "put", "eventual"),
    Call("CRDT increments", "put", "crdt"),
    Call("linearizable reads", "get", "linearizable"),
    Call("session reads", "get", "session", at_once=True),
    Call("local reads", "get", "default", at_once=True),
)
BY_NAME = {call.name: call for call in CALLS}


@asynccontextmanager
async def probe_group(
    context: Context, *, keys: int = KEYS, value_bytes: int = VALUE_BYTES, **options: Any
) -> AsyncGenerator[ProbeGroup]:
    """Run a `ProbeGroup` with these options. Its stores are open, and every host has every key."""
    async with context.running(partial(ProbeGroup, **options)) as group:
        await group.open(keys, value_bytes, replicas=len(group.hosts))
        yield group


async def closed(
    context: Context,
    group: ProbeGroup,
    call: Call,
    in_flight: int,
    hosts: tuple[str, ...],
) -> Load:
    """Run a short closed loop of `call`, shared among `hosts`."""
    work: dict[str, Any] = {"op": call.op, "level": call.level, **context.plan.brief}
    return await group.load_levels({**work, "in_flight": 0 if call.at_once else in_flight}, hosts)


async def at_all(group: ProbeGroup, do: str, *, window_s: float, **fields: Any) -> list[Any]:
    """Send a command that takes `window_s` to all hosts concurrently."""
    return await group.all(do, timeout_s=window_s + LOAD_GRACE_S, **fields)
