"""Evaluates annotations one at a time, so that a name which does not exist at run time (imported
under `TYPE_CHECKING`, or local to a function) affects only the place where it is written."""

import builtins
import collections.abc
import datetime
import decimal
import inspect
import sys
import typing
import uuid  # tidy-ok: the type only, no id is made here
from annotationlib import Format, get_annotations
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from types import CellType, FunctionType, GenericAlias
from typing import Any, Final, ForwardRef, NamedTuple, cast, get_args, get_origin

_TYPING_NAMES: Final[list[str]] = vars(typing)["__all__"]
_STANDARD: Final[dict[str, object]] = {
    **{name: getattr(typing, name) for name in _TYPING_NAMES if name != "ByteString"},
    **{name: getattr(collections.abc, name) for name in ("AsyncGenerator", "AsyncIterator")},
    **{name: getattr(datetime, name) for name in ("date", "datetime", "time", "timedelta")},
    "Decimal": decimal.Decimal,
    "UUID": uuid.UUID,
    "decimal": decimal,
    "uuid": uuid,
    "typing": typing,
    "collections": collections,
}
"""What these names mean where a module imports them for the type checker only."""


class Unresolved(type):
    """The metaclass of placeholders for names that do not exist at run time."""

    def __getattr__(cls, name: str) -> Any:
        if name.startswith(("_", "model_")):
            raise AttributeError(name)
        return unresolved(f"{cls.__name__}.{name}")

    def __getitem__(cls, arguments: Any) -> Any:
        return GenericAlias(cls, arguments)  # a handler's `Message[Order]` needs only `Order`


def unresolved(name: str) -> Any:
    """Return a placeholder that can be used wherever a class can in an annotation."""
    return Unresolved(name.replace("\0", ""), (), {})


class Hint(NamedTuple):
    """An annotation, with the scope in which it was written."""

    annotation: Any
    scope: Scope

    def evaluated(self) -> Hint:
        """Evaluate a string or a forward reference. Those nested in the result stay as they are."""
        annotation, scope = self
        seen: set[str] = set()
        while isinstance(annotation, str | ForwardRef):
            if isinstance(annotation, ForwardRef):
                if annotation.__forward_module__:
                    scope = replace(scope, module=_module(annotation.__forward_module__))
                annotation = annotation.__forward_arg__
            if annotation in seen:  # `Name = "Name"`
                return Hint(unresolved(annotation), scope)
            seen.add(annotation)
            annotation = scope.evaluate(annotation)
        return Hint(annotation, scope)

    def argument(self, at: int) -> Hint:
        """Return a type argument, or `Any` if there is none."""
        annotation, scope = self.evaluated()
        arguments = get_args(annotation)
        return Hint(arguments[at] if len(arguments) > at else Any, scope)


@dataclass(frozen=True, eq=False)
class Scope:
    """The names and type variables that an annotation can refer to."""

    module: Mapping[str, Any] = field(default_factory=dict[str, Any])
    local: Mapping[str, Any] = field(default_factory=dict[str, Any])
    owner: Any = None
    """The class that `Self` stands for."""
    variables: Mapping[Any, Hint] = field(default_factory=dict[Any, Hint])

    def __getitem__(self, name: str) -> Any:
        for names in (self.local, self.module, vars(builtins)):
            if name in names:
                return names[name]
        for base in getattr(self.owner, "__mro__", ()):
            nested = base.__dict__.get(name)
            if isinstance(nested, type) or get_origin(nested) is not None:
                return nested
            if base.__name__ == name:
                return base
        return _STANDARD[name] if name in _STANDARD else unresolved(name)

    def evaluate(self, text: str) -> Any:
        """Evaluate the source of an annotation, as `typing.get_type_hints` does."""
        source = f"({text},)[0]" if text.startswith("*") else text
        try:
            return eval(source, {}, cast("Any", self))  # tidy-ok: the program's own source
        except Exception:  # an annotation may be any expression, or prose
            return unresolved(text)


