"""The fast path for values whose parts have exactly the types that their annotations name.

Each annotation is compiled once into a check. A check takes a whole column, such as one field of
all items of a list, so that the loops run in C. A value that passes survives a round trip, and
msgspec takes it apart. Nothing is refused here: `serialize.py` decides on all other values.

With `levels_left`, the nesting that remains, a check also proves that the codec accepts the
plain form and that the value has no details (`details.py`). That saves two walks over the value.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import fields
from enum import Enum
from functools import lru_cache, partial
from inspect import getattr_static, isdatadescriptor, ismemberdescriptor
from itertools import chain
from operator import attrgetter, itemgetter
from types import NoneType, UnionType
from typing import Any, Final, Literal, Union, get_args, get_origin

import msgspec

from quorate.core.values.typed import pydantic_support
from quorate.core.values.typed.round_trip import ATOMS, KEPT
from quorate.core.values.typed.type_hints import Hint, Scope, class_hints
from quorate.core.values.value_checks import (
    SCALARS,
    VALUE_DEPTH_MAX,
    SizeBudget,
    fits,
    is_model,
)

Check = Callable[[list[Any], SizeBudget], bool]
"""Returns True if all values of a column certainly survive. An exception counts as False."""
VISITS_MAX: Final = 3
"""How often this path may charge its budget for one item."""

to_builtins = partial(msgspec.to_builtins, builtin_types=KEPT, enc_hook=vars)
to_sorted = partial(to_builtins, order="deterministic")


def _below(levels_left: int | None) -> int | None:
    if levels_left is not None and levels_left < 2:  # a long int takes a level
        raise TypeError("the value may be nested too deeply")
    return levels_left and levels_left - 1


@lru_cache(maxsize=1024)
def class_check(kind: type[Any], levels_left: int | None = None) -> Check | None:
    """Return `exact_check` of a class, which also inspects models."""
    return exact_check(Hint(kind, Scope()), levels_left, outer=())


def exact_check(
    hint: Hint, levels_left: int | None = None, outer: tuple[type[Any], ...] | None = None
) -> Check | None:
    """Compile an annotation. Returns None if its values always need the general path.

    Without `outer`, a model outside other classes needs only the right class. That is enough for a
    `Reader`, because encoding refuses a model that would not survive.
    """
    with suppress(Exception):  # an annotation may be anything
        return _compile(hint, outer, levels_left)
    return None


def _compile(hint: Hint, outer: tuple[type[Any], ...] | None, levels_left: int | None) -> Check:
    """Compile a part of the classes `outer`. Raises `TypeError` if it is not supported."""
    annotation, scope = hint = hint.evaluated()
    kind, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if kind is Any and outer and levels_left is None:
        return lambda column, budget: fits(column, VALUE_DEPTH_MAX, budget)
    if kind is float:  # as in `total: float = 0`
        return lambda column, _: all(
            type(n) is float or (type(n) is int and n == float(n)) for n in column
        )
    if kind in (Union, UnionType):
        if (members := set(arguments)) <= SCALARS | {int}:
            return lambda values, budget: (
                members.issuperset(map(type, values)) and _fit(values, levels_left, budget)
            )
        (member,) = members - {NoneType}
        present = _compile(Hint(member, scope), outer, levels_left)
        return lambda column, budget: present([item for item in column if item is not None], budget)
    if kind is Literal or Enum in kind.__mro__:
        choices = list[Any](arguments or annotation)
        forms = choices if arguments else [member.value for member in choices]
        are_simple = {str, int}.issuperset(map(type, forms)) and _fit(forms, levels_left)
        if not are_simple or to_builtins(choices) != forms:
            raise TypeError("the options need the general path")
        options = {(choice.__class__, choice) for choice in choices}
        return lambda column, _: options.issuperset(zip(map(type, column), column, strict=True))
    parts = _compile_parts(kind, hint, outer, levels_left)
    if tuple in kind.__mro__:
        parts = partial(_check_tuples, parts)
    return lambda column, budget: {kind}.issuperset(map(type, column)) and parts(column, budget)


def _check_tuples(parts: Check, column: list[Any], budget: SizeBudget) -> bool:
    budget.has_tuples = True
    return parts(column, budget)


def _fit(column: list[Any], levels_left: int | None, budget: SizeBudget | None = None) -> bool:
    return levels_left is None or fits(column, levels_left, budget)


def _compile_parts(
    kind: Any, hint: Hint, outer: tuple[type[Any], ...] | None, levels_left: int | None
) -> Check:
    if kind in (str, bytes):
        return lambda column, budget: budget.spend(0, sum(map(len, column)))
    if kind in ATOMS - {bytearray}:
        return lambda column, budget: kind in SCALARS or _fit(column, levels_left, budget)
    levels_left = _below(levels_left)
    arguments = get_args(hint.annotation)
    is_set = kind in (set, frozenset) and arguments[0] in (str, int)
    if kind is list or is_set or (kind is tuple and arguments[1:] == (...,)):
        items = _compile(hint.argument(0), outer, levels_left)
        return lambda column, budget: (
            budget.spend(sum(map(len, column))) and items(list(chain.from_iterable(column)), budget)
        )
    if kind is tuple and arguments:
        return _compile_row([Hint(item, hint.scope) for item in arguments], outer, levels_left)
    # A subclass of a named tuple may have its own `__new__`, and msgspec ignores `__iter__`.
    if "_field_defaults" in vars(kind) and "__iter__" not in vars(kind):
        if outer == () and levels_left is None:
            raise TypeError("msgspec would sort its dicts, which keep their order outside objects")
        outer = outer or ()
        if kind in outer or any(map(is_model, outer)):
            raise TypeError("the named tuple is recursive, or Pydantic builds it")
        hints = class_hints(kind, {})
        row = [hints[name] for name in hint.annotation._fields]
        return _compile_row(row, (*outer, kind), levels_left)
    if kind is dict and arguments[0] in (str, int):
        keys, items = (_compile(hint.argument(at), outer, levels_left) for at in (0, 1))
        return lambda rows, budget: (
            budget.spend(sum(map(len, rows)))
            and keys([*chain(*rows)], budget)
            and (levels_left is None or all(list(row) == sorted(row) for row in rows))
            and items([*chain(*(row.values() for row in rows))], budget)
        )
    if outer is None and is_model(kind) and not pydantic_support.is_unparametrised(kind):
        return lambda column, budget: True
    hints = _field_hints(kind, outer := outer or ())
    getter = itemgetter if (is_pydantic := is_model(kind)) else attrgetter
    checks = [(getter(name), _compile(hints[name], (*outer, kind), levels_left)) for name in hints]
    # The outermost model validates those inside it, after all other checks have passed.
    is_outermost = is_pydantic and not any(map(is_model, outer))
    is_validated = is_outermost and pydantic_support.checks_more_than_types(kind)
    if is_validated and levels_left and outer:
        raise TypeError("its validators would run again if another part failed")
    must_be_set = levels_left and is_pydantic and pydantic_support.has_defaults(kind)
    # msgspec leaves a default on the class when it reads, and omits such a field when it writes.
    on_class = {name for name in hints if not is_pydantic and _is_class_value(kind, name)}

    def check_objects(column: list[Any], budget: SizeBudget) -> bool:
        budget.spend(len(column) * len(checks))
        if on_class and not all(map(on_class.issubset, map(vars, column))):
            return False
        if must_be_set and not all(hints.keys() <= m.__pydantic_fields_set__ for m in column):
            return False
        rows = list(map(vars, column)) if is_pydantic else column
        # `vars` also has cached properties, and whatever `model_copy(update=...)` was given.
        if is_pydantic and not {len(hints)}.issuperset(map(len, rows)):
            return False
        for field, check in checks:  # noqa: SIM110 (a generator costs more than a small object)
            if not check(list(map(field, rows)), budget):
                return False
        return True

    def revalidate(column: list[Any]) -> bool:
        plain = to_sorted(column)  # a validator may change its input
        back, budget = pydantic_support.validate(list[kind], plain), SizeBudget(VISITS_MAX)
        is_exact = {kind}.issuperset(map(type, back)) and check_objects(back, budget)
        return is_exact and to_sorted(back) == plain == to_sorted(column)

    if is_validated:
        return lambda column, budget: check_objects(column, budget) and revalidate(column)
    return check_objects


def _compile_row(
    hints: list[Hint], outer: tuple[type[Any], ...] | None, levels_left: int | None
) -> Check:
    """Compile the items of a tuple of fixed length."""
    checks = [_compile(hint, outer, levels_left) for hint in hints]
    return lambda rows, budget: (
        budget.spend(len(rows) * len(checks))
        and {len(checks)}.issuperset(map(len, rows))
        and all(check(list(map(itemgetter(at), rows)), budget) for at, check in enumerate(checks))
    )


def _is_class_value(kind: Any, name: str) -> bool:
    return hasattr(kind, name) and not ismemberdescriptor(getattr(kind, name))


def _field_hints(kind: Any, outer: tuple[type[Any], ...]) -> dict[str, Hint]:
    """Return the fields of a class that stores just them. Raises `TypeError` for any other."""
    if kind in outer or kind.__new__ is not object.__new__ or hasattr(kind, "__post_init__"):
        raise TypeError("the class is recursive, or runs code when it is read")
    if is_model(kind) and pydantic_support.dumps_its_fields(kind):
        return {name: Hint(field.annotation, Scope()) for name, field in kind.model_fields.items()}
    hints, names = class_hints(kind, {}), [field.name for field in fields(kind)]
    defaults = (getattr_static(kind, name, None) for name in names)
    has_setter = any(isdatadescriptor(item) and not ismemberdescriptor(item) for item in defaults)
    if has_setter or any(hasattr(owner, "__pydantic_validator__") for owner in (*outer, kind)):
        raise TypeError("a descriptor or Pydantic builds the dataclass")
    if not all(field.init for field in fields(kind)):
        raise TypeError("msgspec omits a field whose value is only on the class")
    return {name: hints[name] for name in names}
