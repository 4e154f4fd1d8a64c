"""The calls of generated programs that must take effect once, and the agent that receives them."""

from itertools import count
from typing import Any
from zlib import crc32

import quorate
from quorate.chaos.selftest.programs.history import History

LATER_S = 0.3
PATIENT = {"timeout": 3600, "retry": quorate.Retry(10_000, delay_max=1)}
"""A call that names no `delivery` keeps its deadline, so it needs these to outlast faults."""


class Ledger(quorate.Agent):
    """Keeps lists of effects in its state. Each program sends its calls to a ledger of its own."""

    crashes_max = 1000  # its hosts are killed on purpose

    async def entries(self, key: str = "calls") -> list[str]:
        """Return the committed entries."""
        return await self.state.get(key, default=[])

    async def add(self, entry: str, key: str = "calls") -> None:
        """Append an entry, even if it is a duplicate."""
        await self.state.put(key, [*await self.entries(key), entry], consistency="strong")

    @quorate.durable
    async def add_later(self, entry: str) -> None:
        """Append an entry after a delay, during which the caller's run may fail."""
        await quorate.sleep(LATER_S)
        await quorate.step("add", self.add, entry)

    @quorate.durable
    async def inbox(self) -> None:
        """Append each message that this run receives."""
        for number in count():
            await quorate.step(f"add{number}", self.add, await quorate.receive("entry", type=str))


async def make_call(history: History, kind: str, entry: str) -> None:
    """Send `entry` to the program's ledger or queue. `kind` is one of `generate.BODY_CALLS`."""
    host = history.machine().live_host
    ledger = host.agents.get(Ledger, history.ledger)
    is_plain = crc32(f"{history.ledger} {entry}".encode()) % 3
    options: Any = PATIENT if is_plain else {"delivery": "exactly_once"}
    once = ledger.options(**options)
    history.note(f"    {kind} {entry!r}")
    history.on_call()
    if kind == "put":
        await host.queue(history.ledger).put(entry, **options)
    elif kind == "tell":
        once.tell.add(entry)
    elif kind == "run.send":
        await host.runs.get(history.ledger).send("entry", entry)
    elif kind == "runs.start":
        await host.runs.start(ledger.add_later(entry))
    else:
        await (once.add(entry) if kind == "ask" else once.ask.add(entry))
