"""What the replay assumes about the implementation of asyncio, and a check that it holds.

The scheduler shadows methods of the event loop, and learns what a call means from the frames of
its callers. No Python release promises to keep the names that it finds there.
"""

import asyncio
import sys
from asyncio import tasks, timeouts
from collections.abc import Callable
from contextlib import closing
from functools import cache, partial
from inspect import iscoroutine, unwrap
from typing import Any, Final

from quorate.core.errors import UsageError

TASKS: Final = "asyncio.tasks"
TIMEOUTS: Final = "asyncio.timeouts"
"""It passes a timeout to `call_at`, or to `call_soon` if it has already expired."""
TASK_GROUPS: Final = "asyncio.taskgroups"
SHARED_WAITS: Final = (TASKS, "asyncio.locks", "asyncio.queues", "anyio.")
"""The modules whose futures another task resolves, which may belong to another run."""
SLEEP: Final = "sleep"
WAIT: Final = "_wait"
"""The function that creates the future of `asyncio.wait`."""
AS_COMPLETED: Final = "as_completed"
WAIT_FOR: Final = "wait_for"
FUTURES: Final = "fs"
"""The variable in which `WAIT` and `AS_COMPLETED` hold their argument."""
GATHERED: Final = "_children"
"""The attribute in which the future of `gather` holds its arguments."""
UNRETRIEVED: Final = "_log_traceback"
"""The attribute of a future that is true while it has an exception that nobody has retrieved."""
ERROR: Final = "_exception"
"""The attribute of a future that holds its exception. Reading it does not retrieve that."""
OUTER: Final = "outer"
"""The variable in which `gather` and `shield` share their own future with their callbacks."""
COLLECTS: Final = "return_exceptions"
"""The variable that tells the callback of `gather` to collect errors as results."""
EXPIRED_WAIT: Final = "_cancel_and_wait"
"""The function in which a `wait_for` without time waits for the task that it has cancelled."""
WRAPPERS: Final = {WAIT_FOR: "fut", EXPIRED_WAIT: "fut", "shield": "inner"}
"""The functions that wait for one other future, and the variable that holds it."""


def _trace(call: Callable[[Any], Any]) -> set[tuple[str, ...]]:
    """Run `call(future)` until it blocks, without scheduling anything on the loop.

    Returns:
        For each call of the loop, (method, module) and (method, function) of its direct caller,
        and (method, function, variable) for each local variable of all its callers.
    """
    loop = asyncio.get_running_loop()
    seen: set[tuple[str, ...]] = set()

    def record(
        method: str, plain: Callable[..., object], *args: object, **options: object
    ) -> object:
        frame: Any = sys._getframe(1)  # pyright: ignore[reportPrivateUsage]
        if (module := frame.f_globals.get("__name__")) not in (TASKS, TIMEOUTS):
            return plain(*args, **options)  # for example from a finalizer, which must not be lost
        seen.update([(method, module), (method, frame.f_code.co_name)])
        while frame.f_code is not _trace.__code__:
            seen.update((method, frame.f_code.co_name, name) for name in frame.f_locals)
            frame = frame.f_back
        return asyncio.Future[None](loop=loop)  # it also stands in for a handle and a task

    methods = ("call_soon", "call_later", "call_at", "create_future", "create_task")
    attributes = vars(loop)
    shadowed = {name: attributes[name] for name in methods if name in attributes}
    attributes.update({name: partial(record, name, getattr(loop, name)) for name in methods})
    try:
        if iscoroutine(coroutine := call(asyncio.Future(loop=loop))):
            coroutine.send(None)
            coroutine.close()
    finally:
        for name in methods:
            del attributes[name]
        attributes.update(shadowed)
    return seen


async def _wait_within(seconds: float, future: asyncio.Future[None]) -> None:
    async with timeouts.timeout(seconds):
        await future


def _start_as_completed(_future: object) -> Any:
    with closing(tasks.sleep(0)) as coroutine:
        return next(tasks.as_completed([coroutine]))


@cache
def check_asyncio() -> None:
    """Raise `UsageError` unless the assumptions hold. Call it in a task."""
    create = "create_future"
    timer = ("call_at", TIMEOUTS)
    sleep = _trace(lambda _: tasks.sleep(1))
    wait_for = _trace(partial(tasks.wait_for, timeout=1))
    wait = _trace(lambda f: tasks.wait([f]))
    expired = _trace(partial(tasks.wait_for, timeout=0))
    holds = {
        "sleep": {(create, SLEEP), ("call_later", SLEEP), ("call_later", TASKS)} <= sleep,
        "wait": {(create, WAIT), (create, WAIT, FUTURES)} <= wait,
        "wait_for": timer in wait_for,
        "wait_for(timeout=0)": (create, EXPIRED_WAIT, WRAPPERS[EXPIRED_WAIT]) in expired,
        "shield": (create, "shield", WRAPPERS["shield"]) in _trace(tasks.shield),
        "timeout": timer in _trace(partial(_wait_within, 60)),
        "timeout(0)": ("call_soon", TIMEOUTS) in _trace(partial(_wait_within, 0)),
        "as_completed": ("create_task", AS_COMPLETED, FUTURES) in _trace(_start_as_completed),
        "gather": hasattr(tasks.gather(asyncio.Future[None]()), GATHERED),
        "gather's callback": {OUTER, COLLECTS} <= set(unwrap(tasks.gather).__code__.co_cellvars),
        "shield's callback": OUTER in unwrap(tasks.shield).__code__.co_cellvars,
        "Future": hasattr(asyncio.Future, UNRETRIEVED) and hasattr(asyncio.Future, ERROR),
    }
    if changed := [f"asyncio.{name}" for name, is_true in holds.items() if not is_true]:
        raise UsageError(
            f"runs cannot be replayed on Python {sys.version.split()[0]}, because quorate does not "
            f"know its implementation of {', '.join(changed)}: upgrade quorate, or use an earlier "
            "Python"
        )
