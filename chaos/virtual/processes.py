"""Separate processes on one event loop: which host each task and callback belongs to.

A task that a host's own code creates, such as an agent's turn or a job's handler, belongs to that
host. Any other task or callback belongs to the process that created it. The test is a process too.

After a kill, the host's own tasks still wind down, so that calls from the test end with an error.
A task that is inside user code is marked as cancelled instead, and its code is never resumed.
"""

import asyncio
import gc
import inspect
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import contextmanager
from contextvars import Context
from functools import partial
from types import AsyncGeneratorType, CoroutineType, FrameType, GeneratorType
from typing import Any
from weakref import WeakKeyDictionary

from quorate.chaos.patches import Change
from quorate.chaos.virtual.time import Act, EventQueue, Incarnation, MachineClock, SkippingProcess
from quorate.core.group.loop_guard import LoopGuard
from quorate.hosts.node.host import Host
from quorate.hosts.queues.queue import Queue
from quorate.hosts.runs.replay.scheduler import BodyScheduler
from quorate.hosts.runs.replay.tasks import StableHashTask
from quorate.hosts.testing.cluster_programs import is_library
from quorate.hosts.topics.topic import TopicWatch

Task = asyncio.Task[Any]
HOLD_S = 0.002
"""How long a killed host's tasks wait for their cancellation, so that they begin no new work."""
SEARCH_LEVELS_MAX = 4
"""How many attributes may lie between an object of a host and that host's `LoopGuard`."""
PRODUCT_MODULES = ("quorate.core.", "quorate.hosts.", "quorate.consistency.")
_mark_cancelled: Callable[[Task], bool] = vars(asyncio.Future)["cancel"]
"""Unlike `Task.cancel`, this does not resume the task."""
_WORKERS = tuple(vars(kind)["work"].__code__ for kind in (Queue, TopicWatch))


class HostProcess(SkippingProcess):
    """The process of one `Host` object, from its creation until it is killed."""

    def __init__(
        self,
        queue: EventQueue,
        shared: Incarnation,
        hardware: MachineClock,
        host: Host,
        processes: Processes,
    ) -> None:
        super().__init__(queue, hardware, clock_offset_s=0)
        self._processes = processes
        self._shared = shared
        self.host_id = host.id
        self.killed_at: float | None = None
        self.tasks: dict[Task, None] = {}
        """Its unfinished tasks, in the order of their creation."""
        self.held: set[Task] = set()
        """The tasks that it had when it was killed."""

    def run(self, act: Act) -> None:
        """Like `Process.run`, as the current process."""
        if self.over or self.paused:
            return super().run(act)
        processes = self._processes
        before, processes.current = processes.current, self
        try:
            self.around(act)
        finally:
            processes.current = before

    def wall(self) -> float:
        """Return the test's time, shifted by the clock faults of this machine."""
        return self._shared.wall() + self._hardware.skew_s


