"""The functions that rebuild each kind of declared value from its plain form."""

import dataclasses
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from itertools import repeat
from typing import Any, Final

import msgspec

from quorate.core.values.typed import pydantic_support
from quorate.core.values.typed.exact_types import class_check
from quorate.core.values.typed.round_trip import KEPT, class_of
from quorate.core.values.typed.serialize import flatten, is_same, read_pydantic
from quorate.core.values.value_checks import (
    is_model,
)

Memo = dict[tuple[int, int], tuple[object, Any]]
"""What each union made of each value during one read. Without it, nested unions would take
exponential time."""
Read = Callable[[Any, Memo], Any]
"""Rebuilds a value. Raises `Mismatch`."""


class Mismatch(ValueError):
    """A plain value does not fit the annotation."""

    def __init__(self, reason: str, path: str = "") -> None:
        # Pydantic's report has many lines. After them, the path would be overlooked or cut off.
        headline, newline, details = reason.partition("\n")
        super().__init__(f"{headline} - at `${path}`{newline}{details}" if path else reason)
        self.reason, self.path = reason, path

    def under(self, step: str) -> Mismatch:
        """Return the same error as seen from the enclosing value."""
        return type(self)(self.reason, step + self.path)


class Ambiguous(Mismatch):
    """A plain value fits several members of a union equally well."""


def _expect(value: object, kinds: tuple[type[Any], ...], name: str) -> None:
    if not isinstance(value, kinds):
        raise Mismatch(f"Expected `{name}`, got `{type(value).__name__}`")


def _at(read: Read, value: object, memo: Memo, step: str | int) -> Any:
    try:
        return read(value, memo)
    except Mismatch as error:
        raise error.under(f"[{step}]" if type(step) is int else f".{step}") from error.__cause__


def unchanged(value: Any, memo: Memo) -> Any:
    """Accept any value as it is."""
    return value


@dataclasses.dataclass
class UnsupportedType:
    """Passes on the values of a type that cannot be rebuilt. A union tries it last."""

    refusal: str
    """If set, it refuses a value with a dict, which may be the plain form of an object."""

    def __call__(self, value: Any, memo: Memo) -> Any:
        if self.refusal and _has_dict(value):
            raise Mismatch(self.refusal)
        return value


def _has_dict(plain: Any) -> bool:
    kind = class_of(plain)
    return kind is dict or (kind in (list, tuple) and any(map(_has_dict, plain)))


def instance(kind: Any, reason: str) -> Read:
    """Accept only values that are instances of `kind` already."""

    def read(value: Any, memo: Memo) -> Any:
        if kind not in value.__class__.__mro__:
            raise Mismatch(reason)
        return value

    return read


def native(annotation: Any) -> Read:
    """Leave the whole annotation to msgspec."""
    # msgspec compiles a bare annotation for every value, but the field of a struct only once.
    box: Any = msgspec.defstruct("Box", [("value", annotation)], array_like=True)

    def read(value: Any, memo: Memo) -> Any:
        try:
            return msgspec.convert((value,), box, builtin_types=KEPT, dec_hook=read_pydantic).value
        except Exception as error:  # a Struct's `__post_init__` is the program's own code
            reason, _, path = str(error).replace("`$[0]", "`$", 1).partition(" - at `$")
            raise Mismatch(reason, path.removesuffix("`")) from error

    return read


def native_first(kind: Any, general: Read) -> Read:
    """Leave a class to msgspec, and the values that it refuses to `general`, which says why."""
    compiled = native(kind)

    def read(value: Any, memo: Memo) -> Any:
        with suppress(Mismatch):
            return compiled(value, memo)
        return general(value, memo)

    return read


def pydantic(kind: Any) -> Read:
    """Leave the value to Pydantic."""

    def read(value: Any, memo: Memo) -> Any:
        try:
            return read_pydantic(kind, value)
        except Exception as error:  # validators are the program's own code
            raise Mismatch(str(error)) from error

    return read


