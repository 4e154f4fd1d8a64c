"""Agent classes for the tests."""

from __future__ import annotations  # as programs may, so that string annotations are tested

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import quorate


class Shop(quorate.Agent):
    """Counts sales with strong consistency, and visitors approximately."""

    kind = "people.Shop"

    async def sell(self, count: int = 1) -> int:
        sold = await self.state.get("sold", default=0) + count
        await self.state.put("sold", sold, consistency="strong")
        return sold

    async def look(self) -> None:
        await self.state.pn_counter("looks").increment()

    async def sell_and_fail(self) -> None:
        await self.state.put("sold", 1_000_000, consistency="strong")
        await self.state.put("note", "never")
        await self.state.pn_counter("looks").increment(1_000_000)
        raise ValueError("no more bread")

    async def write(self, key: str, value: Any) -> None:
        await self.state.put(key, value)

    @quorate.shared
    async def report(self) -> dict[str, Any]:
        return {
            "sold": await self.state.get("sold", default=0),
            "looks": await self.state.pn_counter("looks").value() or 0,
            "note": await self.state.get("note"),
            "host": self.host_id,
            "epoch": self.epoch,
        }

    @quorate.shared
    async def write_in_a_shared_turn(self) -> None:
        await self.state.put("note", "forbidden")


class Scribe(quorate.Agent):
    """Keeps the messages it receives in memory, in order."""

    kind = "people.Scribe"

    def __init__(self) -> None:
        self.lines: list[Any] = []
        self.gate: asyncio.Event | None = None

    async def note(self, line: Any) -> int:
        self.lines.append(line)
        return len(self.lines)

    @quorate.shared
    async def read(self) -> list[Any]:
        return self.lines

    async def who(self) -> list[Any]:
        caller = self.caller
        return [] if caller is None else list(caller)

    async def hold(self) -> str:
        """Runs until `release`."""
        self.gate = asyncio.Event()
        await self.gate.wait()
        return "released"

    @quorate.shared
    async def overlap(self) -> str:
        """A shared turn that waits for another one."""
        self.gate = self.gate or asyncio.Event()
        await self.gate.wait()
        return "overlapped"

    @quorate.shared
    async def open(self) -> None:
        self.gate = self.gate or asyncio.Event()
        self.gate.set()

    async def ask_of(self, other: str, method: str, *args: Any) -> Any:
        return await getattr(self.agents.get(other), method)(*args)

    async def tell_to(self, other: str, *lines: Any) -> None:
        for line in lines:
            self.agents.get(other).tell.note(line)

    async def raise_error(self, text: str) -> None:
        raise LookupError(text)

    async def odd_answer(self) -> object:
        return object()

    async def on_checkpoint(self) -> Any:
        return self.lines

    async def on_restore(self, value: Any) -> None:
        self.lines = value


class Clerk(quorate.Agent):
    """Records each message and its sender, and sends messages to other agents."""

    kind = "people.Clerk"
    broken = False
    """Applies to all instances: makes `take` raise."""

    async def take(self, line: Any) -> int:
        if Clerk.broken:
            raise LookupError("no pen")
        lines = await self.state.get("lines", default=[])
        caller = self.caller
        lines.append([caller.name if caller else "", line])
        await self.state.put("lines", lines, consistency="strong")
        return len(lines)

    async def pass_on(self, delivery: Any, to: str, *lines: Any, fails: bool = False) -> None:
        for line in lines:
            self.agents.get(to).options(delivery=delivery).tell.take(line)
        if fails:
            raise ValueError("on second thoughts")

    @quorate.shared
    async def lines(self) -> list[Any]:
        return await self.state.get("lines", default=[])


class Circle(Scribe):
    """All agents start their turns before any of them asks the next one."""

    kind = "people.Circle"
    arrived = 0

    async def meet(self, following: str, count: int) -> Any:
        Circle.arrived += 1
        while Circle.arrived < count:  # noqa: ASYNC110 - the others are turns of other agents
            await asyncio.sleep(0)
        return await self.agents.get(following).options(timeout=10).note("round")


class Small(quorate.Agent):
    """Its mailbox holds at most two messages."""

    kind = "people.Small"
    mailbox_messages_max = 2

    def __init__(self) -> None:
        self.gate = asyncio.Event()
        self.seen: list[int] = []

    async def hold(self) -> None:
        await self.gate.wait()

    async def note(self, number: int) -> None:
        self.seen.append(number)

    async def read(self) -> list[int]:
        return self.seen


class Patient(Small):
    """Asks wait where `Small` refuses them."""

    kind = "people.Patient"
    mailbox_full = "wait"