class Processes:
    """Tracks the owner of every task on a shared loop.

    Attributes:
        current: The process whose code is running, or None for the test.
    """

    def __init__(self, queue: EventQueue, shared: Incarnation) -> None:
        self.current: HostProcess | None = None
        self._queue, self._shared = queue, shared
        self._hosts: WeakKeyDictionary[Host, HostProcess] = WeakKeyDictionary()
        self._paths: dict[type, tuple[str, ...] | None] = {}
        """For each class of the product, the attributes that lead to its host's `LoopGuard`."""
        self._owners: dict[object, HostProcess] = {}
        self._visitors: dict[object, HostProcess] = {}
        self._spawned: WeakKeyDictionary[Any, None] = WeakKeyDictionary()
        """The tasks that the test has created, as opposed to the task of the test itself."""
        self._users: WeakKeyDictionary[Task, HostProcess] = WeakKeyDictionary()
        """The tasks that user code on a host has created."""
        self._buried: dict[Task, None] = {}
        """Kept until the end, because collecting a coroutine runs its `finally` blocks."""

    def add(self, host: Host, hardware: MachineClock, run: Callable[[Act], object]) -> HostProcess:
        """Create the process of a new host. `run` runs a callback in the event loop."""
        process = self._hosts[host] = HostProcess(self._queue, self._shared, hardware, host, self)
        process.around = run
        return process

    def of(self, host: Host) -> HostProcess:
        return self._hosts[host]

    # --- ownership --------------------------------------------------------------------------------

    def on_task(self, task: Task) -> None:
        """Assign a new task to its process."""
        process, is_worker, by_user = self._creator(inspect.currentframe())
        caller = asyncio.current_task(task.get_loop())
        if process and is_worker and caller in self._spawned and caller not in self._owners:
            self.give(caller, process)  # a task of the test that runs `work()` is a worker
        if process := process or self.current:
            self.give(task, process)
            if by_user:
                self._users[task] = process
        elif by_user and caller is not None:
            self._spawned[task] = None

    def adopt_worker(self, host: Host) -> None:
        """Give the current task to `host`, if the test created it and it is calling `work()`."""
        task = asyncio.current_task()
        if task is not None and task in self._spawned and task not in self._owners:
            self.give(task, self.of(host))
            self._users[task] = self.of(host)

    def user_tasks(self, hosts: Iterable[Host]) -> list[Task]:
        """Return the tasks that user code has created on these hosts, also those that are done."""
        processes = set(map(self.of, hosts))
        return [task for task, process in self._users.items() if process in processes]

    def give(self, task: Any, process: HostProcess) -> None:
        """Make `task` a task of `process`."""
        self._forget(task)
        self._owners[task], process.tasks[task] = process, None

    def _forget(self, task: Task) -> None:
        if process := self._owners.pop(task, None):
            del process.tasks[task]
            process.held.discard(task)

    def owner(self, callback: object) -> HostProcess | None:
        """Return the process in which a callback must run."""
        target: Task | None = getattr(callback, "__self__", None)
        if isinstance(target, asyncio.Task):
            return self._visitors.get(target) or self._owners.get(target)
        return self.current or self._home(target)

    @contextmanager
    def inside(self, process: HostProcess) -> Generator[None]:
        """Run the current task in `process` for a while. It does not die with that process."""
        task, before = asyncio.current_task(), self.current
        self._visitors[task] = self.current = process
        try:
            yield
        finally:
            del self._visitors[task]
            self.current = before

    def changes(self) -> Iterator[Change]:
        """Return patches that report the tasks of runs, which bypass `loop.create_task`."""
        for name in ("_spawn", "start_outside"):
            yield BodyScheduler, name, self._reporting(getattr(BodyScheduler, name))

    def _reporting(self, plain: Callable[..., Task]) -> Callable[..., Task]:
        def create(*args: Any) -> Task:
            task = plain(*args)
            if self.current is not None:
                self.give(task, self.current)
                task.add_done_callback(self._forget, context=Context())
            return task

        return create

    def _creator(self, frame: FrameType | None) -> tuple[HostProcess | None, bool, bool]:
        """Examine the frames of library code on top of the stack.

        Returns:
            The host that they belong to, whether one is a worker's, and whether the user called.
        """
        process, is_worker, by_user = None, False, True
        while frame is not None and is_library(module := frame.f_globals.get("__name__", "")):
            if module == "asyncio.events":
                return process, is_worker, False
            is_worker |= frame.f_code in _WORKERS
            if process is None and module.startswith(PRODUCT_MODULES):
                by_user = False
                process = self._home(frame.f_locals.get("self"))
            frame = frame.f_back
        return process, is_worker, by_user

    def _home(self, part: object) -> HostProcess | None:
        """Return the process of the host that `part` is a part of."""
        kind = type(part)
        if not kind.__module__.startswith(PRODUCT_MODULES):
            return None
        if isinstance(part, Host):
            return self._hosts.get(part)
        if kind not in self._paths:
            self._paths[kind] = _path_to_loop(part)
        path = self._paths[kind]
        if path is None:
            return None
        for name in path:
            part = getattr(part, name, None)
        for host, process in self._hosts.items():
            runtime = host._runtime  # pyright: ignore[reportPrivateUsage]
            if runtime is not None and runtime.own_loop is part:
                return process
        return None

    # --- running and killing ----------------------------------------------------------------------

    def run(self, handle: asyncio.Handle, callback: object) -> None:
        """Run a callback of the loop, unless it would resume user code of a killed process."""
        if handle.cancelled():
            return
        step: Task | None = getattr(callback, "__self__", None)
        if not isinstance(step, asyncio.Task):
            process = self.current
            if process is None or process.killed_at is None or not _is_users(callback):
                handle._run()
            return
        process = self._visitors.get(step) or self._owners.get(step)
        if process is None:
            if step not in self._buried:
                handle._run()
        elif process.paused or process is not self.current:  # it got its owner after the call
            process.run(partial(self.run, handle, callback))
        elif process.killed_at is None or not self._is_stopped(step, handle, callback):
            handle._run()
            if process.killed_at is not None or step.done():
                self._settle(step)

    def _is_stopped(self, task: Task, handle: asyncio.Handle, callback: object) -> bool:
        """Return whether a task of a killed process must not run, now or ever."""
        self._settle(task)
        if task in self._buried:
            return True
        process = self._owners.get(task)
        if process is None or process.killed_at is None or task not in process.held:
            return False
        if self._queue.now >= process.killed_at + HOLD_S or task.cancelling():
            return False
        process.call_later(HOLD_S / 20, partial(self.run, handle, callback))
        return True

    def _settle(self, task: Task) -> None:
        """Forget a finished task, and bury one that is inside user code of a killed process."""
        process = self._owners.get(task)
        if process is None:
            return
        is_doomed = process.killed_at is not None and not task.done()
        if is_doomed and (task in self._users or _in_user_code(task)):
            self._buried[task] = None
            _mark_cancelled(task)
        if task.done():
            self._forget(task)

    def kill(self, process: HostProcess) -> None:
        """End the user code of `process` at once."""
        if process.killed_at is not None:
            return
        process.killed_at = self._queue.now
        process.held = set(process.tasks)
        process.resume()
        for task in list(process.tasks):
            if task is not asyncio.current_task(task.get_loop()):  # it ends at its next `await`
                self._settle(task)

    def cancel_user_tasks(self, process: HostProcess) -> None:
        """Cancel what a stopped host's program has left running, as `asyncio.run` does."""
        for task in list(process.tasks):
            is_running = task is asyncio.current_task(task.get_loop())
            if not is_running and not task.cancelling() and task in self._users:
                task.cancel()

    def cancel_test_tasks(self) -> None:
        """Cancel what the test has left running, as `asyncio.run` does."""
        for task in list(self._spawned):
            task.cancel()

    def take_buried(self) -> list[Any]:
        """Return the coroutines of the buried tasks, at the end of the simulation."""
        buried, self._buried = self._buried, {}
        return [task.get_coro() for task in buried]


