"""Named, bounded thread pools for blocking methods.

Each pool limits its running calls, so slow work delays only its own pool (a
bulkhead). A thread cannot be interrupted. An agent that stays on this host waits for its thread to
finish, and an agent that has left does not.
"""

import asyncio
import math
import threading
from collections import OrderedDict
from collections.abc import Callable, Mapping
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial
from queue import SimpleQueue
from typing import Any, Final, Protocol

from quorate.core.calls.acting_instance import acting_instance
from quorate.core.calls.admission import Admission, LineStatistics, Ticket
from quorate.core.errors import Overloaded
from quorate.core.structures.dicts import totals
from quorate.hosts.agents.activation.mailbox import ticket_of
from quorate.hosts.agents.model.blocking import THREADS, PoolOptions
from quorate.hosts.agents.model.turn import RUNNING, current_turn
from quorate.hosts.user_code.failures import as_agent_error

CONCURRENCY: Final = 8
"""The default size of a pool."""


class PoolAgent(Protocol):
    """The agent whose method runs in the pool."""

    @property
    def alive(self) -> bool:
        """Whether the agent is still on this host, so that its object is in use."""
        ...


class _Job:
    __slots__ = ("began", "body", "done", "running", "ticket")

    def __init__(
        self, body: Callable[[], Any], done: asyncio.Future[tuple[bool, Any]], now: float
    ) -> None:
        self.body = body
        self.done = done
        """(whether it returned, what it returned or raised)."""
        self.running = False
        self.began = now
        turn = current_turn.get()
        is_awaited = turn is not None and turn.phase is RUNNING
        self.ticket = (
            ticket_of(turn.message) if turn and is_awaited else Ticket(None, now, math.inf)
        )


class Pool:
    """One named thread pool. Every method except `_work` must be called on the event loop."""

    def __init__(self, name: str, owner: Pools) -> None:
        self._owner = owner
        self._admission = Admission(f"the thread pool {name!r}", owner.lines)
        self.name = name
        self.concurrency = CONCURRENCY
        self._threads = 0
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        """The jobs that are ready for the threads."""
        self._waiting: OrderedDict[_Job, asyncio.TimerHandle | None] = OrderedDict()
        """The jobs that wait for a thread, each with the timer that refuses it."""
        self._running = 0
        self._freed_at = 0.0
        self._counts = {"runs": 0, "refused": 0}

    async def run(self, body: Callable[[], Any], user: PoolAgent) -> Any:
        """Run `body()` in a thread. Raises `Overloaded` if none is free in time."""
        context = copy_context()
        job = _Job(lambda: context.run(body), self._owner.loop.create_future(), self._owner.now())
        self._add(job)
        cancelled: asyncio.CancelledError | None = None
        while not job.done.done():
            try:
                await asyncio.wait((job.done,))
            except asyncio.CancelledError as error:
                if not job.running and not job.done.done():
                    self._remove(job)
                if not job.running or not user.alive:
                    raise
                cancelled = error
        if cancelled is not None:
            raise cancelled
        returned, value = job.done.result()
        if returned:
            return value
        raise value if isinstance(value, Exception) else as_agent_error(value)

    def _add(self, job: _Job) -> None:
        if not self._waiting and self._running < self.concurrency:
            self._start(job)
        elif self._waiting and (refusal := self._admission.on_arrival(job.ticket)):
            self._refuse(job, refusal)
        elif job.ticket.deadline == math.inf:
            self._waiting[job] = None
        else:  # its turn has begun, so at the deadline the caller would report an unknown outcome
            wait_s = job.ticket.notice_at - self._owner.now()
            self._waiting[job] = self._owner.loop.call_later(wait_s, self._expire, job)

    def _remove(self, job: _Job) -> None:
        if timer := self._waiting.pop(job):
            timer.cancel()
        if not self._waiting:
            self._admission.on_empty(self._owner.now())

    def _expire(self, job: _Job) -> None:
        if self._freed_at <= job.ticket.came_at:  # its threads hang, which is not overload
            return
        self._refuse(job, self._admission.on_expired(job.ticket, self._owner.now()))
        self._remove(job)

    def _refuse(self, job: _Job, error: Overloaded) -> None:
        self._counts["refused"] += 1
        job.done.set_result((False, error))

    def _start(self, job: _Job) -> None:
        job.running, job.began = True, self._owner.now()
        self._running += 1
        self._counts["runs"] += 1
        if not self._owner.has_threads:
            self._owner.loop.call_soon(lambda: self._end(job, *_outcome(job)))
            return
        if self._threads < self._running:
            self._threads += 1
            name = f"quorate pool {self.name} {self._threads}"
            # A daemon thread, so that a blocked method cannot keep the process from exiting.
            threading.Thread(target=self._work, name=name, daemon=True).start()
        self._jobs.put(job)

    def _end(self, ended: _Job, returned: bool, value: Any) -> None:
        self._running -= 1
        ended.done.set_result((returned, value))
        now = self._freed_at = self._owner.now()
        self._admission.on_finish(ended.ticket, ended.began, now)
        while self._waiting and self._running < self.concurrency:
            job = next(iter(self._waiting))
            if refusal := self._admission.on_start(job.ticket, now):
                self._refuse(job, refusal)
            else:
                self._start(job)
            self._remove(job)

    def _work(self) -> None:
        """Run jobs one at a time. This is the main function of each thread."""
        me = threading.get_ident()
        while (job := self._jobs.get()) is not None:
            THREADS.add(me)
            returned, value = _outcome(job)
            THREADS.discard(me)
            try:
                self._owner.loop.call_soon_threadsafe(self._end, job, returned, value)
            except RuntimeError:
                return  # the loop is closed

    def stop(self) -> None:
        """Make each thread exit after its current job."""
        for _ in range(self._threads):
            self._jobs.put(None)
        self._threads = 0

    def statistics(self) -> dict[str, int]:
        return {
            "running": self._running,
            "waiting": len(self._waiting),
            "concurrency": self.concurrency,
            **totals(self._counts),
        }


