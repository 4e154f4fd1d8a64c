"""Finds where a value that was read back differs from the value that was given.

`==` is not enough: it fails for NaN and for dataclasses without `__eq__`, it ignores fields with
`compare=False`, and it does not say where the difference is. Messages name types and never show
values, which may be secrets.
"""

from collections.abc import Callable
from dataclasses import fields, is_dataclass
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from typing import Any, Final, NamedTuple
from uuid import UUID  # tidy-ok: the type only, no id is made here

from quorate.core.values.typed import pydantic_support
from quorate.core.values.value_checks import (
    SCALARS,
    is_model,
)

KEPT: Final = (bytes, bytearray, datetime, date, Decimal, UUID)
"""Types that msgspec must not convert to or from strings, because they are plain already."""
ATOMS: Final = SCALARS | {int, *KEPT}
"""Plain types without parts."""
PLAIN: Final = ATOMS | {list, tuple, dict}
_ABSENT: Final = object()
class_of: Callable[[object], type[Any]] = type
"""Like `type`, with a result that type checkers know."""


class Tolerance(NamedTuple):
    """The conversions that are not differences. An annotation may make a tuple a list."""

    flattened: bool = False
    """A declared value may come back in its plain form, as `Any` asks for."""
    flattened_fields: bool = False
    """The same, in the fields of dataclasses and models."""
    built: bool = True
    """A plain value may come back as the type that its annotation names."""


def difference(given: Any, back: Any, allowed: Tolerance) -> str | None:
    """Describe the first difference, starting with its path, or return None."""
    found = _difference(given, back, allowed)
    return found and f"${found}"


def _difference(given: Any, back: Any, allowed: Tolerance) -> str | None:
    if given is back:
        return None
    kind, other = class_of(given), class_of(back)
    if kind in ATOMS and kind is other:
        return None if given == back or (given != given and back != back) else _changed(given, back)
    if isinstance(given, Enum) and back is None:  # it cannot be told from a missing value
        return _changed(given, back)
    if kind not in PLAIN and other in PLAIN and allowed.flattened:
        return None
    if is_model(kind) or is_dataclass(kind):
        return _in_object(given, back, allowed)
    if _are(given, back, (list, tuple)):
        if hasattr(given, "_fields") and kind is not other:
            return _changed(given, back)
        return _in_sequence(given, back, allowed)
    if _are(given, back, (dict, frozendict)):
        return _in_mapping(given, back, allowed)
    return None if _is_equivalent(given, back, allowed) else _changed(given, back)


def _are(given: object, back: object, kinds: type[Any] | tuple[type[Any], ...]) -> bool:
    return isinstance(given, kinds) and isinstance(back, kinds)


def _is_equivalent(given: Any, back: Any, allowed: Tolerance) -> bool:
    kind, other = class_of(given), class_of(back)
    if _are(given, back, Enum):
        return kind is other and given == back
    if given == back:
        return True
    if not allowed.built or (kind is int and other is float):  # the float lost digits
        return False
    if kind in (set, frozenset) and other in (set, frozenset):
        return len(given) == len(back) and PLAIN.issuperset(map(class_of, given))
    return kind in PLAIN or (other not in PLAIN and isinstance(given, dict | list))


def _in_object(given: Any, back: Any, allowed: Tolerance) -> str | None:
    kind = class_of(given)
    if pydantic_support.origin(kind) is not pydantic_support.origin(class_of(back)):
        return _changed(given, back)
    # Pydantic has validated the fields of a model already, so a conversion now is a change.
    _, flattened, built = allowed
    inside = Tolerance(flattened, flattened, built and not is_model(kind))
    ours, theirs = map(pydantic_support.state_of if is_model(kind) else _fields_of, (given, back))
    for name in ours | theirs:
        if name not in ours or name not in theirs:
            return f".{name} would be {'lost' if name in ours else 'added'}"
        if found := _difference(ours[name], theirs[name], inside):
            return f".{name}{found}"
    return None


def _fields_of(value: Any) -> dict[str, object]:
    return {one.name: getattr(value, one.name, _ABSENT) for one in fields(value)}


def _in_sequence(given: Any, back: Any, allowed: Tolerance) -> str | None:
    if len(given) != len(back):  # a named tuple may gain its defaults
        gained = allowed.built and len(given) < len(back) and class_of(back) not in PLAIN
        if not gained:
            return f" would have {len(back)} items instead of {len(given)}"
    for at, (ours, theirs) in enumerate(zip(given, back, strict=False)):
        if found := _difference(ours, theirs, allowed):
            return f"[{at}]{found}"
    return None


def _in_mapping(given: Any, back: Any, allowed: Tolerance) -> str | None:
    if len(given) != len(back):
        return f" would have {len(back)} keys instead of {len(given)}"
    for key, ours in given.items():
        if key in back:
            if found := _difference(ours, back[key], allowed):
                return f"[{key!r:.40}]{found}"
        elif not (allowed.built if class_of(key) in PLAIN else allowed.flattened):
            return f" would lose the key {key!r:.40}"
    return None


def _changed(given: object, back: object) -> str:
    ours, theirs = type(given), type(back)
    if ours is theirs:
        return f" would come back as a different {ours.__name__}"
    return f" is a {ours.__name__} and would come back as a {theirs.__name__}"