def _module(name: str) -> Mapping[str, Any]:
    return getattr(sys.modules.get(name), "__dict__", {})


def _type_parameters(of: object) -> dict[str, Any]:
    return {one.__name__: one for one in getattr(of, "__type_params__", ())}


def scope_of(defined: Any, variables: Mapping[Any, Hint]) -> Scope:
    """Return the scope of the body of a class, or of the value of a `type` statement."""
    owner = defined if isinstance(defined, type) else None
    return Scope(_module(defined.__module__), _type_parameters(defined), owner, variables)


def bound(generic: Any, arguments: tuple[Any, ...], scope: Scope) -> dict[Any, Hint]:
    """Pair the type variables of a generic class or alias with arguments written in `scope`."""
    variables: dict[Any, Hint] = {}
    parameters = getattr(generic, "__parameters__", ())
    given = list(arguments)
    for at, written in enumerate(parameters):
        name = get_args(written)[0] if is_special_form(written, "Unpack") else written
        if isinstance(name, typing.TypeVarTuple) and arguments:
            count = len(given) - len(parameters[at + 1 :])
            variables[name] = Hint(GenericAlias(tuple, tuple(given[:count])), scope)
            del given[:count]
        elif given:
            argument = given.pop(0)
            outer = scope.variables.get(argument) if isinstance(argument, typing.TypeVar) else None
            variables[name] = outer or Hint(argument, scope)
        elif isinstance(name, typing.TypeVar) and name.has_default():
            variables[name] = Hint(deferred(name, "__default__"), scope_of(generic, {**variables}))
    return variables


def tuple_items(hint: Hint) -> list[tuple[Hint, bool]]:
    """Return the item types of a tuple type, each with whether it repeats."""
    annotation, scope = hint = hint.evaluated()
    arguments = get_args(annotation)
    if not hasattr(annotation, "__args__") or arguments[1:] == (...,):
        return [(hint.argument(0), True)]
    items: list[tuple[Hint, bool]] = []
    for argument in arguments:
        item = Hint(argument, scope).evaluated()
        if is_special_form(item.annotation, "Unpack"):
            inner = item.argument(0)
            items += tuple_items(inner.scope.variables.get(inner.annotation, inner))
        elif getattr(item.annotation, "__unpacked__", False) is True:
            items += tuple_items(item)
        else:
            items.append((Hint(argument, scope), False))
    return items


def container_hint(hint: Hint, cls: type[Any]) -> Hint:
    """Return the base `list[Order]` for a subclass of it, and the hint itself for other classes."""
    scopes = class_scopes(cls, bound(cls, get_args(hint.annotation), hint.scope))
    for one in cls.__mro__:
        for base in vars(one).get("__orig_bases__", ()):
            origin = get_origin(base)
            is_container = isinstance(origin, type) and issubclass(origin, (list, dict))
            if is_container and "__orig_bases__" not in vars(cast(object, origin)):
                return Hint(base, scopes[one])
    return hint


def class_scopes(cls: type[Any], variables: Mapping[Any, Hint]) -> dict[type[Any], Scope]:
    """Return the scope of a class and of each of its bases, with their type variables bound."""
    scopes = {cls: scope_of(cls, variables)}
    for one in cls.__mro__:
        scope = scopes.setdefault(one, scope_of(one, {}))
        for base in vars(one).get("__orig_bases__", ()):
            if isinstance(generic := get_origin(base), type):
                scopes.setdefault(generic, scope_of(generic, bound(generic, get_args(base), scope)))
    return {one: replace(scope, owner=cls) for one, scope in scopes.items()}


class _Names(dict[str, Any]):
    """The globals for evaluating deferred annotations. Every name is looked up in a scope."""

    def __init__(self, scope: Scope) -> None:
        super().__init__()
        self._scope = scope

    def __missing__(self, name: str) -> Any:
        return self._scope[name]


