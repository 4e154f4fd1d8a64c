"""Runs the callbacks of one run's body from a private queue, on the application's event loop.

The body has settled when that queue is empty; only then does it get its next result. A task that
real I/O wakes is held until `release_io`. To fill the queue, four methods of the loop are shadowed
and its task factory is chained, but only while callbacks of this body execute.
"""

import asyncio
import sys
from collections.abc import Callable, Coroutine
from contextvars import Context, ContextVar, copy_context
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice
from types import FrameType
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from quorate.core.system.tasks import resolve
from quorate.hosts.runs.replay import asyncio_internals as internals
from quorate.hosts.runs.replay.loop_patch import Callback, LoopPatch, ReadyCallback
from quorate.hosts.runs.replay.requests import Request
from quorate.hosts.runs.replay.stack_inspection import (
    has_own_events,
    inspect_caller,
    module_of,
    waiting_lines,
)
from quorate.hosts.runs.replay.tasks import (
    BlockedOn,
    BodyTask,
    StableHashTask,
    digest,
    start_in_given_order,
)
from quorate.hosts.runs.steps import last_step

ROUNDS_AT_ONCE: Final = 50
"""The rounds of callbacks that run before the scheduler yields to the event loop."""
ROUNDS_TO_SETTLE: Final = 1000
"""The rounds after which a busy body is assumed to spin, and counts as settled."""

_owner: ContextVar[BodyScheduler | None] = ContextVar("quorate_body", default=None)
_frame: Final = sys._getframe  # pyright: ignore[reportPrivateUsage]
WAITING_LINES_MAX: Final = 10


class _Gate(asyncio.Future[None]):
    """Holds a task. A cancellation waits for it too: AnyIO would repeat one in every turn."""

    def cancel(self, msg: Any | None = None) -> bool:
        return False


class _ExpiredWait(asyncio.Future[None]):
    """Holds a `wait_for` without time until its task has ended and its timeout is recorded."""

    _is_half_done = False

    def set_result(self, result: None, /) -> None:
        if self._is_half_done and not self.done():
            super().set_result(result)
        self._is_half_done = True


def outside_context() -> Context:
    """Return a copy of the current context whose callbacks belong to no body."""
    context = copy_context()
    context.run(_owner.set, None)
    return context


