"""Validates the types, size and depth of a user's value before it is encoded.

The checks match what `codec.py` can decode. `fits` is a fast check that may reject valid values.
`check_value` is the complete check, and reports what is wrong and where.
"""

from collections import deque
from collections.abc import Collection
from dataclasses import fields, is_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from gc import get_referents
from itertools import chain, islice
from typing import Any, Final, cast
from uuid import UUID  # tidy-ok: the type only, no id is made here

from quorate.core.errors import LimitExceeded, UsageError

JSON_TYPES: Final[dict[str, tuple[type, ...]]] = {
    "null": (type(None),),
    "boolean": (bool,),
    "integer": (int,),
    "number": (int, float),
    "string": (str,),
    "array": (list, tuple),
    "object": (dict,),
}
"""The Python types of each type of JSON Schema."""

INT_BITS_MAX: Final = 4096
DECIMAL_DIGITS_MAX: Final = 1233
"""This many digits always fit in an integer of `INT_BITS_MAX` bits."""
VALUE_DEPTH_MAX: Final = 32
"""The maximum nesting of lists and dicts in a user's value. A CBOR tag uses one level or more."""
READ_DEPTH_MAX: Final = 48
"""The maximum nesting when decoding. It is higher because CRDTs wrap whole values."""
VALUE_ITEMS_MAX: Final = 1_000_000
ENCODED_BYTES_MAX: Final = 40 << 20
"""No larger value is encoded. Callers have lower limits, which they check on the exact size."""

SCALARS: Final = frozenset((str, bytes, bool, float, type(None)))
"""Types whose values need no inspection."""
FIXED_SIZE: Final = SCALARS - {str, bytes}
_SHORT_CHARS: Final = 24
"""The limit on items already bounds the size of such strings, so `fits` does not add them up."""
_LONG_COLUMN_ITEMS: Final = 32
_LEVELS: Final[dict[type, int]] = {
    **dict.fromkeys((*SCALARS, bytearray), 0),
    **dict.fromkeys((date, UUID, datetime), 1),
    Decimal: 3,
}
"""The most levels that a value of each type uses by itself, because the decoder counts tags."""
_KEYS: Final = SCALARS | {int, date, UUID}
"""Distinct keys of these types are still distinct after decoding."""
_BUILT_IN: Final = (str, bytes, int, float, list, tuple, dict, date, Decimal, UUID)
_UNDECLARED: Final = frozenset((*_LEVELS, int, list, tuple, dict))
_STRINGS: Final = (str, bytes, bytearray)
_COLLECTIONS: Final = (list, tuple, set, frozenset, deque)
_SETS: Final = frozenset((set, frozenset))
_CONVERTED: Final = _SETS | {frozendict}
_PLAIN_INT_BITS: Final = 64
_NO_LEVELS: Final = 1 << 10
_MINUTE: Final = timedelta(minutes=1)


def is_simple(value: object) -> bool:
    """Return whether the value is an immutable scalar that is certainly valid."""
    if type(value) is str:  # other strings may be invalid Unicode
        return value.isascii() and len(value) <= ENCODED_BYTES_MAX
    if type(value) is bytes:
        return len(value) <= ENCODED_BYTES_MAX
    return (
        value.bit_length() <= _PLAIN_INT_BITS if type(value) is int else type(value) in FIXED_SIZE
    )


def are_simple(values: tuple[object, ...]) -> bool:
    return is_simple(values[0]) if len(values) == 1 else all(map(is_simple, values))


def check_text(text: object, what: str = "a key") -> str:
    """Return `text` as a plain `str`, or raise `UsageError` unless UTF-8 can encode it.

    A member of an enum of strings becomes its value. The length is checked where it is stored.
    """
    if type(text) is str and text.isascii():
        return text
    if not isinstance(text, str):
        raise UsageError(f"{what} must be a string, not {text!r:.60}")
    try:
        text.encode()
    except UnicodeEncodeError as error:
        raise UsageError(f"{what} is not valid Unicode: {text[:60]!r}") from error
    return str.__str__(text)