def annotations_of(defined: Any) -> Mapping[str, Any]:
    """Return the annotations written in a class or function, even if they use undefined names.

    Annotations are evaluated when they are first read, and one undefined name makes all of them
    raise. Such a name is then treated as it is in a string annotation.
    """
    try:
        if isinstance(defined, type):
            return get_annotations(defined)
        if getattr(defined, "__annotate__", None) is not None:
            return defined.__annotations__  # a default would hide an AttributeError in one of them
        return getattr(defined, "__annotations__", None) or {}
    except Exception:  # an annotation may be any expression
        with suppress(Exception):
            return _with_placeholders(defined.__annotate__)(Format.VALUE_WITH_FAKE_GLOBALS)
        return get_annotations(defined, format=Format.STRING)


def _with_placeholders(annotate: Any) -> FunctionType:
    """Return a copy of an `__annotate__` function in which undefined names are placeholders."""
    values = {name: unresolved(name) for name in annotate.__code__.co_freevars}
    cells = tuple(map(CellType, (values | closure_of(annotate)).values()))
    return FunctionType(annotate.__code__, _Names(Scope(annotate.__globals__)), closure=cells)


def closure_of(function: Any) -> dict[str, Any]:
    """Return the variables of a function's closure, except those that are not assigned yet."""
    variables: dict[str, Any] = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):
            variables[name] = cell.cell_contents
    return variables


def call_signature(function: Any, *, follow_wrapped: bool = True) -> inspect.Signature:
    """Like `inspect.signature`, but an undefined name in an annotation is not an error."""
    return inspect.signature(
        function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
    )


def deferred(holder: Any, attribute: str) -> Any:
    """Return the value of a `type` statement or the bound of a type parameter.

    Python evaluates these when they are first read. The result is a placeholder if that fails
    because of an undefined name, or of a lazy import that cannot be resolved.
    """
    try:
        return getattr(holder, attribute)
    except (NameError, ImportError) as error:
        return unresolved(error.name or holder.__name__)


def class_hints(cls: type[Any], variables: Mapping[Any, Hint]) -> dict[str, Hint]:
    """Return the annotations of a class, including inherited ones."""
    scopes = class_scopes(cls, variables)
    return {
        name: Hint(annotation, scopes[one])
        for one in reversed(cls.__mro__)
        for name, annotation in annotations_of(one).items()
    }


def underlying(function: Any) -> Any:
    """Return what a `partial`, or an object that wraps a function, calls."""
    # `inspect` counts a `partial` as a routine.
    while function.__class__ is partial or not inspect.isroutine(function):
        inner = function.func if function.__class__ is partial else inspect.unwrap(function)
        if inner is function:
            break
        function = inner
    return function


def function_hints(function: Any, owner: type[Any] | None = None) -> dict[str, Hint]:
    """Return the annotations of a callable by parameter, and that of its result as "return".

    Args:
        function: A function, a method, a `partial` or an object with `__call__`.
        owner: The class through which a method is called.
    """
    function = underlying(function)
    if not inspect.isroutine(function) and not isinstance(function, type):
        function = function.__call__
    if inspect.ismethod(function):
        holder = function.__self__
        owner = holder if isinstance(holder, type) else type(holder)
    annotations = annotations_of(function)
    inner = inspect.unwrap(getattr(function, "__func__", function))
    if not annotations or not inspect.isfunction(inner):
        return {}
    scope = Scope()
    if owner is not None:
        scopes = class_scopes(owner, {})
        home = (one for one in owner.__mro__ if inner.__name__ in vars(one))
        scope = scopes[next(home, owner)]
    local = {**scope.local, **_type_parameters(inner), **closure_of(inner)}
    scope = replace(scope, module=inner.__globals__, local=local)
    return {name: Hint(annotation, scope) for name, annotation in annotations.items()}


def is_special_form(annotation: object, *names: str) -> bool:
    """Return whether the annotation is `NAME[...]`, from `typing` or `typing_extensions`."""
    modules = typing, sys.modules.get("typing_extensions")
    origin = get_origin(annotation)
    return origin is not None and any(
        origin is getattr(module, name, None) for module in modules for name in names
    )