def _is_users(callback: object) -> bool:
    """Return whether a callback of the loop is a function of the user."""
    module = getattr(getattr(callback, "func", callback), "__globals__", {}).get("__name__")
    return module is not None and not is_library(module)


def _path_to_loop(part: object) -> tuple[str, ...] | None:
    level: list[tuple[tuple[str, ...], object]] = [((), part)]
    seen = {id(part)}
    for _ in range(SEARCH_LEVELS_MAX + 1):
        below: list[tuple[tuple[str, ...], object]] = []
        for path, one in level:
            if isinstance(one, LoopGuard):
                return path
            slots = (name for kind in type(one).__mro__ for name in getattr(kind, "__slots__", ()))
            for name in (*getattr(one, "__dict__", ()), *slots):
                value = getattr(one, name, None)
                if type(value).__module__.startswith(PRODUCT_MODULES) and id(value) not in seen:
                    seen.add(id(value))
                    below.append(((*path, name), value))
        level = below
    return None


def _in_user_code(task: Task) -> bool:
    """Return whether the task is suspended inside a function of the user, at any depth."""
    if isinstance(task, StableHashTask):
        return True
    work: Any = task.get_coro()
    while work is not None and not asyncio.isfuture(work):
        for kind, prefix, awaited in _SUSPENDED:
            if isinstance(work, kind):
                frame = getattr(work, f"{prefix}_frame")
                if frame is not None and not is_library(frame.f_globals.get("__name__", "")):
                    return True
                work = getattr(work, awaited)
                break
        else:  # a wrapper, such as the result of `anext()` or `__await__()`
            kinds = tuple(kind for kind, _, _ in _SUSPENDED)
            work = next((one for one in gc.get_referents(work) if isinstance(one, kinds)), None)
    return False


_SUSPENDED: tuple[tuple[type, str, str], ...] = (
    (CoroutineType, "cr", "cr_await"),
    (GeneratorType, "gi", "gi_yieldfrom"),
    (AsyncGeneratorType, "ag", "ag_await"),
)
