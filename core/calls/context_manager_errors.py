"""Explains the mistake when `with` and `async with` are confused.

There is no counterpart for `await`. A class with `__await__`, even one that only raises, passes
`inspect.isawaitable`, so code that awaits whatever is awaitable would fail on its instances.
"""

from __future__ import annotations

from typing import NoReturn


class WrongStatement(TypeError, AttributeError):
    """A context manager was used with the wrong one of `with` and `async with`.

    It is also an `AttributeError`, so that `hasattr` reports the special method as missing.
    """


class UnsupportedEnter:
    """Stands in for `__enter__` or `__aenter__`, and raises an error when it is looked up.

    The matching exit method stays undefined, so type checkers and `isinstance` still reject the
    protocol. Python 3.14 looks up the exit method first, and gives a similar hint itself.
    """

    def __init__(self, message: str) -> None:
        self._message = message

    def __get__(self, instance: object, owner: type | None = None) -> NoReturn:
        raise WrongStatement(self._message)


def needs_async_with(what: str) -> UnsupportedEnter:
    """Return the `__enter__` of an async context manager, which the error calls `what`."""
    return UnsupportedEnter(
        f"{what} is asynchronous: write `async with` instead of `with`, or use quorate.sync in a "
        "program without an event loop"
    )


def needs_plain_with() -> UnsupportedEnter:
    """Return the `__aenter__` of a context manager of `quorate.sync`."""
    return UnsupportedEnter(
        "the objects of quorate.sync block: write `with` instead of `async with`, or use "
        "quorate.connect() or quorate.Host in async code"
    )