def zero_if_passed(delay: Any) -> Any:
    """Return 0 for a negative delay, as `asyncio.sleep` treats it, and anything else unchecked."""
    return 0 if isinstance(delay, int | float) and delay < 0 else delay


def writable(text: str) -> str:
    """Escape invalid Unicode in a foreign error message, so that it can be sent and stored."""
    return text if text.isascii() else text.encode("utf-8", "backslashreplace").decode()


class SizeBudget:
    """What is left of the limits of one value.

    A small object graph can refer to one part many times, and then be huge once it is encoded. A
    walk therefore spends for the parts of a container before it collects them.
    """

    __slots__ = ("_items", "_size_bytes", "has_tuples")

    def __init__(self, visits_per_item: int = 1) -> None:
        self._items = visits_per_item * VALUE_ITEMS_MAX
        self._size_bytes = ENCODED_BYTES_MAX
        self.has_tuples = False
        """Whether the walk has met a tuple, which the codec must mark."""

    def spend(self, items: int, size_bytes: int = 0) -> bool:
        """Return True, or raise `LimitExceeded` if the budget is used up."""
        self._items -= items
        self._size_bytes -= size_bytes
        if self._items < 0:
            raise LimitExceeded(
                f"the value holds more than {VALUE_ITEMS_MAX} items, or contains itself: split it"
            )
        if self._size_bytes < 0:
            raise LimitExceeded(
                f"the value has more than {ENCODED_BYTES_MAX} bytes once it is encoded, and the "
                "highest limit is 32 MiB: split it, or keep it outside the cluster"
            )
        return True


