"""What the annotations of a method say about its arguments and its result.

Only plain values travel between hosts (`core/values/typed`). A method gets what its annotations
name, and so does a caller that knows the class. A method with only plain annotations has no
`Signature`, so its calls cost nothing extra.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, NamedTuple

from quorate.core.errors import UsageError
from quorate.core.values import typed
from quorate.core.values.typed.details import plain_value, restore_unset
from quorate.core.values.typed.results import check_result, result_reader
from quorate.core.values.typed.type_hints import (
    Hint,
    call_signature,
    function_hints,
    is_special_form,
)
from quorate.core.values.value_checks import is_plain
from quorate.hosts.agents.model.envelope import DecodedArgs

Convert = Callable[[typed.Reader, Any], Any]


class Signature(NamedTuple):
    """The readers of a method's parameters and result, for those that are not plain."""

    method: str
    arguments: tuple[tuple[str, typed.Reader], ...]
    """By name of the parameter."""
    places: dict[str, int]
    """The position of each positional parameter."""
    answer: typed.Reader | None
    """For a stream, the reader of each item."""
    more_args: typed.Reader | None = None
    """Reads all of `*args` as one sequence."""
    more_kwargs: typed.Reader | None = None
    """Reads all of `**kwargs` as one dict."""
    keywords: frozenset[str] | None = None
    """The parameters that can be given by name, if that is not all of them."""

    def read(
        self, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """Rebuild the arguments. Raises `UsageError`, which names the one that does not fit."""
        rebuilt = self._each(typed.Reader.__call__, args, kwargs)
        if type(args) is DecodedArgs and args.call.load_marks:
            restore_unset(rebuilt, args.call.load_marks())
        return rebuilt

    def check(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        """Raise `UsageError` at the caller for an argument that would be refused or changed."""
        self._each(_checked, args, kwargs)

    def check_declared(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        """Like `check`, but leave it to the agent to refuse plain arguments."""
        self._each(_checked_if_declared, args, kwargs)

    def _each(
        self, convert: Convert, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> tuple[tuple[Any, ...], dict[str, Any]]:
        given = list(args)
        named = dict(kwargs)
        name = ""
        try:
            for name, reader in self.arguments:
                place = self.places.get(name, len(given))
                if place < len(given):
                    given[place] = convert(reader, given[place])
                elif name in named and (self.keywords is None or name in self.keywords):
                    named[name] = convert(reader, named[name])
            if self.more_args is not None:
                name = "*args"
                first = len(self.places)
                given[first:] = convert(self.more_args, given[first:])
            if self.more_kwargs is not None:
                name = "**kwargs"
                own = self.keywords or ()
                more = {key: one for key, one in named.items() if key not in own}
                named.update(convert(self.more_kwargs, more))
        except ValueError as error:
            raise UsageError(f"{self.method}: the argument {name!r}: {error}") from error
        return tuple(given), named

    def check_answer(self, value: object) -> None:
        """Raise `UsageError` at the agent for a result that would reach the caller changed."""
        check_result(self.answer, value, self.method)

    def made(self, value: object) -> Any:
        """Rebuild the result. A plain result that does not fit the annotation stays as it is."""
        if self.answer is not None:
            with suppress(ValueError):
                return self.answer(value)
        return plain_value(value)


class _PassThroughSignature(Signature):
    def made(self, value: object) -> Any:
        return value


PASS_THROUGH: Final = _PassThroughSignature("", (), {}, None)
"""The signature of a call whose result is only encoded again. It keeps a `DecodedValue`."""


def read_answer(signature: Signature | None, value: object) -> Any:
    """Return a decoded result as its caller gets it."""
    return plain_value(value) if signature is None else signature.made(value)


def _checked(reader: typed.Reader, value: Any) -> Any:
    reader.check(value)
    return value


def _checked_if_declared(reader: typed.Reader, value: Any) -> Any:
    return value if is_plain(value) else _checked(reader, value)


def signature_of(
    function: Callable[..., Any], what: str, owner: type[Any] | None = None
) -> Signature | None:
    """Return the signature of a method of `owner`, or None if all its annotations are plain."""
    hints = function_hints(function, owner)
    if not hints:
        return None
    parameters = list(call_signature(function).parameters.values())[1:]
    positional = [one for one in parameters if one.kind < one.VAR_POSITIONAL]
    named = [one for one in parameters if one.kind in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY)]
    arguments: list[tuple[str, typed.Reader]] = []
    more_args = more_kwargs = None
    for one in parameters:
        hint = hints.get(one.name)
        if hint is None:
            continue
        if one.kind is one.VAR_POSITIONAL:
            more_args = _reader_of_rest(hint, list.__class_getitem__)
        elif one.kind is one.VAR_KEYWORD:
            more_kwargs = _reader_of_rest(hint, lambda item: dict.__class_getitem__((str, item)))
        elif (reader := typed.reader(hint)) is not None:
            arguments.append((one.name, reader))
    answer = result_reader(hints)
    if not (arguments or answer or more_args or more_kwargs):
        return None
    places = {one.name: at for at, one in enumerate(positional)}
    keywords = frozenset(one.name for one in named)
    return Signature(what, tuple(arguments), places, answer, more_args, more_kwargs, keywords)


def _reader_of_rest(hint: Hint, container: Callable[[Any], Any]) -> typed.Reader | None:
    annotation, scope = hint = hint.evaluated()
    if is_special_form(annotation, "Unpack"):
        return typed.reader(hint.argument(0))
    is_starred = getattr(annotation, "__unpacked__", False)  # `*args: *tuple[int, Card]`
    return typed.reader(Hint(annotation if is_starred else container(annotation), scope))
