"""Decides whether a program's function must run on the event loop instead of in a thread.

A function such as `lambda: asyncio.gather(a(), b())` or `event.set` fails, or races with the loop,
in a thread. Running it again on the loop after a failure would repeat its side effects, so the
decision is made before the call, from the names in its code and the objects that they refer to.
No code of the program runs for this.
"""

import asyncio
import dis
import inspect
import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache, partial
from itertools import islice, pairwise
from threading import Thread
from types import (
    BuiltinMethodType,
    CodeType,
    FunctionType,
    MemberDescriptorType,
    MethodType,
    ModuleType,
)
from typing import Any, Final, cast

from quorate.core.system.lazy_imports import loaded_value
from quorate.core.values.typed.type_hints import closure_of

log = logging.getLogger("quorate")

DEPTH_MAX: Final = 4
"""How many attributes, container items and helper functions are followed in a row."""
OBJECTS_MAX: Final = 256
"""How many objects are examined for one call."""
SAMPLE_ITEMS: Final = 3
"""How many items of a list, tuple or dict are examined."""

_STARTERS: Final = (
    *(asyncio.create_task, asyncio.ensure_future, asyncio.gather, asyncio.shield),
    *(asyncio.wrap_future, asyncio.as_completed, asyncio.current_task, asyncio.Future),
)
_LOOP_GETTERS: Final = (asyncio.get_running_loop, asyncio.get_event_loop)
_LOOP_METHODS: Final = frozenset(
    {"create_task", "create_future", "call_soon", "call_later", "call_at", "run_in_executor"}
)
_UNSAFE_METHODS: Final[dict[type, frozenset[str]]] = {
    asyncio.AbstractEventLoop: _LOOP_METHODS,
    asyncio.Queue: frozenset({"put_nowait", "get_nowait", "task_done", "shutdown"}),
    asyncio.Event: frozenset({"set"}),
    asyncio.Future: frozenset({"set_result", "set_exception", "cancel", "add_done_callback"}),
    asyncio.Lock: frozenset({"release"}),
    asyncio.Semaphore: frozenset({"release"}),
    asyncio.Condition: frozenset({"notify", "notify_all", "release"}),
    asyncio.TaskGroup: frozenset({"create_task"}),
    asyncio.Handle: frozenset({"cancel"}),
    asyncio.StreamWriter: frozenset({"write", "writelines", "close"}),
    asyncio.BaseTransport: frozenset({"write", "writelines", "sendto", "close"}),
}
"""The methods of each class that are not thread-safe."""
_OWN_METHODS: Final = frozenset({"ask", "timer"})
"""The plain calls of quorate that need the loop: `proxy.ask.method()` and `agent.timer()`."""
_PROXY_SOURCES: Final = frozenset({"agents", "me"})
"""Attributes of a host or an agent that lead to a proxy."""
_SQLITE_METHODS: Final = frozenset({"execute", "executemany", "executescript", "cursor", "commit"})
"""By default a `sqlite3` connection refuses every thread but the one that opened it."""
_THREAD_AWARE: Final = frozenset({"call_soon_threadsafe", "run_coroutine_threadsafe"})
"""A function that uses one of these was written for a thread."""
_CONTAINERS: Final[dict[type, Callable[[Any], Iterable[object]]]] = {
    dict: dict[Any, Any].values,
    list: vars(list)["__iter__"],
    tuple: vars(tuple)["__iter__"],
}
_GLOBAL_READS: Final = ("LOAD_GLOBAL", "LOAD_NAME", "IMPORT_NAME")
_ATTRIBUTE_READS: Final = ("LOAD_ATTR", "LOAD_METHOD", "LOAD_SUPER_ATTR", "IMPORT_FROM")
_OWN_PACKAGES: Final = ("quorate.core.", "quorate.consistency.", "quorate.hosts.")


