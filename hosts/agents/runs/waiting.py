"""Waiting in a run: for a time, or for what is sent to it.

The law of this file: until when something waits is kept from the first time on, so a later host
waits for the rest only; in memory it never waits for longer than the whole, whatever clocks say.
What was taken of the messages is kept with the step that took it.
"""

from __future__ import annotations

import asyncio
from bisect import insort
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from quorate.core import codec
from quorate.core.errors import Timeout
from quorate.hosts.agents.model.envelope import error_parts
from quorate.hosts.agents.runs.rows import FOREVER_MS, MAIL, OWN, StepRow

if TYPE_CHECKING:
    from quorate.hosts.agents.model.environment import AgentWorld
    from quorate.hosts.agents.runs.journal import Journal

LOOK_AT_CLOCK_S: Final = 1.0


class Waits:
    """All waits of one run."""

    def __init__(self, world: AgentWorld, journal: Journal) -> None:
        self._journal = journal
        self._loop = world.loop
        self._machine = world.group.machine
        self._now = world.group.clock.monotonic
        self._taken = {step.mail for step in journal.steps.values() if step.mail}
        self._news: asyncio.Future[None] | None = None
        self._parked: dict[object, int] = {}
        """Who waits, and until when (ms)."""
        self.moved_at = self._now()
        """When there was news last."""
        self._counts: Counter[tuple[str, str]] = Counter()
        self._unclaimed: dict[tuple[str, str], list[tuple[int, str]]] = {}
        """Kept waits that the program has not asked for again, in their order."""
        for name in journal.steps:
            if name.startswith((f"{OWN}sleep ", f"{OWN}receive ")):
                kind, number, of, *_ = *name[1:].split(" ", 2), ""
                insort(self._unclaimed.setdefault((kind, of), []), (int(number), name))
                self._counts[kind, of] = max(self._counts[kind, of], int(number))

    def name(self, kind: str, of: str, before: str, version: int) -> str:
        """The step of a wait, which programs do not name. It is found again by what came `before`
        it, since tasks that run side by side ask in another order each time; waits of an older
        `version` of the program by their order."""
        kept = self._unclaimed.get((kind, of), [])
        for at, (_, name) in enumerate(kept):
            step = self._journal.steps[name]
            if step.before == before or step.version < version:
                return kept.pop(at)[1]
        self._counts[kind, of] += 1
        return f"{OWN}{kind} {self._counts[kind, of]}" + (f" {of}" if of else "")

    async def receive(self, own: str, before: str, name: str, timeout_s: float | None) -> StepRow:
        """The step that took a message, or took none in time."""
        until_ms = await self._until(own, before, timeout_s)
        while (mail := self._mail(name)) is None and self._journal.now_ms() < until_ms():
            await self._park(until_ms())
        if mail is not None:
            kept = self._journal.next(before, value=mail[1], mail=mail[0])
        else:
            late = Timeout(f"run {self._journal.id!r}: no {name!r} was sent within {timeout_s:g} s")
            kept = self._journal.next(before, error=error_parts(late))
        await self._journal.keep_step(own, kept)
        return kept

    async def sleep(self, own: str, before: str, seconds: float) -> StepRow:
        """The step that is over at that time."""
        until_ms = await self._until(own, before, seconds)
        while self._journal.now_ms() < until_ms():
            await self._park(until_ms())
        kept = self._journal.next(before, value=codec.encode_value(None))
        await self._journal.keep_step(own, kept)
        return kept

    async def _until(self, own: str, before: str, seconds: float | None) -> Callable[[], int]:
        """When the wait ends (ms): counted from when it was first asked for, on whatever host."""
        journal = self._journal
        kept = journal.steps.get(own)
        if kept is None:
            if seconds is None:
                return lambda: FOREVER_MS
            kept = journal.next(before, until_ms=journal.now_ms() + max(1, int(seconds * 1000)))
            await journal.keep_step(own, kept)
        over_at = self._now() + (kept.until_ms - kept.at_ms) / 1000
        return lambda: 0 if self._now() > over_at else kept.until_ms

    def _mail(self, name: str) -> tuple[str, bytes] | None:
        """The first message of that name that nobody has taken; taken now."""
        first: tuple[int, str, bytes] | None = None
        for row in self._machine.kv_rows(f"{self._journal.id}*", MAIL):
            if row.key not in self._taken and (first is None or row.create_revision < first[0]):
                to, value = codec.loads(row.value)
                if to == name:
                    first = row.create_revision, row.key, value
        if first is None:
            return None
        self._taken.add(first[1])
        return first[1:]

    # --- news -------------------------------------------------------------------------------------

    async def _park(self, until_ms: int) -> None:
        """Wait for news, or that time; the run may leave the memory meanwhile."""
        me = object()
        self._parked[me] = until_ms
        try:
            left_s = max(0.001, (until_ms - self._journal.now_ms()) / 1000)
            await self.for_news(None if until_ms == FOREVER_MS else min(LOOK_AT_CLOCK_S, left_s))
        finally:
            del self._parked[me]

    async def for_news(self, seconds: float | None) -> None:
        """Return when something happened, or after so long."""
        if self._news is None or self._news.done():
            self._news = self._loop.create_future()
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await asyncio.shield(self._news)

    def wake(self) -> None:
        """Something happened: whoever waits looks again."""
        self.moved_at = self._now()
        if self._news is not None and not self._news.done():
            self._news.set_result(None)

    def until_ms(self) -> int | None:
        """When the first of them goes on; None if nobody waits."""
        return min(self._parked.values(), default=None)
