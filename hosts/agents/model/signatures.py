"""What the annotations of a method say of its arguments and its answer.

The law of this file: pure. Between hosts go plain values (`core/typed.py`); a method gets what its
annotations say, and so does a caller who knows the class. A method that names plain types only has
no signature here, and costs nothing.
"""

from __future__ import annotations

import inspect
import typing
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Callable
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from quorate.core import typed
from quorate.core.errors import UsageError


class Signature(NamedTuple):
    """Readers of what is not plain."""

    method: str
    arguments: tuple[tuple[str, typed.Reader], ...]
    """By name of the parameter."""
    places: dict[str, int]
    """Where a parameter stands among those that may be given without their names."""
    answer: typed.Reader | None
    """Of each piece, where there are many."""

    def read(
        self, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """The arguments as the method wants them. Raises `UsageError`, which names the one that
        does not fit."""
        given, named = list(args), dict(kwargs)
        for name, reader in self.arguments:
            place = self.places.get(name, len(given))
            try:
                if place < len(given):
                    given[place] = reader(given[place])
                elif name in named:
                    named[name] = reader(named[name])
            except ValueError as error:
                raise UsageError(f"{self.method}: the argument {name!r}: {error}") from error
        return tuple(given), named

    def check(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        """Refuse at the caller what the method would refuse."""
        try:
            plain = tuple(typed.as_plain(one) for one in args)
            named = {name: typed.as_plain(one) for name, one in kwargs.items()}
        except (TypeError, ValueError):
            return  # whoever encodes them says what is wrong
        self.read(plain, named)

    def made(self, value: object) -> Any:
        """The answer as the method's annotation says; as it came where it does not fit."""
        if self.answer is None:
            return value
        try:
            return self.answer(value)
        except ValueError:
            return value


def signature_of(function: Callable[..., Any], what: str) -> Signature | None:
    """None where all that it names is plain, or cannot be found out."""
    annotations = getattr(function, "__annotations__", None)
    if not annotations:
        return None
    try:
        hints = typing.get_type_hints(function, include_extras=True)
    except Exception:  # names that exist for the type checker only, and whatever else stands there
        return None
    parameters = list(inspect.signature(function).parameters.values())[1:]
    usual = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
    places = {one.name: at for at, one in enumerate(parameters) if one.kind in usual}
    arguments: list[tuple[str, typed.Reader]] = []
    for one in parameters:
        single = one.kind in usual or one.kind is inspect.Parameter.KEYWORD_ONLY
        reader = typed.reader(hints[one.name]) if single and one.name in hints else None
        if reader is not None:
            arguments.append((one.name, reader))
    answer = typed.reader(_piece_of(hints["return"])) if "return" in hints else None
    if not arguments and answer is None:
        return None
    return Signature(what, tuple(arguments), places, answer)


_ANSWERS: WeakKeyDictionary[object, typed.Reader | None] = WeakKeyDictionary()


def answer_reader(function: Callable[..., Any]) -> typed.Reader | None:
    """Makes what a function is annotated to give of the plain value; None where that is plain."""
    inner: Any = getattr(function, "func", function)  # of a `partial`
    inner = getattr(inner, "__func__", inner)
    if not inspect.isfunction(inner):
        return _answer_reader(inner)
    if inner not in _ANSWERS:
        _ANSWERS[inner] = _answer_reader(inner)
    return _ANSWERS[inner]


def _answer_reader(function: object) -> typed.Reader | None:
    try:
        hints = typing.get_type_hints(function, include_extras=True)
        return typed.reader(hints["return"]) if "return" in hints else None
    except Exception:  # it may be anything that can be called
        return None


def _piece_of(answer: Any) -> Any:
    """What a method gives, or yields."""
    many = typing.get_origin(answer) in (AsyncIterator, AsyncIterable, AsyncGenerator)
    return typing.get_args(answer)[0] if many else answer