def choice(options: Collection[Any]) -> Read:
    """Read one of the members of an enum, or of the values of a `Literal`."""
    forms = [(flatten(option), option) for option in options]

    def read(value: Any, memo: Memo) -> Any:
        found = [option for plain, option in forms if is_same(plain, value)]
        if len(found) != 1:
            raise (Ambiguous if found else Mismatch)(f"Invalid enum value {value!r:.60}")
        return found[0]

    return read


def collection(make: Callable[[list[Any]], Any] | None, item: Read) -> Read:
    """Read a list, a set or a tuple of any length. Without `make`, a tuple stays a tuple."""

    def read(value: Any, memo: Memo) -> Any:
        _expect(value, (list, tuple), "array")
        items = [_at(item, one, memo, at) for at, one in enumerate(value)]
        try:
            return (make or value.__class__)(items)
        except TypeError as error:  # an unhashable item of a set
            raise Mismatch(str(error)) from error

    return read


def row(make: Callable[..., Any], items: Sequence[Read], required: int) -> Read:
    """Read a tuple of fixed length, or a named tuple."""

    def read(value: Any, memo: Memo) -> Any:
        _expect(value, (list, tuple), "array")
        if not required <= len(value) <= len(items):
            raise Mismatch(f"Expected `array` of length {len(items)}, got {len(value)}")
        return make(*map(_at, items, value, repeat(memo), range(len(value))))

    return read


def variadic_row(items: Sequence[Read], repeated: int) -> Read:
    """Read a tuple in which the item at the index `repeated` occurs any number of times."""
    before, after = items[:repeated], items[repeated + 1 :]

    def read(value: Any, memo: Memo) -> Any:
        _expect(value, (list, tuple), "array")
        reads = [*before, *[items[repeated]] * (len(value) - len(items) + 1), *after]
        return row(lambda *parts: parts, reads, len(reads))(value, memo)

    return read


def mapping(make: Any, key: Read, item: Read) -> Read:
    """Read a dict or a frozendict."""

    def read(value: Any, memo: Memo) -> Any:
        _expect(value, (dict,), "object")
        try:
            return make((key(name, memo), item(one, memo)) for name, one in value.items())
        except Mismatch as error:
            raise error.under("[...]") from error.__cause__
        except TypeError as error:  # an unhashable key
            raise Mismatch(str(error)) from error

    return read


def _fields(
    value: Any, memo: Memo, items: Mapping[str, Read], required: Collection[str]
) -> dict[str, Any]:
    _expect(value, (dict,), "object")
    for name in required:
        if name not in value:
            raise Mismatch(f"Object missing required field `{name}`")
    return {name: _at(one, value[name], memo, name) for name, one in items.items() if name in value}


def typed_dict(items: Mapping[str, Read], required: Collection[str], others: Read | None) -> Read:
    """Read a `TypedDict`. Keys that it does not declare are kept, and are read with `others`."""

    def read(value: Any, memo: Memo) -> Any:
        declared = _fields(value, memo, items, required)
        if others is not None:
            declared |= _fields(value, memo, dict.fromkeys(value.keys() - items, others), ())
        return {**value, **declared}

    return read


def dataclass(kind: Any, items: Mapping[str, Read], init_only: Sequence[str]) -> Read:
    """Read a dataclass without calling `__init__`. `__post_init__` is called.

    Unknown keys are ignored and missing ones take their defaults, so that a stored value outlives
    a change of its class. `init_only` names the `InitVar`s, which are not stored.
    """
    fields, missing = dataclasses.fields(kind), dataclasses.MISSING
    optional = [one for one in fields if (one.default, one.default_factory) != (missing, missing)]
    required = [one.name for one in fields if one.init and one not in optional]
    derived = [one.name for one in fields if not one.init]

    def build(given: dict[str, Any]) -> Any:
        made = kind.__new__(kind)
        for one in optional:
            if one.name not in given:
                make = one.default_factory
                object.__setattr__(made, one.name, one.default if make is missing else make())
        for name, item in given.items():
            object.__setattr__(made, name, item)
        if hasattr(kind, "__post_init__"):
            made.__post_init__(*(getattr(kind, name) for name in init_only))
            for name in given.keys() & derived:  # an ID or a timestamp must not be made again
                object.__setattr__(made, name, given[name])
        return made

    def read(value: Any, memo: Memo) -> Any:
        given = _fields(value, memo, items, required)
        try:
            return build(given)
        except Exception as error:  # `__post_init__` is the program's own code
            raise Mismatch(f"{kind.__name__} cannot be rebuilt: {error}") from error

    return native_first(kind, read) if class_check(kind) and not init_only else read


