"""The results of a program's functions: methods of agents, steps, and what a cache computes."""

import inspect
import re
from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
)
from contextlib import suppress
from types import CodeType, FunctionType
from typing import Any, Final, get_origin
from weakref import WeakKeyDictionary

from quorate.core.errors import UsageError
from quorate.core.values import typed
from quorate.core.values.typed.type_hints import Hint, annotations_of, function_hints, underlying
from quorate.core.values.value_checks import (
    is_plain,
)

ANSWER: Final = "__quorate_answer__"
"""The attribute in which a method of a proxy carries the reader of its result."""
_WRAPPERS: Final[dict[Any, int]] = {
    **dict.fromkeys((AsyncIterator, AsyncIterable, AsyncGenerator, Awaitable), 0),
    Coroutine: 2,
}
"""Which type argument of each is the value that the caller gets."""
_READERS: WeakKeyDictionary[object, dict[object, typed.Reader | None]] = WeakKeyDictionary()
"""By function, and by the class through which it is called."""
_PLAIN: WeakKeyDictionary[CodeType, tuple[object, str]] = WeakKeyDictionary()
"""The plain annotation and the module of functions that are defined again for each call."""


def result_reader(hints: dict[str, Hint]) -> typed.Reader | None:
    """Return the reader of the result among a function's annotations, or None if it is plain."""
    if "return" not in hints:
        return None
    hint = hints["return"].evaluated()
    at = _WRAPPERS.get(get_origin(hint.annotation))
    return typed.reader(hint if at is None else hint.argument(at))


def answer_reader(function: Callable[..., Any]) -> typed.Reader | None:
    """Return the reader of the result of any callable, or None if its annotation is plain."""
    outer: Any = function if type(function) is FunctionType else underlying(function)
    inner: Any = getattr(outer, "__func__", outer)
    if type(inner) is not FunctionType:
        return _compile(function)
    if ANSWER in vars(inner):
        return vars(inner)[ANSWER]
    annotation, code = annotations_of(inner).get("return"), inner.__code__
    if annotation is None or _PLAIN.get(code) == (annotation, inner.__module__):
        return None
    known, owner = _READERS.setdefault(inner, {}), getattr(outer, "__self__", outer).__class__
    if owner not in known:
        known[owner] = _compile(function)
        is_fixed = inner is outer and _names(annotation).isdisjoint(code.co_freevars)
        if known[owner] is None and is_fixed:
            _PLAIN[code] = annotation, inner.__module__
    return known[owner]


def _names(annotation: object) -> set[str]:
    return set(re.findall(r"\w+", str(annotation)))


def _compile(function: object) -> typed.Reader | None:
    with suppress(Exception):  # it may be anything that can be called
        return result_reader(function_hints(function))
    return None


def check_result(reader: typed.Reader | None, value: object, what: str) -> bool:
    """Raise `UsageError` if `reader` would not rebuild the declared value that `what` returned.

    Returns:
        Whether the value was checked. A plain one is not.
    """
    try:
        return reader is not None and not is_plain(value) and reader.check(value)
    except ValueError as error:
        raise UsageError(f"{what}: the result does not fit its annotation: {error}") from error


def checked(function: Callable[[], Any], reader: typed.Reader, what: str) -> Callable[[], Any]:
    """Return a coroutine function that calls `function` and applies `check_result`."""

    async def call() -> Any:
        value = function()
        value = await value if inspect.isawaitable(value) else value
        check_result(reader, value, what)
        return value

    return call