def needs_loop(fn: Callable[..., Any], args: tuple[Any, ...] = ()) -> bool:
    """Return whether `fn(*args)` is async or visibly uses an object that belongs to the loop.

    The second case is logged once for each function.
    """
    if type(fn) is FunctionType and fn.__code__.co_flags & inspect.CO_COROUTINE:
        return True
    while isinstance(fn, partial):
        fn, args = fn.func, (*fn.args, *args, *fn.keywords.values())
    if not inspect.isroutine(fn) and not isinstance(fn, type):
        fn = fn.__call__
    if inspect.iscoroutinefunction(fn) or _is_own(getattr(fn, "__module__", None)):
        return True
    if not _Search(fn).finds([fn], frozenset(), 0, args):
        return False
    code, name = getattr(fn, "__code__", None), getattr(fn, "__qualname__", type(fn).__name__)
    warn_once(f"{name} ({code.co_filename}:{code.co_firstlineno})" if code else name)
    return True


@lru_cache(maxsize=1024)
def warn_once(function: str) -> None:
    """Log that the plain function with this description stays on the loop."""
    log.warning(
        "The plain function %s uses the event loop, so it runs on the loop instead of in a thread. "
        "It must not block, and no timeout can interrupt it. Declare it with `async def`.",
        function,
    )


class _Search:
    """Examines what one function refers to, including helper functions of its own module."""

    def __init__(self, fn: object) -> None:
        self._module = getattr(fn, "__module__", None)
        self._seen: dict[tuple[int, frozenset[str]], object] = {}

    def finds(
        self, values: Iterable[Any], names: frozenset[str], depth: int, args: tuple[Any, ...] = ()
    ) -> bool:
        """Return whether code that mentions `names` needs the loop for one of `values`."""
        for value in values:
            if type(value) in (str, bytes, int, float, bool, type(None)):
                continue
            if (id(value), names) in self._seen or len(self._seen) >= OBJECTS_MAX:
                continue
            self._seen[id(value), names] = value
            if _is_loop_bound(value, names):
                return True
            if depth < DEPTH_MAX and self._finds_inside(value, names, depth + 1, args):
                return True
        return False

    def _finds_inside(
        self, value: Any, names: frozenset[str], depth: int, args: tuple[Any, ...]
    ) -> bool:
        kind = type(cast(object, value))  # `isinstance` would evaluate lazy proxies
        if kind is partial:
            given = (*value.args, *value.keywords.values())
            return self.finds([value.func], names, depth, given)
        if kind is MethodType:
            return self.finds([value.__func__], names, depth - 1, (value.__self__, *args))
        if kind is not FunctionType:
            return self.finds(_parts(value, names), names, depth)
        if value.__module__ != self._module or inspect.iscoroutinefunction(value):
            return False
        global_names = _names(value.__code__, _GLOBAL_READS)
        names = _names(value.__code__, _ATTRIBUTE_READS)  # the built-in `set` is not `Event.set`
        if not _THREAD_AWARE.isdisjoint(names | global_names):
            return False
        names |= _uses(value.__code__) | global_names & {"RuntimeError"}  # for `_is_loop_bound`
        return self.finds([*_referents(value, global_names, names), *args], names, depth)


def _is_loop_bound(value: Any, names: frozenset[str]) -> bool:
    if any(value is one for one in _STARTERS):
        return True
    if any(value is one for one in _LOOP_GETTERS):  # alone, it may only test for a loop
        return not names.isdisjoint(_LOOP_METHODS) or "RuntimeError" not in names
    if issubclass(type(cast(object, value)), MethodType | BuiltinMethodType):
        value, names = value.__self__, frozenset({getattr(value, "__name__", "")})
    kind = type(cast(object, value))
    for base in kind.__mro__:
        if not names.isdisjoint(_unsafe_methods(base, names)):
            return base.__module__ != "sqlite3" or _refuses_threads(value)
    return False


