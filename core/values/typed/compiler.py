"""Compiles an annotation into the function that reads its values (`deserialize.py`)."""

import dataclasses
import typing
from collections import Counter, abc
from datetime import time
from enum import Enum
from functools import partial
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, NewType, Self, TypeVar, get_args, get_origin

import msgspec
from msgspec import inspect as shapes

from quorate.core.values.typed import deserialize
from quorate.core.values.typed.deserialize import Read
from quorate.core.values.typed.exact_types import class_check
from quorate.core.values.typed.round_trip import ATOMS
from quorate.core.values.typed.type_hints import (
    Hint,
    Scope,
    Unresolved,
    bound,
    class_hints,
    container_hint,
    deferred,
    is_special_form,
    scope_of,
    tuple_items,
)
from quorate.core.values.typed.zones import with_zoned_times
from quorate.core.values.value_checks import (
    VALUE_DEPTH_MAX,
    is_pydantic,
)

_QUALIFIERS: Final = ("Final", "Required", "NotRequired", "ReadOnly")
_SEQUENCES: Final = (abc.Sequence, abc.Collection, abc.Iterable)
_SETS: Final[dict[Any, Any]] = {set: set, frozenset: frozenset, abc.Set: set, abc.MutableSet: set}


class Compiler:
    """Compiles one annotation, and records what kinds of types it contains.

    Args:
        for_call: The annotation is that of a parameter or a result. Values of types that cannot be
            rebuilt are then passed on as they are, except for a dict that may stand for an object.
    """

    def __init__(self, *, for_call: bool) -> None:
        self._for_call = for_call
        self.converts = False
        """Whether any part is not plain."""
        self.is_vague = False
        """Whether a part may pass on the plain form of a declared value without being `Any`."""
        self.has_any = False
        self.may_have_enum = False
        self.unresolved: list[str] = []
        """The names that do not exist at run time."""
        self._beyond_msgspec = 0
        self._named: dict[object, Read] = {}

    def compile(self, hint: Hint) -> Read:
        """Return the reader of an annotation. Parts that msgspec reads correctly are left to it."""
        if isinstance(hint.annotation, str | typing.ForwardRef):
            key = hint.annotation, id(hint.scope.module), id(hint.scope.variables)
            return self._once(key, hint, lambda: self.compile(hint.evaluated()))
        before = self._beyond_msgspec
        read = self._compile(*hint)
        if before == self._beyond_msgspec and read is not deserialize.unchanged:
            if _msgspec_reads(hint.annotation):
                return deserialize.native(hint.annotation)
            self._beyond_msgspec += 1
        return read

    def _once(self, key: object, hint: Hint, build: abc.Callable[[], Read]) -> Read:
        """Compile a type that may refer to itself."""
        self._beyond_msgspec += 1
        if key not in self._named:
            # The closure also keeps `hint` alive, and with it the ids in the key.
            self._named[key] = lambda value, memo, _=hint: read(value, memo)
            read = build()
            return read
        return self._named[key]

    def _compile(self, annotation: Any, scope: Scope) -> Read:
        origin, arguments = get_origin(annotation) or annotation, get_args(annotation)
        if annotation is Any or annotation is object:
            self.has_any = True
            return deserialize.unchanged
        if annotation is None:
            return deserialize.native(None)
        if origin is Annotated:
            return self._annotated(arguments, scope)
        if is_special_form(annotation, *_QUALIFIERS):
            return self.compile(Hint(arguments[0], scope))
        if origin is typing.Union or origin is UnionType:
            return self._union(arguments, scope)
        if origin is Literal:
            if any(isinstance(one, Enum) for one in arguments):
                self.converts = self.may_have_enum = True
            return deserialize.choice(arguments)
        if isinstance(origin, type) and not isinstance(origin, Unresolved):
            return self._class(origin, annotation, scope)
        return self._indirect(origin, annotation, scope)

    def _indirect(self, origin: Any, annotation: Any, scope: Scope) -> Read:
        """Compile an annotation that stands for another type, such as an alias or a TypeVar."""
        self._beyond_msgspec += 1
        if isinstance(origin, NewType):
            return self.compile(Hint(origin.__supertype__, scope_of(origin, {})))
        if isinstance(origin, TypeVar):
            if origin in scope.variables:
                return self.compile(scope.variables[origin])
            if origin.__constraints__:
                return self._union(origin.__constraints__, scope_of(origin, {}))
            return self.compile(Hint(deferred(origin, "__bound__") or Any, scope_of(origin, {})))
        if origin is Self and scope.owner is not None:
            return self.compile(Hint(scope.owner, scope))
        if origin is typing.LiteralString:
            return deserialize.native(str)
        if type(origin).__name__ == "TypeAliasType":
            variables = bound(origin, get_args(annotation), scope)
            hint = Hint(deferred(origin, "__value__"), scope_of(origin, variables))
            return self._once(_key(origin, variables), hint, lambda: self.compile(hint))
        return self._unknown(origin, Hint(annotation, scope))

    def _unknown(self, kind: Any, hint: Hint) -> Read:
        self._beyond_msgspec += 1
        self.is_vague = True
        name = getattr(kind, "__name__", repr(kind))
        reason = f"a {name} cannot be rebuilt from plain values"
        if isinstance(kind, Unresolved):
            self.unresolved.append(name)
            reason = (
                f"the name {name!r} does not exist at run time: define or import it at module "
                "level, outside of `if TYPE_CHECKING:`"
            )
        if not self._for_call:
            return deserialize.instance(kind, reason)
        inner = Compiler(for_call=True)
        for argument in () if isinstance(kind, Unresolved) else get_args(hint.annotation):
            inner.compile(Hint(argument, hint.scope))
        may_mean_object = inner.converts or isinstance(kind, Unresolved)
        self.converts |= may_mean_object
        return deserialize.UnsupportedType(reason if may_mean_object else "")

    def _annotated(self, arguments: tuple[Any, ...], scope: Scope) -> Read:
        inner, *notes = arguments
        read, outer = self.compile(Hint(inner, scope)), get_origin(inner)
        limits = [note for note in notes if isinstance(note, msgspec.Meta)]
        if not limits or outer not in (list, dict):
            return read
        has_length = deserialize.native(Annotated[outer, *limits])
        return lambda value, memo: read(has_length(value, memo), memo)

    def _union(self, members: tuple[Any, ...], scope: Scope) -> Read:
        others = [one for one in members if one is not NoneType]
        converted, self.converts = self.converts, False
        reads = [self.compile(Hint(one, scope)) for one in others]
        self.is_vague |= self.converts and len(others) > 1
        self.converts |= converted
        name = " | ".join(getattr(one, "__name__", str(one)) for one in others)
        read = (
            deserialize.union(reads, name, prefer_plain=self._for_call) if reads[1:] else reads[0]
        )
        if len(others) == len(members):
            return read
        return lambda value, memo: None if value is None else read(value, memo)

    def _class(self, kind: type[Any], annotation: Any, scope: Scope) -> Read:
        if kind in ATOMS:
            return deserialize.native(kind)
        is_typed_dict = dict in kind.__mro__ and hasattr(kind, "__required_keys__")
        is_named_tuple = tuple in kind.__mro__ and hasattr(kind, "_fields")
        if issubclass(kind, Enum):
            self.converts = self.may_have_enum = True
            return (
                deserialize.native(kind) if _msgspec_reads(kind) else deserialize.choice(list(kind))
            )
        if is_typed_dict or is_named_tuple or dataclasses.is_dataclass(kind):
            self.converts |= not is_typed_dict
            variables = bound(kind, get_args(annotation), scope)
            build = self._named_tuple if is_named_tuple else self._dataclass
            if is_typed_dict:
                build = partial(self._typed_dict, scope_of(kind, variables))
            key, hint = _key(kind, variables), Hint(annotation, scope)
            return self._once(key, hint, lambda: build(kind, class_hints(kind, variables)))
        return self._container(kind, annotation, scope) or self._leaf(kind, annotation, scope)

    def _container(self, kind: type[Any], annotation: Any, scope: Scope) -> Read | None:
        hint = Hint(annotation, scope)
        if kind is tuple:
            self.converts = True
            return self._tuple(hint)
        if kind in _SETS:
            self.converts = True
            return deserialize.collection(_SETS[kind], self.compile(hint.argument(0)))
        if kind in _SEQUENCES:
            self._beyond_msgspec += 1  # it would turn a tuple into a list
            return deserialize.collection(None, self.compile(hint.argument(0)))
        if hasattr(kind, "__orig_bases__"):
            hint = container_hint(hint, kind)
        if kind is abc.MutableSequence or issubclass(kind, list):
            return deserialize.collection(list, self.compile(hint.argument(0)))
        if kind in (abc.Mapping, abc.MutableMapping) or issubclass(kind, dict | frozendict):
            make: Any = frozendict if issubclass(kind, frozendict) else dict
            self.converts |= make is frozendict
            item = Hint(Any, scope) if kind is Counter else hint.argument(1)
            return deserialize.mapping(make, self.compile(hint.argument(0)), self.compile(item))
        return None

    def _tuple(self, hint: Hint) -> Read:
        items = tuple_items(hint)
        reads = [self.compile(item) for item, _ in items]
        if [item.annotation for item, _ in items] != list(get_args(hint.annotation)[: len(items)]):
            self._beyond_msgspec += 1  # it knows no unpacking
        repeated = next((at for at, (_, repeats) in enumerate(items) if repeats), None)
        if repeated is None:
            return deserialize.row(lambda *parts: parts, reads, len(reads))
        if len(reads) == 1:
            return deserialize.collection(tuple, reads[0])
        return deserialize.variadic_row(reads, repeated)

    def _leaf(self, kind: type[Any], annotation: Any, scope: Scope) -> Read:
        # `EmailStr` and the like only mark a plain value, and have no instances of their own.
        if is_pydantic(kind) and kind.__init__ is not object.__init__:
            self.converts = self.may_have_enum = True
            self._beyond_msgspec += 1
            return deserialize.pydantic(annotation)
        if kind is time:
            self.converts = True
            self._beyond_msgspec += 1
            read = deserialize.native(kind)
            return lambda value, memo: read(with_zoned_times(value), memo)
        if _msgspec_reads(kind) or issubclass(kind, msgspec.Struct):  # such as `timedelta`
            self.converts = True
            return deserialize.native(kind)
        for base in (str, int, float, bytes):
            if issubclass(kind, base):
                return deserialize.native(base)
        return self._unknown(kind, Hint(annotation, scope))

    def _typed_dict(self, scope: Scope, kind: Any, hints: dict[str, Hint]) -> Read:
        required = set[str](kind.__required_keys__)
        for name, hint in hints.items():  # `typing` misses these in annotations that are strings
            annotation = hint.evaluated().annotation
            if is_special_form(annotation, "NotRequired"):
                required.discard(name)
            elif is_special_form(annotation, "Required"):
                required.add(name)
        items = {name: self.compile(hint) for name, hint in hints.items()}
        extra = getattr(kind, "__extra_items__", typing.NoExtraItems)
        has_extra = type(extra) is not type(typing.NoExtraItems) and extra is not typing.Never
        others = self.compile(Hint(extra, scope)) if has_extra else None
        return deserialize.typed_dict(items, sorted(required), others)

    def _named_tuple(self, kind: Any, hints: dict[str, Hint]) -> Read:
        items = [self.compile(hints.get(name, Hint(Any, Scope()))) for name in kind._fields]
        read = deserialize.row(kind, items, len(items) - len(kind._field_defaults))
        return deserialize.native_first(kind, read) if class_check(kind, VALUE_DEPTH_MAX) else read

    def _dataclass(self, kind: Any, hints: dict[str, Hint]) -> Read:
        items = {one.name: self.compile(hints[one.name]) for one in dataclasses.fields(kind)}
        init_only = [
            name
            for name, one in kind.__dataclass_fields__.items()
            if one._field_type.name == "_FIELD_INITVAR"  # dataclasses has no public way to ask
        ]
        read = deserialize.dataclass(kind, items, init_only)
        is_validated = "__pydantic_validator__" in vars(kind)
        return deserialize.pydantic_dataclass(kind, read) if is_validated else read


def _key(generic: Any, variables: dict[Any, Hint]) -> object:
    """Identify a generic type with its arguments, so that `Tree[T]` inside `Tree` is recognised."""
    arguments: list[object] = []
    for annotation, scope in variables.values():
        is_open = bool(getattr(annotation, "__parameters__", ()))
        try:
            arguments.append((hash(annotation), annotation, id(scope) if is_open else 0))
        except TypeError:
            arguments.append(id(annotation))
    return generic, *arguments


def _msgspec_reads(annotation: Any) -> bool:
    try:
        return not isinstance(shapes.type_info(annotation), shapes.CustomType)
    except Exception:  # an annotation may be anything
        return False
