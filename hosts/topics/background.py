"""Runs a host's background jobs for topics, and commits their writes.

A job reads the Raft group's state and does one step. It runs again when it is requested again or
after it fails, and never concurrently with itself. Work that must happen once is written together
with a progress mark, on condition that the mark is unchanged. Any host can therefore do it, and an
unknown outcome needs no handling.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from itertools import batched
from typing import Any, Final, NamedTuple

from quorate.core.errors import Stopped, Unavailable
from quorate.core.machine import commands, results
from quorate.core.machine.commands import Command
from quorate.core.machine.limits import TXN_OPS_MAX
from quorate.core.system.clock import Timer
from quorate.core.system.tasks import start_task
from quorate.core.telemetry import tracing
from quorate.core.values import codec
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.topics import rows

Work = Callable[..., Awaitable[object]]
BackgroundJob = tuple[Work, tuple[str, ...]]
Step = tuple[Any, list[Command | rows.Stored]]
"""(the mark after it, what it writes)"""
UNAVAILABLE_PAUSE_S: Final = 0.2
ERROR_PAUSE_S: Final = 5.0
COMMAND_BYTES: Final = 256 * 1024
ROUND_STEPS: Final = 1000
ROUND_BYTES: Final = 2 << 20
"""The limits of one round, after which the job yields to the event loop."""


class ConditionalWrite(NamedTuple):
    """A write of a `Step`, with a further condition of its transaction."""

    condition: Command
    write: Command


def size_of(write: Command | rows.Stored) -> int:
    """Return the approximate size of a write in a command, in bytes."""
    if isinstance(write, ConditionalWrite):
        return size_of(write.write)
    if isinstance(write, rows.Pack):
        carried = codec.dumps(write.carried) if any(write.carried) else b""
        return 256 + sum(map(len, (*write.subjects, *write.values, carried)))
    return 32 + sum(len(part) for part in write if isinstance(part, (str, bytes)))


class BackgroundWork:
    """The background jobs of one host's topics."""

    def __init__(self, context: AgentContext) -> None:
        self.context = context
        self.group = context.group
        self._running: dict[BackgroundJob, asyncio.Task[None]] = {}
        self._asked: set[BackgroundJob] = set()
        self._timers: dict[BackgroundJob, tuple[float, Timer]] = {}
        self._run = ""
        self._number = 0
        self.stopped = False

    def check(self) -> None:
        """Raise an error if this host cannot serve callers."""
        self.group.own_loop.check()
        if self.group.broken is not None:
            raise self.group.broken
        if self.stopped:
            raise Stopped("the host is stopped or stopping")

    def now_ms(self) -> int:
        return self.group.time.now_ms()

    @property
    def run(self) -> str:
        """A unique ID for this process of the host."""
        if not self._run:
            self._run = f"{self.group.new_id():016x}"
        return self._run

    def unique(self) -> str:
        return rows.unique_of(self.run, self.reserve(1))

    def reserve(self, count: int) -> int:
        """Reserve consecutive numbers for `rows.unique_of`, and return the first."""
        self._number += count
        return self._number - count + 1

    # --- running ----------------------------------------------------------------------------------

    def soon(self, work: Work, *names: str) -> None:
        """Schedule `await work(*names)` to start soon."""
        background_job = (work, names)
        if self.stopped:
            return
        self._asked.add(background_job)
        if background_job not in self._running:
            self._running[background_job] = start_task(
                self.context.loop, self._do(background_job), name="topics"
            )

    def within(self, seconds: float, work: Work, *names: str) -> None:
        """Schedule a job after `seconds`, unless it is already scheduled sooner."""
        background_job = (work, names)
        at = self.group.clock.monotonic() + seconds
        planned = self._timers.get(background_job)
        if self.stopped or (planned is not None and planned[0] <= at):
            return
        if planned is not None:
            planned[1].cancel()
        timer = self.group.scheduler.call_later(seconds, partial(self._on_due, background_job))
        self._timers[background_job] = (at, timer)

    def _on_due(self, background_job: BackgroundJob) -> None:
        del self._timers[background_job]
        self.soon(background_job[0], *background_job[1])

    async def _do(self, background_job: BackgroundJob) -> None:
        current_turn.set(None)
        tracing.clear()
        work, names = background_job
        what = f"the topic maintenance task {' '.join((work.__name__.lstrip('_'), *names))!r}"
        while background_job in self._asked and not self.stopped:
            self._asked.remove(background_job)
            pause_s = 0.0
            try:
                await work(*names)
                self.context.error_log.succeeded(what)
            except Exception as error:
                self.context.error_log.failed(what, error)
                pause_s = UNAVAILABLE_PAUSE_S if isinstance(error, Unavailable) else ERROR_PAUSE_S
                self._asked.add(background_job)
            await asyncio.sleep(pause_s)
        del self._running[background_job]

    def stop(self) -> None:
        self.stopped = True
        for _, timer in self._timers.values():
            timer.cancel()
        for task in self._running.values():
            task.cancel()

    async def wait_stopped(self) -> None:
        await asyncio.gather(*self._running.values(), return_exceptions=True)

    # --- writing ----------------------------------------------------------------------------------

    async def write(
        self,
        compares: Sequence[Command],
        writes: Sequence[Command],
        otherwise: Sequence[Command] = (),
        *,
        timeout_s: float | None = None,
    ) -> bool:
        """Run a transaction, and return whether its conditions held. The local copy then shows
        it.
        """
        size_bytes = sum(map(size_of, (*compares, *writes, *otherwise)))
        command = commands.txn(compares, writes, otherwise)
        index, _, answer = await self.group.propose(command, size_bytes, timeout_s)
        results.raise_for(answer, "topics")
        if self.group.machine.applied_index < index:  # the leader answered: disk full
            await self.group.read_point("linearizable", None)
        return bool(answer[1])

    async def write_all(self, writes: Sequence[Command], together: int = 1) -> None:
        """Write in as many transactions as needed. Each run of `together` writes stays in one."""
        for batch in batched(writes, TXN_OPS_MAX // together * together, strict=False):
            await self.write([], batch)

    async def advance(
        self, key: str, mark: Any, steps: Iterable[Step], compares: Sequence[Command] = ()
    ) -> bool:
        """Commit one round of the steps after `mark`, and return whether there were any.

        The row `key` holds the mark and records the progress. The steps are read before anything is
        awaited. `compares` are further conditions of every transaction.
        """
        batches: list[list[Command]] = []
        conditions: list[list[Command]] = []
        marks = [mark]
        batch_bytes = round_bytes = slot = 0
        for count, (after, writes) in enumerate(steps, 1):
            size_bytes = sum(map(size_of, writes))
            slots = sum(len(one.subjects) for one in writes if isinstance(one, rows.Stored))
            full = not batches or len(batches[-1]) + len(writes) + len(compares) >= TXN_OPS_MAX
            if full or slot + slots > rows.SLOTS or batch_bytes + size_bytes > COMMAND_BYTES:
                batches.append([])
                conditions.append([rows.still(key, marks[-1]), *compares])
                marks.append(after)
                batch_bytes = slot = 0
            batch = batches[-1]
            marks[-1] = after
            for one in writes:
                if isinstance(one, rows.Stored):
                    batch.append(rows.put_message(one._replace(slot=slot), self.unique()))
                    slot += len(one.subjects)
                elif isinstance(one, ConditionalWrite):
                    conditions[-1].append(one.condition)
                    batch.append(one.write)
                else:
                    batch.append(one)
            batch_bytes += size_bytes
            round_bytes += size_bytes
            if count >= ROUND_STEPS or round_bytes >= ROUND_BYTES:
                break
        if not batches:
            return False
        sent = [
            self.write(conditions[at], [*batch, rows.put(key, marks[at + 1])])
            for at, batch in enumerate(batches)
        ]
        for outcome in await asyncio.gather(*sent, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome
        return True