def pydantic_dataclass(kind: Any, by_fields: Read) -> Read:
    """Read a Pydantic dataclass. Its own plain form holds values that were validated already, and
    is read like any dataclass. Other input, such as aliases or omitted fields, is validated."""
    names, validated = {one.name for one in dataclasses.fields(kind)}, pydantic(kind)

    def read(value: Any, memo: Memo) -> Any:
        if value.__class__ is dict and value.keys() == names:
            try:
                return by_fields(value, memo)
            except Ambiguous:
                raise
            except Mismatch:
                pass
        return validated(value, memo)

    return read


def union(members: Sequence[Read], name: str, *, prefer_plain: bool) -> Read:
    """Read the member whose plain form the value is. Never guess between two of them.

    `prefer_plain`: where the value fits both as it is and as a declared type, leave it as it is.
    """
    known = [member for member in members if not isinstance(member, UnsupportedType)]
    unknown = [member for member in members if isinstance(member, UnsupportedType)]

    def choose(value: Any, memo: Memo) -> Any:
        results: list[Any] = []
        errors: list[Mismatch] = []
        for member in known:
            try:
                results.append(member(value, memo))
            except Ambiguous:
                raise
            except Mismatch as error:
                errors.append(error)
        if unknown:
            results = [one for one in results if _fit(one, value) == _EXACT]
            results = results or [member(value, memo) for member in unknown][:1]
        if not results:
            reasons = "; ".join(f"{error!s:.200}" for error in errors)
            raise Mismatch(f"Expected `{name}` ({reasons})")
        return results[0] if len(results) == 1 else _best(results, value, name, prefer_plain)

    def read(value: Any, memo: Memo) -> Any:
        if value.__class__ not in (dict, list, tuple):
            return choose(value, memo)
        key = id(read), id(value)
        if key not in memo:
            try:
                memo[key] = value, choose(value, memo)  # holding the value keeps its id unique
            except Mismatch as error:
                memo[key] = value, error
        found = memo[key][1]
        if isinstance(found, Mismatch):
            raise found
        return found

    return read


_EXACT: Final = 1


def _fit(result: object, value: Any) -> int:
    """Rate how well a result accounts for the plain value that it was made from: `_EXACT`, or
    minus the number of keys that it ignores."""
    plain: Any = None
    with suppress(TypeError, ValueError):
        plain = flatten(result)
        if is_same(plain, flatten(value)):
            return _EXACT
    if value.__class__ is not dict:
        return 0
    used = set[object](plain if plain.__class__ is dict else ())
    if is_model(type(result)):
        used.update(pydantic_support.input_keys(type(result)))
    return -len(value.keys() - used)


def _best(results: list[Any], value: Any, name: str, prefer_plain: bool) -> Any:
    fits = [_fit(one, value) for one in results]
    best = [one for one, fit in zip(results, fits, strict=True) if fit == max(fits)]
    if all(one.__class__ in (list, tuple) for one in best):  # the value records which it was
        best = [one for one in best if one.__class__ is value.__class__] or best
    if any(is_same(one, value) and one.__class__ is value.__class__ for one in best) and (
        prefer_plain or all(one == value for one in best)
    ):
        return value
    if all(one.__class__ is best[0].__class__ and one == best[0] for one in best[1:]):
        return best[0]
    raise Ambiguous(
        f"the value fits several members of `{name}` equally well: give each class a field that "
        "tells it apart, such as `kind: Literal['card'] = 'card'`"
    )
