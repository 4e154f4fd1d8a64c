"""Calls agents repeatedly while their hosts are killed or drained.

Each agent has one sequential caller, so its acknowledged count is known. A count that repeats or
decreases is a lost update, and an exception is a failed call. The time of the first answer from
each host is recorded.

Ray runs this module on Python 3.14, so it uses only the standard library of that version.
"""

import asyncio
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

Call = Callable[[int], Awaitable[Any]]
Command = dict[str, Any]

RETRY_AFTER_S = 0.1
"""The delay before retrying a failed call, so that a thousand callers do not spin."""
FAILURES_SHOWN_MAX = 3
TEXT_CHARS_MAX = 200


class ProbedAgent:
    """What is known of one agent."""

    __slots__ = ("acknowledged", "answers", "failures", "first", "host", "lost")

    def __init__(self) -> None:
        self.host = ""
        """Where its last answer came from."""
        self.first: dict[str, int] = {}
        """Host -> when the first answer came from there, in ns of the monotonic clock."""
        self.acknowledged = -1
        self.answers = 0
        self.failures = 0
        self.lost = 0


class AgentProber:
    """Watches agents. `calls` maps each name to a function that returns `[host, count]`."""

    def __init__(
        self,
        calls: dict[str, Call],
        interval_s: float,
        timeout_s: float,
    ) -> None:
        self._calls = calls
        self._interval_s = interval_s
        self._timeout_s = timeout_s
        self.agents = {name: ProbedAgent() for name in calls}
        self._tasks: list[asyncio.Task[None]] = []
        self._left = ""
        """The host that agents are expected to leave, or "" outside `elsewhere`."""
        self._hurry = asyncio.Event()
        self._waiting: set[str] = set()
        self._all_back = asyncio.Event()
        self._errors: Counter[str] = Counter()

    async def start(self, within_s: float) -> None:
        """Call each agent once, then keep calling in the background. Raises `TimeoutError`."""
        async with asyncio.timeout(within_s):
            for name, call in self._calls.items():
                self._note(name, await call(0))
        step_s = self._interval_s / max(1, len(self._calls))
        self._tasks = [
            asyncio.create_task(self._ask(name, call, n * step_s))
            for n, (name, call) in enumerate(self._calls.items())
        ]

    async def stop(self) -> dict[str, Any]:
        """End all tasks; returns what was seen."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        return self.seen()

    def seen(self) -> dict[str, Any]:
        """Sums over all agents."""
        rows = self.agents.values()
        return {
            "answers": sum(row.answers for row in rows),
            "failures": sum(row.failures for row in rows),
            "lost": sum(row.lost for row in rows),
            "hosts": Counter(row.host for row in rows),
            "errors": self._errors.most_common(FAILURES_SHOWN_MAX),
        }

    async def elsewhere(self, left: str, within_s: float) -> dict[str, Any]:
        """Run the `hurry` command. Return the answer times `at_ns` and the count `missing`."""
        self._left = left
        self._waiting = {name for name, row in self.agents.items() if row.host == left}
        self._all_back.clear()
        if self._waiting:
            self._hurry.set()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._all_back.wait(), within_s)
        self._hurry.clear()
        self._left = ""
        missing, self._waiting = len(self._waiting), set()
        elsewhere = [
            min((at for host, at in row.first.items() if host != left), default=0)
            for row in self.agents.values()
        ]
        return {"at_ns": [at for at in elsewhere if at], "missing": missing}

    async def _ask(self, name: str, call: Call, delay_s: float) -> None:
        row, number = self.agents[name], 0
        await self._pause(name, delay_s)
        while True:
            number += 1
            try:
                async with asyncio.timeout(self._timeout_s):
                    answer = await call(number)
            except Exception as error:
                row.failures += 1
                text = f"{type(error).__name__}: {error}".replace(name, "...")[:TEXT_CHARS_MAX]
                self._errors[text] += 1
                await asyncio.sleep(RETRY_AFTER_S)
                continue
            self._note(name, answer)
            await self._pause(name, self._interval_s)

    async def _pause(self, name: str, seconds: float) -> None:
        """Wait between two calls, unless the agent is expected to answer from another host."""
        if name in self._waiting:
            return
        try:
            async with asyncio.timeout(seconds):
                await self._hurry.wait()
        except TimeoutError:
            return
        if name not in self._waiting:
            await asyncio.sleep(seconds)

    def _note(self, name: str, answer: Any) -> None:
        row = self.agents[name]
        host, count = answer
        row.answers += 1
        row.host = host
        row.first.setdefault(host, time.monotonic_ns())
        if count <= row.acknowledged:
            row.lost += 1
        row.acknowledged = count
        if host != self._left and name in self._waiting:
            self._waiting.discard(name)
            if not self._waiting:
                self._all_back.set()


class WatchCommands(ABC):
    """The commands with which the harness watches the agents of any system."""

    _watch: AgentProber | None = None

    @abstractmethod
    def call(self, name: str, op: str) -> Call:
        """Return a function that takes a number and calls the agent `name` once.

        The `op` "ask" echoes the number, and only quorate has it. "bump" increments a counter at
        the strongest level available and returns `[host, count]`.
        """

    async def watch(self, command: Command) -> None:
        """Call each named agent every `interval_s` until `unwatch`."""
        calls = {name: self.call(name, command["op"]) for name in command["names"]}
        self._watch = AgentProber(calls, command["interval_s"], command["ask_timeout_s"])
        await self._watch.start(command["within_s"])

    def _present_watch(self) -> AgentProber:
        if self._watch is None:
            raise LookupError("nothing is watched")
        return self._watch

    async def hurry(self, command: Command) -> dict[str, Any]:
        """Call all agents continuously until each answers from a host other than `left`.

        Return the time of each such answer, in monotonic nanoseconds.
        """
        return await self._present_watch().elsewhere(command["left"], command["within_s"])

    async def watched(self, command: Command) -> dict[str, Any]:
        """Return the counts of answers, failures and lost updates so far."""
        return self._present_watch().seen()

    async def unwatch(self, command: Command) -> dict[str, Any]:
        """Stop watching and return the same counts as `watched`."""
        watch, self._watch = self._present_watch(), None
        return await watch.stop()