def _outcome(job: _Job) -> tuple[bool, Any]:
    try:
        return True, job.body()
    except BaseException as error:  # the caller receives any exception
        return False, error


def _run_in_executor(
    run: Callable[..., Any], executor: Executor | None, func: Callable[..., Any], *args: Any
) -> Any:
    """Give an agent's thread its context, as `asyncio.to_thread` does, so that it is fenced."""
    # Neither a process nor a subinterpreter can take a context.
    is_thread = executor is None or (
        isinstance(executor, ThreadPoolExecutor) and "Interpreter" not in type(executor).__name__
    )
    if is_thread and acting_instance.get() is not None:
        return run(executor, copy_context().run, func, *args)
    return run(executor, func, *args)


@dataclass(eq=False, repr=False)
class Pools:
    """The thread pools of one host.

    `wanted` has the pool sizes that classes declare. `has_threads` is False in the simulator, where
    blocking methods run on the event loop.
    """

    loop: asyncio.AbstractEventLoop
    now: Callable[[], float]
    _wanted: Mapping[str, int]
    has_threads: bool

    def __post_init__(self) -> None:
        self.lines = LineStatistics()
        self._pools: dict[str, Pool] = {}
        run = self.loop.run_in_executor
        if getattr(run, "func", None) is not _run_in_executor:  # hosts may share a loop
            with suppress(AttributeError):  # a loop without attributes
                self.loop.run_in_executor = partial(_run_in_executor, run)  # pyright: ignore[reportAttributeAccessIssue]

    async def run(self, options: PoolOptions, body: Callable[[], Any], user: PoolAgent) -> Any:
        """See `Pool.run`."""
        pool = self._pools.get(options.pool)
        if pool is None:
            pool = self._pools[options.pool] = Pool(options.pool, self)
        pool.concurrency = self._wanted.get(options.pool, CONCURRENCY)
        return await pool.run(body, user)

    def stop(self) -> None:
        for pool in self._pools.values():
            pool.stop()

    def statistics(self) -> dict[str, dict[str, int]]:
        return {name: pool.statistics() for name, pool in self._pools.items()}