class Worker(Scribe):
    """Runs long tasks and reports on them."""

    kind = "people.Worker"
    turn_timeout_s = 3

    async def toil(self, other: str = "") -> None:
        """Run until cancelled, optionally calling `toil` on another agent too."""
        await self.state.put("begun", True)
        self.lines.append("begun")
        if other:
            await self.agents.get(other).toil()
        try:
            await asyncio.Event().wait()
        finally:
            self.lines.append("stopped")

    async def ask_and_toil(self, other: str) -> None:
        """Ask another agent to `toil`, without waiting for it."""
        self.agents.get(other).ask.toil()
        await self.toil()

    @quorate.options(timeout=60, on_cancel="stop")
    async def stoppable(self) -> None:
        await self.toil()

    @quorate.options(on_cancel="finish")
    async def pay(self) -> str:
        return await self.hold()

    @quorate.options(timeout=60)
    async def slow(self, seconds: float) -> str:
        await asyncio.sleep(seconds)  # tidy-ok: it is what takes long, in virtual time
        return "done"

    @quorate.options(timeout=1)
    async def quick(self) -> None:
        await asyncio.Event().wait()

    async def deaf(self) -> str:
        """Ignores cancellation."""
        await self.state.put("begun", True)
        self.lines.append("begun")
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        return "all the same"

    @quorate.shared
    async def watch(self) -> None:
        self.lines.append("begun")
        await asyncio.Event().wait()

    async def begun(self) -> bool:
        return await self.state.get("begun", default=False)


@dataclass
class Day:
    number: int


class Writer(quorate.Agent):
    """Returns streams."""

    kind = "people.Writer"
    turn_timeout_s = 3

    def __init__(self) -> None:
        self.pieces = self.runs = 0
        self.closed = self.waiting = False

    async def count(self, upto: int, more: str = "") -> AsyncIterator[dict[str, Any]]:
        self.runs += 1
        self.pieces = 0
        try:
            for n in range(1, upto + 1):
                self.pieces = n
                await self.state.put("written", n)
                yield {"n": n, "more": more} if more else {"n": n}
        finally:
            self.closed = True

    @quorate.shared
    async def recite(self, upto: int) -> AsyncIterator[dict[str, Any]]:
        try:
            for n in range(1, upto + 1):
                yield {"n": n}
        finally:
            self.closed = True

    async def days(self, upto: int) -> AsyncIterator[Day]:
        for n in range(1, upto + 1):
            yield Day(n)

    async def fail_after(self, pieces: int) -> AsyncIterator[int]:
        for n in range(pieces):
            await self.state.put("written", n)
            yield n
        raise ValueError("no ink left")

    async def wait(self) -> AsyncIterator[int]:
        self.waiting = True
        try:
            await asyncio.Event().wait()
            yield 0
        finally:
            self.closed = True

    async def slow(self, pieces: int, pause_s: float) -> AsyncIterator[int]:
        for n in range(pieces):
            await asyncio.sleep(pause_s)  # tidy-ok: it is what takes long, in virtual time
            yield n

    @quorate.shared
    async def read_aloud(self, pieces: int, pause_s: float) -> AsyncIterator[str]:
        async for n in self.slow(pieces, pause_s):
            yield f"{n} on {self.host_id}"

    @quorate.shared
    async def given(self) -> int:
        return self.pieces

    async def written(self) -> int:
        return await self.state.get("written", default=0)


class Starts(quorate.Agent):
    """Counts its own starts and activations, in its state."""

    kind = "people.Starts"

    async def on_start(self) -> None:
        if self.args.get("fail"):
            raise RuntimeError("cannot start")
        await self.state.put("starts", 1 + await self.state.get("starts", default=0))

    async def on_activate(self) -> None:
        await self.state.put("activations", 1 + await self.state.get("activations", default=0))

    async def counts(self) -> list[int]:
        return [await self.state.get("starts"), await self.state.get("activations")]

    async def end(self) -> str:
        await self.stop("enough")
        return "bye"


class Impatient(quorate.Agent):
    """Its turns time out quickly."""

    kind = "people.Impatient"
    turn_timeout_s = 0.3

    async def forever(self) -> None:
        await self.state.put("note", "never")
        await asyncio.Event().wait()

    async def note(self) -> Any:
        return await self.state.get("note")


class Keeps(quorate.Agent):
    """Its state is kept after it stops."""

    kind = "people.Keeps"
    keep_state = True

    async def put(self, value: int) -> None:
        await self.state.put("value", value, consistency="strong")

    async def get(self) -> Any:
        return await self.state.get("value")


class Degraded(Shop):
    kind = "people.Degraded"
    partition = "degraded"


class Split(Shop):
    kind = "people.Split"
    partition = "split_brain"


class Keeper(quorate.Agent):
    """Returns its arguments."""

    kind = "people.Keeper"

    async def echo(self, value: Any, *, named: Any = None) -> Any:
        return [value, named]

    async def fail(self, text: str) -> None:
        raise ValueError(f"{text} \ud800")

    async def keep(self, value: Any, level: Any) -> None:
        await self.state.put("value", value, consistency=level)
        await self.state.or_set("set").add(value)
        await self.state.events("log").append(value)

    async def kept(self) -> list[Any]:
        (event,) = await self.state.events("log").read()
        (element,) = await self.state.or_set("set").value()
        return [await self.state.get("value"), element, event.value, self.args["first"]]


ALL = (
    *(
        Circle,
        Clerk,
        Shop,
        Scribe,
        Worker,
        Writer,
        Small,
        Patient,
        Starts,
        Impatient,
        Keeps,
        Degraded,
        Split,
    ),
    Keeper,
)
