"""The types from which requests and responses are built, and the reflection of their fields.

A field of a request is annotated as `Annotated[type, "description", markers...]`. It travels in the
path if the route names it. Otherwise it travels in the query of a GET or DELETE, and in the JSON
body of other methods. A marker overrides that. `| None` means that a field may be omitted.
"""

from functools import cache, cached_property
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, Union, cast, get_args, get_origin

import msgspec
from msgspec import UNSET, Meta, Struct

from quorate.core.errors import UsageError

LIST_ITEMS_MAX: Final = 1000

QUERY: Final = object()
"""Marks a field of a POST or PUT that travels in the query."""
BODY: Final = object()
"""Marks the field that is the whole body."""
RAW: Final = object()
"""Marks a `BODY` field that takes a body of type application/octet-stream as bytes."""
NULLABLE: Final = object()
"""Marks a field for which JSON null is accepted, and means the same as omitting the field."""
CAPPED: Final = object()
"""Marks a page size. A larger one than `LIST_ITEMS_MAX` is lowered instead of refused."""


class Header(Struct, frozen=True):
    """Marks a field that travels in an HTTP header.

    With `returned`, the response's field of the same name is sent back in that header.
    """

    name: str
    returned: bool = False


Word = Annotated[str, Meta(min_length=1)]
Count = Annotated[int, Meta(ge=0)]
Positive = Annotated[int, Meta(ge=1)]
Amount = Annotated[float, Meta(ge=0)]
Seconds = Annotated[float, Meta(gt=0)]
Time = Annotated[float, Meta(description="Seconds since 1970")]
LeaseId = Annotated[str, Meta(pattern="^[0-9]{1,19}$")]
"""A string, because JSON parsers round numbers above 2**53."""
_TAGGED = 'Any JSON value. Other types are tagged, as in {"$bytes": base64} or {"$date": ...}'
Value = Annotated[Any, Meta(description=_TAGGED)]
Consistency = Annotated[Literal["strong", "session", "eventual"], Meta(title="Consistency")]
ChosenDelivery = Annotated[
    Literal["exactly_once", "at_least_once"] | None,
    "For work that has stopped at a call which may be a repeat: the delivery of its plain calls",
]
Object = dict[str, Any]
Limit = Annotated[Positive, "Maximum number of results", CAPPED]
After = Annotated[str, "The `after` value of the previous page"]
_UNANSWERED = "Hosts whose part is missing, because they are unreachable"
Unanswered = Annotated[list[str], Meta(description=_UNANSWERED)]


class Empty(Struct):
    """The request of an operation that has no parameters."""


class Field(Struct, frozen=True, dict=True):
    """One field of a request."""

    attribute: str
    name: str
    """The name in a query, a JSON body or a header."""
    where: Literal["path", "query", "header", "body", "whole body"]
    type: Any
    """The annotation, without `| None` unless the field is `NULLABLE`."""
    about: str
    required: bool
    default: Any
    markers: tuple[object, ...]

    @cached_property
    def kind(self) -> Any:
        """The type without its constraints, such as `int` or `Literal["a", "b"]`."""
        return _bare(_without_none(_bare(self.type)))

    @property
    def choices(self) -> tuple[str, ...]:
        """The values of a `Literal`. The empty string is accepted, but never advertised."""
        return tuple(filter(None, get_args(self.kind))) if get_origin(self.kind) is Literal else ()

    @cached_property
    def is_returned(self) -> bool:
        return any(isinstance(one, Header) and one.returned for one in self.markers)

    def checked(self, value: Any) -> Any:
        """Return `value` if it has this field's type. Raises `UsageError`.

        The value is not converted, so that an integer is not stored as a float.
        """
        try:
            if self.kind is not Any:
                msgspec.convert(value, self.type)
        except msgspec.ValidationError as error:
            why = f"expected one of {', '.join(self.choices)}" if self.choices else error
            raise UsageError(f"{self.name}={value!r:.60}: {why}") from error
        return min(value, LIST_ITEMS_MAX) if CAPPED in self.markers else value


@cache
def fields_of(request: type[Struct], method: str, path: str) -> tuple[Field, ...]:
    """Return the fields of a request type, with the place of each on the given route."""
    return tuple(_field(one, method, path) for one in msgspec.structs.fields(request))


def _field(info: msgspec.structs.FieldInfo, method: str, path: str) -> Field:
    hint = info.type
    name = info.encode_name
    bare = _bare(hint)
    present = _without_none(bare)
    inner = getattr(present, "__metadata__", ()) if present is not bare else ()
    outer = getattr(hint, "__metadata__", ())
    markers: tuple[object, ...] = (*inner, *outer)
    if header := next((one for one in markers if isinstance(one, Header)), None):
        where = "header"
        name = header.name
    elif f"{{{name}}}" in path or f"{{{name}+}}" in path:
        where = "path"
    elif BODY in markers:
        where = "whole body"
    else:
        where = "query" if QUERY in markers or method in ("GET", "DELETE") else "body"
    if present is not bare and NULLABLE not in markers:
        hint = Annotated[present, *outer] if outer else present
    about = next((one for one in reversed(markers) if isinstance(one, str)), "")
    default = None if info.default is msgspec.NODEFAULT else info.default
    return Field(info.name, name, where, hint, about, info.required, default, markers)


def _bare(hint: Any) -> Any:
    return hint.__origin__ if get_origin(hint) is Annotated else hint


def _without_none(hint: Any) -> Any:
    if get_origin(hint) not in (Union, UnionType) or NoneType not in get_args(hint):
        return hint
    return cast("Any", Union)[tuple(one for one in get_args(hint) if one is not NoneType)]


def plain(response: Any) -> Any:
    """Replace each struct in a response by a dict, without the fields that are `UNSET`."""
    if isinstance(response, Struct):
        pairs = zip(
            cast("Any", response).__struct_encode_fields__,
            msgspec.structs.astuple(response),
            strict=True,
        )
        return {name: plain(value) for name, value in pairs if value is not UNSET}
    items: Any = response
    if isinstance(response, list) and items and isinstance(items[0], Struct):
        return [plain(item) for item in items]
    return items


class Id(Struct):
    id: str


class Named(Struct):
    name: str


class PageRequest(Struct):
    after: After = ""
    limit: Limit = LIST_ITEMS_MAX