@dataclass(eq=False, repr=False)
class BodyScheduler:
    """The tasks and callbacks of one execution of a body.

    Args:
        loop: The application's loop.
        now: The monotonic clock.
        on_io: Called when a task is held.
        on_timer: Takes over a timer of `asyncio.sleep`, `timeout`, `wait` or `wait_for`. It gets
            the seconds, whether it is a sleep, and the callback, and returns the handle.
    """

    _loop: asyncio.AbstractEventLoop
    now: Callable[[], float]
    _on_io: Callable[[], None]
    _on_timer: Callable[[float, bool, Callable[[], object]], Request]

    def __post_init__(self) -> None:
        self.inside = self.closed = False
        self.current: BodyTask | None = None
        self.starting: BodyTask | None = None
        self.io_count = self.io_order = 0
        self.rounds_at_once = ROUNDS_AT_ONCE
        """A body can observe when the loop runs, so this must never depend on a clock."""
        self.io_s = 0.0
        """How long tasks have waited for real I/O. The body resets it."""
        self.on_task_error: Callable[[BodyTask, BaseException], None] = lambda strand, error: None
        self.on_handling: Callable[[BaseException], None] = lambda error: None
        """Gets each exception during whose handling the body asks for work or starts a task."""
        self._ready: list[ReadyCallback] = []
        self._rounds = self._created = 0
        self._held: list[asyncio.Future[None]] = []
        self._strands: dict[int, BodyTask] = {}
        """The unfinished tasks, by ID."""
        self._by_task: WeakKeyDictionary[Any, BodyTask] = WeakKeyDictionary()
        self._wrappers: WeakSet[Any] = WeakSet()
        """The futures of `asyncio_internals.WRAPPERS` that wait for the body's own work."""
        self._unordered: dict[FrameType, list[BodyTask]] = {}
        self._plain_timers: list[tuple[asyncio.TimerHandle, float]] = []
        self._started: list[ReadyCallback] = []
        self._takes_all = False
        methods = {
            "call_soon": self._call_soon,
            "call_later": self._call_later,
            "call_at": self._call_at,
            "create_future": self._create_future,
        }
        self._hooks = LoopPatch(self._loop, methods, self._create_task)

    # --- running ----------------------------------------------------------------------------------

    def start(self, id_: str, main: Coroutine[Any, Any, None]) -> BodyTask:
        """Queue the creation of the body's main task, and return its strand."""
        context = copy_context()
        context.run(_owner.set, self)
        strand = BodyTask(self, main, None, digest(id_))

        def spawn() -> None:
            if self.closed:
                main.close()
            else:
                self._spawn(strand, {"context": context}).set_name(f"body of run {id_}")

        self.push(spawn)
        return strand

    def push(self, callback: Callback, *args: Any, first: bool = False) -> None:
        """Add a callback to the body's queue."""
        self._rounds = 0
        self._ready.insert(0 if first else len(self._ready), ReadyCallback(callback, args, None))

    def settle(self) -> bool:
        """Run queued callbacks. Returns False if they must go on after a turn of the loop.

        The hooks stay on the loop until `run_started`, which must follow in the same callback.
        """
        if not self._ready:
            return True
        if not self._hooks.installed:
            self._hooks.install()
        self.inside = True
        rounds = 0
        try:
            while rounds < self.rounds_at_once:
                self._run_round()
                rounds += 1
                if not self._ready:
                    return True
        finally:
            self.inside = False
        self._rounds += rounds
        self.io_count += self._rounds >= ROUNDS_TO_SETTLE
        return self._rounds >= ROUNDS_TO_SETTLE

    def start_outside(self, work: Coroutine[Any, Any, None], context: Context | None) -> Any:
        """Create a task outside the body. It takes its first step in `run_started`."""
        if not self._hooks.installed or self._hooks.factory is not None:
            self._hooks.remove()
            return self._loop.create_task(work, context=context)
        self._takes_all = True
        try:
            return asyncio.Task(work, loop=self._loop, context=context)
        finally:
            self._takes_all = False

    def run_started(self) -> None:
        """Restore the loop and start those tasks, which saves each step a turn of the loop."""
        self._hooks.remove()
        started = self._started
        self._started = []
        for ready in started:
            ready.run()

    @property
    def spins(self) -> bool:
        """Whether callbacks are left although the body counts as settled."""
        return bool(self._ready)

    def _run_round(self) -> None:
        batch = self._ready
        self._ready = []
        for ready in batch:
            first = len(self._ready)
            ready.run()
            if len(self._ready) > first + 1:
                self._sort_cancellations(first)
            while self._unordered:
                frame, strands = self._unordered.popitem()
                start_in_given_order(strands, frame.f_locals.get(internals.FUTURES))

    def _sort_cancellations(self, first: int) -> None:
        """Task groups cancel their tasks in the order of a set."""
        found: dict[int, tuple[int, ReadyCallback]] = {}
        for at, ready in enumerate(self._ready[first:], first):
            cause: Any = ready.args[0] if ready.args else None
            if asyncio.isfuture(cause) and cause.cancelled():
                strand = self.strand_of(getattr(ready.callback, "__self__", None))
                if strand is not None:
                    found[at] = strand.number, ready
        for at, (_, ready) in zip(found, sorted(found.values(), key=lambda x: x[0]), strict=True):
            self._ready[at] = ready

    def close(self) -> None:
        """Hand what is left to the loop. Tasks that outlive the body are ordinary ones."""
        self.closed = True
        ready = self._ready
        self._ready = []
        for one in ready:
            self._loop.call_soon(one.run, context=Context())
        self._open_gates()

    # --- real I/O ---------------------------------------------------------------------------------

    def defer(self, strand: BodyTask) -> asyncio.Future[None]:
        """Return the future on which a task that real I/O woke waits for `release_io`."""
        self.io_s += self.now() - strand.waits_since if strand.waits_since else 0.0
        if not strand.did_io:
            strand.did_io, self.io_order = True, digest(f"{self.io_order} {strand.id}")
        self._held.append(_Gate(loop=self._loop))
        self._on_io()
        return self._held[-1]

    def release_io(self) -> bool:
        """Let the held tasks go on. Returns whether there were any."""
        if not self._held:
            return False
        self.io_count += 1
        self.push(self._open_gates)
        return True

    def _open_gates(self) -> None:
        held = self._held
        self._held = []
        for gate in held:
            resolve(gate)

    def blocked(self) -> BlockedOn:
        """Return the most that can wake any task of the settled body."""
        if self._ready or self._held:
            return BlockedOn.OUTSIDE
        least = BlockedOn.UNKNOWN if self.has_plain_timers() else BlockedOn.INSIDE
        return max([least, *(self._blocked(strand) for strand in self._strands.values())])

    def _blocked(self, strand: BodyTask) -> BlockedOn:
        if strand.task is None or strand.task.done():
            return BlockedOn.INSIDE
        waits_on: Any = strand.waits_on
        if waits_on is not None and waits_on.done():  # its wake-up is in the loop's own queue
            return BlockedOn.OUTSIDE
        if waits_on is strand.made[0] and all(map(self._is_inside, strand.racers)):
            return strand.made[1]
        return BlockedOn.INSIDE if self._is_inside(waits_on) else BlockedOn.OUTSIDE

    def _is_inside(self, future: Any) -> bool:
        """Any other future does not count even if it is done: its callbacks may be yet to run."""
        if isinstance(future, Request) or self.strand_of(future) is not None:
            return True
        if future in self._wrappers:
            return True
        children = getattr(future, internals.GATHERED, None)
        return children is not None and all(map(self._is_inside, children))

    def has_plain_timers(self) -> bool:
        """Whether a timer is pending that the body or a library set directly on the loop."""
        now = self._loop.time()
        self._plain_timers = [
            (handle, at) for handle, at in self._plain_timers if at > now and not handle.cancelled()
        ]
        return bool(self._plain_timers)

    # --- tasks ------------------------------------------------------------------------------------

    @property
    def task_count(self) -> int:
        return len(self._strands)

    def waits_at(self) -> list[str]:
        """Return the first lines at which the body's tasks wait."""
        lines = chain.from_iterable(map(waiting_lines, self._strands.values()))
        return list(dict.fromkeys(islice(lines, WAITING_LINES_MAX)))

    def is_other_task(self, task_id: int) -> bool:
        """Return whether an unfinished task has this ID, and it is not the current one."""
        strand = self._strands.get(task_id)
        return strand is not None and strand.lineage is not (self.current or strand).lineage

    def strand_of(self, task: object) -> BodyTask | None:
        if type(task) is StableHashTask:
            return task.strand if task.strand.belongs_to(self) else None
        return self._by_task.get(task) if isinstance(task, asyncio.Task) else None

    def is_handling(self) -> bool:
        """Return whether the running code handles an exception, and report that exception."""
        if (error := sys.exception()) is not None:
            self.on_handling(error)
        return error is not None

    def forget(self, strand: BodyTask, error: BaseException | None) -> None:
        """The task has ended."""
        if error is not None and not isinstance(error, StopIteration):
            self.on_task_error(strand, error)
        self._strands.pop(strand.id, None)
        strand.task = strand.waits_on = None
        if strand.did_io:
            self.io_order = digest(f"{self.io_order} {strand.id}")

    def _create_task(self, loop: Any, coroutine: Any, **options: Any) -> Any:
        parent = self.current
        caller = _frame(1)
        context = options.get("context")
        mine = _owner.get() if context is None else context.get(_owner)
        if parent is None or mine is not self or self.closed or not asyncio.iscoroutine(coroutine):
            return self._plain_task(coroutine, options)
        is_internal, helper = inspect_caller(caller)
        if is_internal:
            return self._plain_task(coroutine, {**options, "context": context or outside_context()})
        is_wait_for = helper is not None and helper.f_code.co_name == internals.WAIT_FOR
        unordered = None if is_wait_for else helper
        name = "" if unordered else getattr(coroutine, "__qualname__", "")
        id_ = parent.place(f"task {name} {last_step.get()}")
        strand = BodyTask(self, coroutine, parent, id_, parent.lineage if is_wait_for else None)
        strand.cleans_up |= self.is_handling()
        strand.waits_for_own_event = name == "Event.wait" and has_own_events(caller)
        if unordered is not None:
            self._unordered.setdefault(unordered, []).append(strand)
        return self._spawn(strand, options)

    def _spawn(self, strand: BodyTask, options: dict[str, Any]) -> asyncio.Task[Any]:
        self._created = strand.number = self._created + 1
        self.starting = strand
        try:
            if self._hooks.factory in (None, asyncio.eager_task_factory):
                options.pop("eager_start", None)
                task: asyncio.Task[Any] = StableHashTask(strand, loop=self._loop, **options)
            else:
                task = self._hooks.factory(self._loop, strand, **options)
                self._by_task[task] = strand
        finally:
            self.starting = None
        strand.task = task
        self._strands[strand.id] = strand
        return task

    def _plain_task(self, coroutine: Any, options: dict[str, Any]) -> Any:
        outer, self.current = self.current, None  # it may start eagerly
        try:
            if self._hooks.factory is None:
                return asyncio.Task(coroutine, loop=self._loop, **options)
            return self._hooks.factory(self._loop, coroutine, **options)
        finally:
            self.current = outer

    # --- the shadowed methods of the loop ---------------------------------------------------------

    def _call_soon(self, callback: Callback, *args: Any, context: Context | None = None) -> Any:
        if self._takes_all:
            self._started.append(ReadyCallback(callback, args, context))
            return self._started[-1]
        if context is None:
            mine = self.current is not None and module_of(_frame(1)) == internals.TIMEOUTS
            if mine and not self.closed and not inspect_caller(_frame(1))[0]:  # it has expired
                return self._on_timer(0.0, False, ReadyCallback(callback, args, copy_context()).run)
        else:
            mine = context.get(_owner) is self
        if not mine or not self.inside or self.closed:
            return self._hooks.plain("call_soon")(callback, *args, context=context)
        ready = ReadyCallback(callback, args, context)
        self._ready.append(ready)
        return ready

    def _call_later(
        self, delay: float, callback: Callback, *args: Any, context: Context | None = None
    ) -> Any:
        return self._timer(_frame(1), "call_later", delay, callback, args, context)

    def _call_at(
        self, when: float, callback: Callback, *args: Any, context: Context | None = None
    ) -> Any:
        return self._timer(_frame(1), "call_at", when, callback, args, context)

    def _timer(
        self,
        caller: FrameType,
        how: str,
        time: float,
        callback: Callback,
        args: tuple[Any, ...],
        context: Context | None,
    ) -> Any:
        if self.current is None or self.closed or inspect_caller(caller)[0]:
            return self._hooks.plain(how)(time, callback, *args, context=context)
        now = self._loop.time()
        seconds = round(time - now, 3) if how == "call_at" else time
        if module_of(caller) in (internals.TASKS, internals.TIMEOUTS):
            fire = ReadyCallback(callback, args, context).run
            return self._on_timer(seconds, caller.f_code.co_name == internals.SLEEP, fire)
        timer = self._hooks.plain(how)(time, callback, *args, context=context)
        if len(self._plain_timers) % 256 == 255:
            self.has_plain_timers()  # drops those that are over
        self._plain_timers.append((timer, now + seconds))
        return timer

    def _create_future(self) -> asyncio.Future[Any]:
        future = self._hooks.plain("create_future")()
        strand = self.current
        caller = _frame(1)
        module = module_of(caller)
        name = caller.f_code.co_name
        if (
            strand is None
            or not module.startswith(("asyncio.", "anyio."))
            or inspect_caller(caller)[0]
        ):
            return future
        if name == internals.EXPIRED_WAIT and _frame(2).f_locals.get("timeout", 1) <= 0:
            future = _ExpiredWait(loop=self._loop)
            timer = self._on_timer(0.0, False, partial(future.set_result, None))
            future.add_done_callback(lambda _: timer.cancel())
        if name in internals.WRAPPERS and module == internals.TASKS:
            inner = caller.f_locals[internals.WRAPPERS[name]]
            if asyncio.iscoroutine(inner) or self._is_inside(inner):
                self._wrappers.add(future)
        elif name in (internals.SLEEP, internals.WAIT) or module == internals.TASK_GROUPS:
            strand.made = future, BlockedOn.INSIDE
        elif module.startswith(internals.SHARED_WAITS):
            is_own = strand.waits_for_own_event or has_own_events(caller)
            strand.made = future, BlockedOn.INSIDE if is_own else BlockedOn.UNKNOWN
        if name == internals.WAIT:
            strand.racers = tuple(caller.f_locals.get(internals.FUTURES, ()))
        return future