def _refuses_threads(database: Any) -> bool:
    """Try a SQLite connection or cursor in a thread, because `check_same_thread` is unreadable."""
    limits: list[int] = []

    def probe() -> None:
        with suppress(Exception):  # `getlimit` checks the thread, and waits for no running query
            limits.append(getattr(database, "connection", database).getlimit(0))

    (thread := Thread(target=probe)).start()
    thread.join()
    return not limits


def _unless_safe(name: str, value: object, uses: frozenset[str]) -> object:
    """Return `value`, or None for an asyncio object of which only safe attributes are read."""
    value = loaded_value(value)
    unsafe = _UNSAFE_METHODS.get(type(value)) if type(type(value)) is type else None
    return None if unsafe and uses.isdisjoint(f"{name}.{use}" for use in ("", *unsafe)) else value


def _unsafe_methods(kind: type, names: frozenset[str]) -> Iterable[str]:
    if kind.__module__ == "sqlite3":
        return _SQLITE_METHODS
    if _is_own(kind.__module__):
        has_proxy = not names.isdisjoint(_PROXY_SOURCES)
        return _OWN_METHODS if has_proxy else _OWN_METHODS.intersection(vars(kind))
    return _UNSAFE_METHODS.get(kind, ()) if type(kind) is type else ()


def _is_own(module: object) -> bool:
    """Whether this is a module of quorate's async API. The calls of `quorate.sync` block."""
    name = str(module)
    return name.startswith(_OWN_PACKAGES) and not name.startswith("quorate.hosts.sync.")


@lru_cache(maxsize=1024)
def _names(code: CodeType, operations: tuple[str, ...]) -> frozenset[str]:
    """Return the names that `operations` read in `code`, except in nested async functions."""
    return frozenset(step.argval for step in _instructions(code) if step.opname in operations)


@lru_cache(maxsize=1024)
def _uses(code: CodeType) -> frozenset[str]:
    """Return "name.attribute" for each such read in `code`, and "name." for any other use."""
    return frozenset(
        f"{step.argval}.{following.argval if following.opname in _ATTRIBUTE_READS else ''}"
        for step, following in pairwise(_instructions(code))
        if step.opname in (*_GLOBAL_READS, *_ATTRIBUTE_READS, "LOAD_DEREF")
    )


def _instructions(code: CodeType) -> Iterator[dis.Instruction]:
    yield from dis.get_instructions(code)
    for nested in code.co_consts:
        if isinstance(nested, CodeType) and not nested.co_flags & inspect.CO_COROUTINE:
            yield from _instructions(nested)


def _referents(fn: FunctionType, names: frozenset[str], uses: frozenset[str]) -> Iterator[object]:
    """Yield the closure variables, defaults and globals of `fn`, and the modules it imports."""
    for name, value in closure_of(fn).items():
        yield _unless_safe(name, value, uses)
    yield from fn.__defaults__ or ()
    yield from (fn.__kwdefaults__ or {}).values()
    yield from (_unless_safe(name, fn.__globals__.get(name), uses) for name in sorted(names))
    if "asyncio" in names:
        yield asyncio


def _parts(value: Any, names: frozenset[str]) -> list[object]:
    """Return the first items of a container, or the attributes of `value` that are in `names`."""
    kind = type(cast(object, value))
    for base, items in _CONTAINERS.items():
        if issubclass(kind, base):
            with suppress(RuntimeError):  # another thread is changing it
                return list(islice(items(value), SAMPLE_ITEMS))
    if kind is ModuleType:
        return [
            _unless_safe(name, vars(cast(object, value)).get(name), names) for name in sorted(names)
        ]
    found: list[object] = []
    for name in sorted(filter(str.isidentifier, names)):
        part = inspect.getattr_static(value, name, None)
        if type(part) is MemberDescriptorType:
            with suppress(AttributeError, TypeError):  # an empty slot, or `value` is the class
                part = part.__get__(value)
        part = _unless_safe(name, part, names)
        found.append(MethodType(part, value) if type(part) is FunctionType else part)
    return found