def fits(
    value: object,
    depth_max: int,
    budget: SizeBudget | None = None,
    *,
    any_zone: bool = False,
    converted: set[type] | None = None,
) -> bool:
    """Return True if the value is certainly valid and plain. Otherwise, call `check_value`.

    A `budget` is charged for a value that fits, and may raise `LimitExceeded`. A datetime that is
    naive or has a named zone fits only with `any_zone`, because cbor2 cannot encode it unaided.
    With `converted`, sets, frozendicts and enum members fit too. It collects their classes, and
    `tuple`.
    """
    columns: list[tuple[list[Any], int]] = [([value], depth_max)]
    items = size_bytes = 0
    has_tuples = False
    for column, room in columns:  # it grows by the parts of each column
        if room < 0:
            return False
        # Most large values are tables, whose columns need no Python code for each item.
        if len(column) >= _LONG_COLUMN_ITEMS:
            kinds: set[type] = {*map(type, column)}
            if kinds <= FIXED_SIZE or (
                kinds == {int} and max(map(int.bit_length, column)) <= _PLAIN_INT_BITS
            ):
                continue
            if kinds == {str}:
                size_bytes += sum(map(len, column))
                continue
            if (
                converted is not None
                and len(kinds) == 1
                and Enum in type(cast(object, column[0])).__mro__
            ):
                converted |= kinds
                columns.append(([member._value_ for member in column], room - 1))
                continue
            if converted is not None and kinds <= _SETS:
                converted |= kinds
                if (items := items + sum(map(len, column))) > VALUE_ITEMS_MAX:
                    return False
                columns.append((list(chain.from_iterable(column)), room - 1))
                continue
            if kinds <= {list, tuple} or kinds == {dict}:
                has_tuples |= tuple in kinds
                if items + (count := sum(map(len, column))) > VALUE_ITEMS_MAX:
                    return False
                parts = get_referents(*column)  # without the keys, if they are all plain strings
                if len(parts) == count and (dict not in kinds or _have_short_keys(column)):
                    items, width = items + count, -(-count // len(column))
                    columns += [(parts[at::width], room - 1) for at in range(width)]
                    continue
        below: list[object] = []
        for item in column:
            kind: Any = type(item)  # pyright: ignore[reportUnknownVariableType]
            if kind is str:
                if len(item) > _SHORT_CHARS:
                    size_bytes += len(item)
            elif (kind is int and item.bit_length() <= _PLAIN_INT_BITS) or kind in FIXED_SIZE:
                continue
            elif kind is list or kind is tuple:
                if (items := items + len(item)) > VALUE_ITEMS_MAX:
                    return False
                below += item
                has_tuples |= kind is tuple
            elif kind is dict:
                if (items := items + len(item)) > VALUE_ITEMS_MAX:
                    return False
                below += item.values()
                for key in item:
                    if type(key) is not str:
                        if type(key) not in _KEYS or (items := items + 1) > VALUE_ITEMS_MAX:
                            return False
                        below.append(key)
                    elif len(key) > _SHORT_CHARS:
                        size_bytes += len(key)
            elif kind is bytes:
                size_bytes += len(item)
            elif kind is datetime and room and (item.tzinfo is UTC or any_zone):
                if item.tzinfo is not UTC and _has_fractional_offset(item):
                    return False
            elif converted is not None and (kind in _CONVERTED or Enum in kind.__mro__):
                converted.add(kind)
                parts = _converted_parts(item)
                if (items := items + len(parts)) > VALUE_ITEMS_MAX:
                    return False
                below += parts
            else:
                size_bytes += _own_bytes(item)
                if size_bytes > ENCODED_BYTES_MAX or not _fits_in_levels(item, room):
                    return False
        if below:
            columns.append((below, room - 1))
    if has_tuples:
        if converted is not None:
            converted.add(tuple)
        if budget is not None:
            budget.has_tuples = True
    return size_bytes <= ENCODED_BYTES_MAX and (budget is None or budget.spend(items, size_bytes))


def _converted_parts(item: Any) -> Any:
    kind: Any = item.__class__
    return item if kind in _SETS else [{**item} if kind is frozendict else item._value_]


def _have_short_keys(dicts: list[Any]) -> bool:
    keys = set[Any]().union(*dicts)
    return {*map(type, keys)} == {str} and max(map(len, keys)) <= _SHORT_CHARS


def _fits_in_levels(item: Any, room: int) -> bool:
    """Return whether a value of a less common type is certainly a valid scalar."""
    kind = type(cast(object, item))
    if kind is int:
        return room > 0 and item.bit_length() <= INT_BITS_MAX
    return _LEVELS.get(kind, _NO_LEVELS) <= room and not (
        (kind is datetime and is_odd_time(item)) or (kind is Decimal and _is_odd_number(item))
    )


def _own_bytes(item: object) -> int:
    """Return at most the encoded size of a scalar that can be long, and otherwise 0."""
    if isinstance(item, _STRINGS):
        return len(item)
    if isinstance(item, int):
        return item.bit_length() // 8
    return len(str(item)) // 4 if type(item) is Decimal else 0


def check_size(value: object, depth_max: int = VALUE_DEPTH_MAX) -> bool:
    """Raise `LimitExceeded` if a value of any types is too large to convert and encode.

    Returns whether the value is certainly valid and plain, as `fits` does with `any_zone`.
    The depth is exact only in `check_value`, because a root model adds no level once converted.
    """
    if fits(value, depth_max, any_zone=True):
        return True
    budget = SizeBudget()
    level: list[Any] = [value]
    for _ in range(2 * depth_max + 1):
        below: list[object] = []
        for item in level:
            parts = _all_parts(item, budget)
            budget.spend(len(parts), 0 if parts else _own_bytes(item))
            below += parts
        if not (level := below):
            return False
    check_value(value, depth_max)  # it names the path, unless that leads through a model
    raise LimitExceeded(f"the value is nested deeper than {depth_max} levels, or contains itself")


def _all_parts(item: Any, budget: SizeBudget) -> Collection[object]:
    """Return the items of a container or an object, and charge for the keys that are strings."""
    if type(item) in _LEVELS or type(item) is int:
        return ()
    if isinstance(item, dict | frozendict):
        mapping = cast("dict[object, object]", item)
        keys = [key for key in islice(mapping, VALUE_ITEMS_MAX) if type(key) is not str]
        budget.spend(0, sum(len(key) for key in mapping if type(key) is str))
        return [*keys, *mapping.values()] if keys else mapping.values()
    if isinstance(item, _COLLECTIONS):
        return cast("Collection[object]", item)
    kind: Any = type(cast(object, item))
    if is_model(kind):
        extra: dict[str, object] = item.model_extra or {}
        return [*map(item.__dict__.get, _stored_fields(kind)), *extra.values()]
    return [part for _, part in parts_of(item) or ()]


@lru_cache(maxsize=1024)
def _stored_fields(model: Any) -> list[str]:
    """Name the fields of a model. Cached properties and excluded fields are not stored."""
    return [name for name, field in model.model_fields.items() if not field.exclude]


def is_odd_time(item: datetime) -> bool:
    """Return whether cbor2 would mishandle the datetime's zone.

    It refuses a naive datetime, writes +00:00:30 as "Z:30", and loses an offset's microseconds and
    a zone's name.
    """
    if (offset := item.utcoffset()) is None or zone_name(item):
        return True
    return bool(offset.microseconds) or timedelta(0) < offset < _MINUTE


def zone_name(item: datetime | time) -> str:
    """Return the IANA name of a zone of `zoneinfo` or pytz, or "" for any other."""
    name = getattr(item.tzinfo, "key", None) or getattr(item.tzinfo, "zone", None)
    return name if type(name) is str and name.isascii() and name.isprintable() else ""


def has_naive_time(plain: Any) -> bool:
    """Return whether a plain value has a naive datetime."""
    kind: Any = type(plain)  # pyright: ignore[reportUnknownVariableType]
    if kind in (dict, list, tuple):
        return any(map(has_naive_time, (*plain.values(), *plain) if kind is dict else plain))
    return kind is datetime and plain.utcoffset() is None


def _is_odd_number(item: Decimal) -> bool:
    """Return whether the Decimal is not finite, is too long, or is negative zero."""
    sign, digits, exponent = item.as_tuple()
    return type(exponent) is not int or len(digits) > DECIMAL_DIGITS_MAX or bool(sign and not item)


def parts_of(item: object) -> list[tuple[str, object]] | None:
    """Return the (path, part) pairs of a declared type such as a dataclass, or else None.

    `core/values/typed` converts such values to plain ones.
    """
    if type(item) in _UNDECLARED:
        return None
    if isinstance(item, Enum):
        return [(".value", item.value)]
    if isinstance(item, set | frozenset):
        return [("{...}", child) for child in cast("set[object]", item)]
    if isinstance(item, frozendict):
        return [("", dict(cast("dict[object, object]", item)))]
    kind = type(item)
    if is_dataclass(kind):
        names = [field.name for field in fields(kind) if hasattr(item, field.name)]
        return [(f".{name}", getattr(item, name)) for name in names]
    # The parts of Pydantic's values are checked after Pydantic has serialised them.
    return [] if kind is timedelta or kind is time or is_pydantic(kind) else None


@lru_cache(maxsize=1024)
def is_model(kind: type[Any]) -> bool:
    """Return whether the class is a Pydantic model."""
    return hasattr(kind, "model_validate") and hasattr(kind, "model_fields")


def is_pydantic(kind: type[Any]) -> bool:
    """Whether Pydantic serialises its values: a model, or a type such as `HttpUrl`."""
    return hasattr(kind, "__get_pydantic_core_schema__") and not issubclass(kind, _BUILT_IN)


def is_plain(value: object) -> bool:
    """Return whether the value is certainly valid and contains no declared type."""
    return type(value) in SCALARS or fits(value, VALUE_DEPTH_MAX)


def check_value(value: object, depth_max: int = VALUE_DEPTH_MAX) -> bool:
    """Validate the value, and return whether it is plain.

    `core/values/typed` must convert a value that is not plain. Raises `UsageError` with the path of
    the first invalid part.
    """
    plain = True
    level: list[tuple[object, str]] = [(value, "value")]
    budget = SizeBudget()
    for room in range(depth_max, -1, -1):
        below: list[tuple[object, str]] = []
        for item, path in level:
            declared = parts_of(item)
            if declared is None:
                children = _children(item, path)
            else:
                plain = False
                children = [(child, path + place) for place, child in declared]
            if children:
                budget.spend(len(children))
                below += children
            if room < 3 and _levels(item) > room:
                raise LimitExceeded(
                    f"{path[:120]} is a {type(item).__name__} nested {depth_max - room} levels "
                    f"deep, and needs {_levels(item)} more itself; the limit is {depth_max}, so "
                    "flatten the value"
                )
        if not below:
            return plain
        level = below
    raise LimitExceeded(
        f"the value is nested deeper than {depth_max} levels, or contains itself, at "
        f"{level[0][1][:120]}: flatten it"
    )


def _levels(item: object) -> int:
    """Return the nesting levels that a valid scalar uses by itself."""
    if isinstance(item, int):
        return 0 if -1 << _PLAIN_INT_BITS <= item < 1 << _PLAIN_INT_BITS else 1
    if type(item) is Decimal:
        return 2 + _levels(int("".join(map(str, item.as_tuple().digits))))
    return _LEVELS.get(type(item), 0)


def _children(item: object, path: str) -> list[tuple[object, str]]:
    kind = type(item)
    if isinstance(item, str):
        try:
            item.encode()
        except UnicodeEncodeError as error:
            raise UsageError(f"{path} is a string that is not valid Unicode: {error}") from error
    elif isinstance(item, dict):
        mapping = cast("dict[object, object]", item)
        keys = [(key, f"key {path}[{key!r:.40}]") for key in mapping if type(key) is not str]
        return keys + [(child, f"{path}[{key!r:.40}]") for key, child in mapping.items()]
    elif isinstance(item, list | tuple):
        sequence = cast("list[object]", item)
        return [(child, f"{path}[{at}]") for at, child in enumerate(sequence)]
    elif isinstance(item, int):
        if item.bit_length() > INT_BITS_MAX:
            raise LimitExceeded(f"{path} is an integer of more than {INT_BITS_MAX} bits")
    elif kind is datetime:
        if _has_fractional_offset(instant := cast("datetime", item)):
            raise UsageError(
                f"{path} is a datetime with the UTC offset {instant.utcoffset()}: the offset must "
                "be whole seconds"
            )
    elif kind is Decimal:
        _check_number(cast("Decimal", item), path)
    elif kind not in _LEVELS and not isinstance(item, bytes | bytearray | float):
        raise UsageError(
            f"{path} is a {kind.__module__}.{kind.__qualname__}, which is not supported: use "
            "None, bool, int, float, str, bytes, list, tuple, dict, datetime, date, Decimal, "
            "UUID, a dataclass, an enum or a set of these"
        )
    return []


def _has_fractional_offset(item: datetime) -> bool:
    return (item.utcoffset() or _MINUTE).microseconds > 0


def _check_number(item: Decimal, path: str) -> None:
    if not item.is_finite():
        raise UsageError(
            f"{path} is the Decimal {item}: only finite Decimals are supported; use a float instead"
        )
    digits = len(item.as_tuple().digits)
    if digits > DECIMAL_DIGITS_MAX:
        raise LimitExceeded(
            f"{path} is a Decimal of {digits} digits: the limit is {DECIMAL_DIGITS_MAX}"
        )
