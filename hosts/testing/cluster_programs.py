"""The user's program on each host of a test cluster: its agent classes, start hooks and tasks.

In production, a supervisor starts the whole program again after a crash. This module does the same
for the hosts of the `quorate_cluster` fixture.
"""

import asyncio
import inspect
import sys
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from contextvars import ContextVar, copy_context
from types import FrameType
from typing import TYPE_CHECKING, Any, cast
from weakref import WeakKeyDictionary

from quorate.core.errors import Stopped, Unavailable, UsageError

if TYPE_CHECKING:
    from quorate.hosts.node.host import Host

StartHook = Callable[["Host"], object]
_owner: ContextVar[Host | None] = ContextVar("quorate_test_host", default=None)
LOOP_MODULES = ("asyncio.", "quorate.chaos.virtual.loop")


class HostPrograms:
    """Starts the user's code with each host, and cancels it when the host ends."""

    def __init__(self) -> None:
        self._failure: BaseException | None = None
        self._on_failure: Callable[[], object] | None = None
        self._hooks: list[StartHook] = []
        self._latest: dict[str, Host] = {}
        self._tasks: dict[Host, dict[asyncio.Task[Any], None]] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._follows_children = False
        self._children: WeakKeyDictionary[asyncio.Task[Any], Host] = WeakKeyDictionary()
        self.deployed: list[Any] = []
        """The classes of the last deploy, which every host gets when it starts."""

    def is_used(self) -> bool:
        """Return whether a hook or a task has been started on a host."""
        return self._follows_children

    def add(self, hook: StartHook) -> None:
        """Run `hook` on the running hosts, and on every host that starts later."""
        if not callable(hook):
            raise UsageError(f"on_start takes a function of one host, not {hook!r:.60}")
        self._hooks.append(hook)
        for host in self._tasks:
            self.spawn(host, self._run_hook(hook, host))

    def replace_hooks(self, hooks: Sequence[StartHook]) -> None:
        """Run other hooks on every host that starts later."""
        self._hooks = list(hooks)

    def on_started(self, host: Host) -> None:
        """Give a host the agent classes of its predecessor, and start the hooks."""
        self._loop = asyncio.get_running_loop()
        previous, self._latest[host.id] = self._latest.get(host.id), host
        if previous is not None:
            host.runtime.agents.parts.classes.inherit(previous.runtime.agents.parts.classes)
        for cls in self.deployed:
            host.agents.register(cls)
        self._tasks[host] = {}
        for hook in self._hooks:
            self.spawn(host, self._run_hook(hook, host))

    def on_ended(self, host: Host) -> None:
        """Cancel the tasks of a host that was killed or has stopped."""
        for task in self._tasks.pop(host, {}):
            task.cancel()

    def close(self) -> None:
        """Cancel the tasks of all hosts, because the cluster stops."""
        for host in list(self._tasks):
            self.on_ended(host)

    def spawn[T](self, host: Host, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` in a task that ends with `host`, as do the tasks that it creates."""
        if self._loop is None or host not in self._tasks:
            work.close()
            raise UsageError(f"host {host.id!r} is not running")
        if not self._follows_children:
            self._follows_children = True
            self._follow_children(self._loop)
        task = self._create_task(self._loop, host, work)
        self._keep(host, task)
        return task

    def _create_task[T](
        self, loop: asyncio.AbstractEventLoop, host: Host, work: Coroutine[Any, Any, T]
    ) -> asyncio.Task[T]:
        context = copy_context()
        context.run(_owner.set, host)
        return loop.create_task(work, context=context)

    def _follow_children(self, loop: asyncio.AbstractEventLoop) -> None:
        before: Any = loop.get_task_factory()

        def create_task(loop: asyncio.AbstractEventLoop, work: Any, **options: Any) -> Any:
            if before is None:
                task = asyncio.Task[Any](work, loop=loop, **options)
            else:
                task = before(loop, work, **options)
            host = _owner.get()
            caller = sys._getframe(1)  # pyright: ignore[reportPrivateUsage]
            if host is not None and _is_called_by_user(caller):
                self._keep(host, task)
                self._children[task] = host
            return task

        loop.set_task_factory(create_task)

    def _keep(self, host: Host, task: asyncio.Task[Any]) -> None:
        tasks = self._tasks.get(host)
        if tasks is not None:
            tasks[task] = None
            task.add_done_callback(lambda done: tasks.pop(done, None))

    async def watch[T](self, scenario: Coroutine[Any, Any, T]) -> T:
        """Await `scenario`. If a start hook fails, cancel it and raise the hook's exception."""
        __tracebackhide__ = True
        task = asyncio.current_task()
        assert task is not None
        self._on_failure = task.cancel
        try:
            if self._failure is None:
                return await scenario
            scenario.close()
            raise self._failure
        finally:
            self._on_failure = None
            self.check()

    def check(self) -> None:
        """Raise the exception of a failed start hook, once."""
        failure, self._failure = self._failure, None
        if failure is not None:
            raise failure from failure.__cause__

    def check_tasks(self) -> None:
        """Raise the exception of a task on a running host, if nobody has awaited that task.

        asyncio reports one only when the task is collected, and programs keep their tasks.
        """
        for task in self._user_tasks():
            if cast("Any", task)._log_traceback and (error := task.exception()):
                error.add_note("raised by a task on a host, which nobody has awaited")
                raise error

    def _user_tasks(self) -> list[asyncio.Task[Any]]:
        return [task for task, host in self._children.items() if host in self._tasks]

    async def _run_hook(self, hook: StartHook, host: Host) -> None:
        try:
            await _until_ready(host)
            result = hook(host)
            if inspect.isawaitable(result):
                await result
        except asyncio.CancelledError, GeneratorExit, KeyboardInterrupt, SystemExit:
            raise
        except BaseException as error:  # `pytest.fail` does not raise an `Exception`
            if self._failure is None and host in self._tasks and not _is_ending(host, error):
                error.add_note(f"raised by the on_start hook of host {host.id!r}")
                self._failure = error
                if self._on_failure is not None:
                    self._on_failure()


def _is_ending(host: Host, error: BaseException) -> bool:
    """Return whether `error` only says that the host is stopping or has failed."""
    is_stopping = host.state == "running" and host.runtime.departure.is_stopping
    return host.state != "running" or (is_stopping and isinstance(error, Stopped))


async def _until_ready(host: Host) -> None:
    """Wait for as long as a partition lasts. `ready` raises another error if the host ends."""
    while True:
        with suppress(Unavailable):
            return await host.ready()
        host.check()


def is_library(module: str) -> bool:
    """Return whether a module is part of quorate, or of the standard library's async plumbing."""
    return module.partition(".")[0] in ("quorate", "asyncio", "contextlib")


def _is_called_by_user(frame: FrameType | None) -> bool:
    """Return whether the nearest caller outside asyncio is the user's code, and not a host's."""
    while frame is not None and frame.f_globals.get("__name__", "").startswith(LOOP_MODULES):
        frame = frame.f_back
    return frame is not None and not is_library(frame.f_globals.get("__name__", ""))
