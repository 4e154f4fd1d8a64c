"""Values of types that programs declare: a dataclass, an enum, a set, a tuple, a Pydantic model.

The law of this file: what is stored or sent is plain (`fitting.py`); `as_plain` makes it so, and
`reader` makes of it again what a type says. A type that cannot be made of plain values has no
reader, and what is annotated with it stays as it is. The one home of msgspec.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import date, datetime
from decimal import Decimal
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast
from uuid import UUID  # tidy-ok: the type only, no id is made here

import msgspec
from msgspec import inspect as shapes

from quorate.core.errors import WrongType  # tidy-ok: errors lie below everything
from quorate.core.fitting import is_model  # tidy-ok: it knows what is made of what

if TYPE_CHECKING:
    import typing_extensions

    V = typing_extensions.TypeVar("V", default=Any)
    """What `type=` says; anything where it is left out."""
else:
    V = TypeVar("V")
T = TypeVar("T")
Reader = Callable[[Any], Any]
"""Makes the declared value of a plain one. Raises ValueError, which says what does not fit and
where."""

MISSING: Final = object()
"""In place of a value that is not there."""
_KEPT: Final = (bytes, bytearray, datetime, date, Decimal, UUID)
"""They are plain already."""
_MADE: Final = (
    *(shapes.EnumType, shapes.SetType, shapes.FrozenSetType, shapes.TupleType),
    *(shapes.VarTupleType, shapes.DataclassType, shapes.NamedTupleType, shapes.StructType),
    *(shapes.TimeDeltaType, shapes.TimeType),
)
"""Types whose values are not plain themselves."""


def as_plain(value: object) -> object:
    """What the value is made of: fields by name for a dataclass or a model, the value of an enum's
    member, a list for a set or a tuple. Raises TypeError for what is made of nothing plain."""
    try:
        return msgspec.to_builtins(
            value, builtin_types=_KEPT, enc_hook=_hook, order="deterministic"
        )
    except RecursionError as error:
        raise TypeError("it contains itself") from error


def read(value: object, wanted: type[T], what: str) -> T:
    """The plain value as the type says. Raises WrongType, which says `what` does not fit."""
    try:
        return _checked(value, wanted)
    except (ValueError, TypeError) as error:
        name = getattr(wanted, "__name__", str(wanted))
        raise WrongType(f"{what} is no {name}: {error}") from error


@lru_cache(maxsize=4096)
def reader(wanted: Any) -> Reader | None:
    """None where plain values stay as they are."""
    try:
        parts = list(_parts(shapes.type_info(wanted), set()))
    except Exception:  # an annotation may be anything
        return None
    if any(type(part) is shapes.CustomType and not is_model(part.cls) for part in parts):
        return None
    if not any(isinstance(part, _MADE) or type(part) is shapes.CustomType for part in parts):
        return None
    return lambda value: _checked(value, wanted)


def _checked(value: object, wanted: Any) -> Any:
    return msgspec.convert(value, wanted, builtin_types=_KEPT, dec_hook=_model)


def _parts(shape: shapes.Type, seen: set[int]) -> Iterator[shapes.Type]:
    """The shape and all that it is made of."""
    yield shape
    known = getattr(shape, "cls", None)
    if known is not None:
        if id(known) in seen:
            return
        seen.add(id(known))
    for name in ("item_type", "key_type", "value_type", "type"):
        below = getattr(shape, name, None)
        if isinstance(below, shapes.Type):
            yield from _parts(below, seen)
    for name in ("item_types", "types", "fields"):
        for below in getattr(shape, name, ()):
            inner = below.type if isinstance(below, shapes.Field) else below
            yield from _parts(cast("shapes.Type", inner), seen)


# --- what msgspec does not know -------------------------------------------------------------------


def _hook(value: object) -> object:
    """Of a model its fields; of an instance of a subclass what it is underneath."""
    if is_model(type(value)):
        return cast("Any", value).model_dump()
    for base in (str, int, float, bytes, bytearray, dict, list):
        if isinstance(value, base):
            return cast("Any", base)(value)
    raise TypeError(f"a {type(value).__qualname__} is made of nothing plain")


def _model(kind: type[Any], value: object) -> object:
    if is_model(kind):
        return kind.model_validate(value)
    raise TypeError(f"a {kind.__qualname__} is made of nothing plain")
