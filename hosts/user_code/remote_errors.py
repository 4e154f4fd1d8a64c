"""Carries a program's exceptions between processes."""

import sys
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from inspect import getattr_static
from types import BuiltinFunctionType, MemberDescriptorType
from typing import Any, Final, TypeGuard, cast

from quorate.core.errors import AgentError, QuorateError
from quorate.core.system.lazy_imports import load_lazily_imported
from quorate.core.telemetry.usage_warnings import is_library, warn_once
from quorate.core.values import codec, typed
from quorate.core.values.typed.type_hints import class_hints, function_hints
from quorate.core.values.value_checks import is_plain, writable

# --------------------------------------------------------------------------------------------------
# Encodes the attributes of an exception, and sets them on the rebuilt one.
#
# Each attribute is encoded by itself, so one that is too large or cannot be encoded costs no other.

ATTRIBUTES_BYTES_MAX: Final = 64 * 1024
ARGS: Final = "args"
VALIDATION: Final = "__validation__"
"""The pseudo-attribute with the contents of a Pydantic `ValidationError`."""
_GROUP_FIELDS: Final = ("message", "exceptions")


def attributes_of(error: BaseException, *, skip: Collection[str]) -> dict[str, Any]:
    """Return the attributes of `error` that are worth encoding, slots and `errno` included."""
    found = dict(vars(error))
    for name, slot in _slots(type(error)).items():
        with suppress(AttributeError):  # an empty slot
            value = slot.__get__(error)
            if value is not None or slot.__objclass__.__module__ != "builtins":
                found[name] = value
    if isinstance(error, AttributeError):
        found.pop("obj", None)  # any object of the program
    if is_validation_error(type(error)):
        with suppress(Exception):  # then it arrives as a `ValueError`
            found[VALIDATION] = _validation_of(error)
    # A private object would arrive as a dict, where the class's own code does not expect one.
    return {
        name: value
        for name, value in found.items()
        if name not in skip and (not str(name).startswith("_") or is_plain(value))
    }


def encode_attributes(attributes: dict[str, Any]) -> bytes:
    """Encode as many attributes as fit into `ATTRIBUTES_BYTES_MAX`, the smallest first."""
    encoded: list[bytes] = []
    for name, value in attributes.items():
        with suppress(Exception):  # a model's serializer can raise anything
            if not isinstance(value, str | bytes) or len(value) < ATTRIBUTES_BYTES_MAX:
                encoded.append(codec.encode_value({name: value}))
    kept: dict[str, Any] = {}
    room = ATTRIBUTES_BYTES_MAX
    for data in sorted(encoded, key=len):
        if (room := room - len(data)) >= 0:
            kept |= codec.decode_value(data)
    return codec.recode(kept) if kept else b""


def decode_attributes(data: object) -> dict[str, Any]:
    """Return what `encode_attributes` was given, or nothing if `data` is malformed."""
    with suppress(codec.Malformed):
        if type(data) is bytes and data and type(found := codec.decode_value(data)) is dict:
            named = cast("dict[object, Any]", found).items()
            return {name: value for name, value in named if type(name) is str}
    return {}


def set_attributes(error: BaseException, attributes: dict[str, Any]) -> None:
    """Set attributes as their annotations declare them, without calling `__setattr__`."""
    slots, readers = _slots(type(error)), _readers(type(error))
    for name, value in attributes.items():
        if name in readers:
            with suppress(Exception):  # it does not fit its annotation, and stays plain
                value = readers[name](value)
        if name in slots:
            with suppress(AttributeError, TypeError, OverflowError):  # read-only, or another type
                slots[name].__set__(error, value)
        elif name == "__notes__" or not (name.startswith("__") or hasattr(BaseException, name)):
            vars(error)[name] = value


@lru_cache(maxsize=1024)
def _slots(kind: type[BaseException]) -> dict[str, MemberDescriptorType]:
    return {
        name: slot
        for base in reversed(kind.__mro__)
        for name, slot in vars(base).items()
        if type(slot) is MemberDescriptorType and not name.startswith("__")
        if base is not BaseExceptionGroup or name not in _GROUP_FIELDS
    }


@lru_cache(maxsize=1024)
def _readers(kind: type[BaseException]) -> dict[str, typed.Reader]:
    """Return the readers of attributes that are annotated in a class or in its `__init__`."""
    found: dict[str, typed.Reader] = {}
    for base in reversed(kind.__mro__):
        if base.__module__ == "builtins" or base.__module__.startswith("quorate.core."):
            continue
        with suppress(Exception):  # annotations can be anything
            for name, hint in {**function_hints(base.__init__), **class_hints(base, {})}.items():
                if (reader := typed.reader(hint)) is not None:
                    found[name] = reader
    return found


# --- Pydantic's ValidationError, which keeps its contents in native code --------------------------


def is_validation_error(kind: type) -> bool:
    pydantic_core = sys.modules.get("pydantic_core")
    return pydantic_core is not None and issubclass(kind, pydantic_core.ValidationError)


def _validation_of(error: Any) -> list[Any]:
    lines: list[dict[str, Any]] = error.errors(include_url=False, include_context=False)
    inputs = [one["input"] if is_plain(one["input"]) else None for one in lines]
    if not encode_attributes({VALIDATION: [inputs, inputs]}):  # they may take half of the room
        inputs = [None] * len(lines)
    pairs = zip(lines, inputs, strict=True)
    return [
        error.title,
        [[one["type"], one["msg"], list(one["loc"]), given] for one, given in pairs],
    ]


def new_validation_error(kind: Any, title: str, lines: Iterable[list[Any]]) -> Any:
    """Return an instance of `kind`, a subclass of `ValidationError`, with these errors."""
    custom = sys.modules["pydantic_core"].PydanticCustomError
    details = [
        {"type": custom(name, message), "loc": tuple(place), "input": given}
        for name, message, place, given in lines
    ]
    return kind.from_exception_data(title, details)


# --------------------------------------------------------------------------------------------------
# Names the classes of an exception, and finds them again in the receiving process.
#
# Invariants: a name from a peer or a journal imports only what the program has imported lazily, and
# no constructor or `__init_subclass__` of the program runs to rebuild an exception.

CLASSES_MAX: Final = 32
"""How many of an exception's classes are named."""
NAMESAKES_MAX: Final = 16
"""How many classes with one name are used. A function or a factory can define many."""
_NEVER: Final = (StopIteration, StopAsyncIteration)
"""These would end the caller's loops."""


def class_name(kind: type) -> str:
    """Return the qualified name of a class, without the module for a built-in one."""
    module = kind.__module__
    return kind.__qualname__ if module == "builtins" else f"{module}.{kind.__qualname__}"


def class_names(kind: type[BaseException]) -> list[str]:
    """Return the names of an exception class and its bases, most specific first."""
    named = [one for one in kind.__mro__ if _is_exception(one) and one is not Exception]
    return [writable(class_name(one)) for one in named[:CLASSES_MAX]]


def find_classes(names: Sequence[str], base: type[QuorateError]) -> list[type[Exception]]:
    """Return the classes in this process that `class_names` named, most specific first.

    Args:
        names: Qualified names. Unknown ones are skipped.
        base: The quorate error that the exception travels as. No name can make it another one.
    """
    found: list[type[Exception]] = [Exception]
    for name in reversed(names[:CLASSES_MAX]):
        kind = _by_name(name) or (_by_name(name) if load_lazily_imported(name) else None)
        found += [kind] if kind is not None and kind not in found else _by_descent(name, found)
    return [
        one
        for one in reversed(found)
        if not issubclass(one, _NEVER) and (issubclass(one, base) or not _is_own(one))
    ]


def _by_name(name: str) -> type[Exception] | None:
    parts = name.split(".")
    for cut in range(len(parts) - 1, -1, -1):
        found: object = sys.modules.get(".".join(parts[:cut]) or "builtins")
        if found is None:
            continue
        for part in parts[cut:]:
            found = getattr_static(found, part, None)  # a module's `__getattr__` may import
        return found if _is_exception(found) else None
    return None


def _by_descent(name: str, bases: list[type[Exception]]) -> list[type[Exception]]:
    """Find classes that their module does not export, such as those defined in a function."""
    found = {
        one: None
        for base in bases
        for one in type.__subclasses__(base)
        if name.endswith(one.__qualname__) and class_name(one) == name and one not in bases
        if all(parent in bases for parent in one.__bases__ if _is_exception(parent))
    }
    return list(found)[-NAMESAKES_MAX:]


def _is_exception(found: object) -> TypeGuard[type[Exception]]:
    is_class = issubclass(type(found), type)  # `isinstance` would evaluate a lazy proxy
    return is_class and issubclass(cast(type, found), Exception)


def _is_own(kind: type) -> bool:
    return issubclass(kind, QuorateError)


# --------------------------------------------------------------------------------------------------
# Keeps the class and the attributes of a program's exception across a call or a step.
#
# The exception travels as a quorate error, mostly `AgentError`, with details: the names of its
# classes and its attributes. The receiver raises an instance of a generated class that inherits
# from that quorate error and from each of these classes that it has, so `except` finds it as any of
# them.

GROUP_MEMBERS_MAX: Final = 64
"""How many members of one exception group are kept."""
GROUP_DEPTH_MAX: Final = 8
_AGENT_ERROR_FIELDS: Final = ("type", "text", "traceback")
_ENVELOPE_FIELDS: Final = ("outcome", "leader", "host", "epoch", "request_id", "run", "present")
"""Attributes of quorate's errors that travel by themselves, or mean nothing on another host."""
_ARGS_SLOT: Final = vars(BaseException)[ARGS]
"""Bypasses a class's own `args` property or `__setattr__`."""
_ORIGIN: Final = "__quorate_origin__"
"""The attribute of a rebuilt exception with the error that it traveled as, and its class names."""
_MESSAGE: Final = "__group_message__"
"""The pseudo-attribute with the message of an exception group."""


class _Rebuilt(Exception):
    """The first base of every generated class. It hides methods that could need lost attributes."""

    def __init_subclass__(cls) -> None:
        """Keep the generated class out of the program's subclass registries and checks."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        """Also accept the arguments of a group's `derive` and of Pydantic, which `__new__` uses."""
        if len(args) == 1:
            super().__init__(*args, **kwargs)
        elif args:
            vars(self)["text"] = str(args[0])

    def __str__(self) -> str:
        origin = vars(self).get(_ORIGIN)
        return BaseException.__str__(self) if origin is None else str(origin[0])

    def __repr__(self) -> str:
        return f"{type(self).__name__}({str(self)!r})"

    def __reduce__(self) -> str | tuple[Any, ...]:
        if _ORIGIN not in vars(self):  # the program made it, with `type(error)(...)`
            return BaseException.__reduce__(self)
        return rebuilt, (vars(self)[_ORIGIN][0], details_of(self), members_of(self))


def details_of(error: BaseException) -> dict[str, Any]:
    """Return what `rebuilt` needs to restore the classes and the attributes of `error`."""
    is_wrapped = isinstance(error, AgentError) or not isinstance(error, QuorateError)
    kind, origin = type(error), vars(error).get(_ORIGIN)
    is_generated = issubclass(kind, _Rebuilt)
    is_own = not is_generated and kind.__module__.startswith("quorate.")
    if is_own and isinstance(error, QuorateError):
        return _own_details(error)
    if not isinstance(error, QuorateError) and not is_library(kind.__module__):
        _warn_of_hidden_attributes(error)
    attributes = attributes_of(error, skip=(_ORIGIN, *(_AGENT_ERROR_FIELDS if is_wrapped else ())))
    if isinstance(error, BaseExceptionGroup):
        attributes[_MESSAGE] = error.message
    else:
        attributes[ARGS] = list(_ARGS_SLOT.__get__(error))
    # The first two classes of a generated one are itself and `_Rebuilt`.
    names = origin[1] if origin else class_names(kind)[2 if is_generated else 0 :]
    return {"classes": names, "attributes": encode_attributes(attributes)}


def _warn_of_hidden_attributes(error: BaseException) -> None:
    for name in _AGENT_ERROR_FIELDS:
        with suppress(Exception):  # it has no such attribute, or the program's property fails
            if getattr(error, name) not in (None, str(error)):
                kind = class_name(type(error))
                warn_once(
                    ("hidden attribute", kind, name),
                    f"the attribute {name!r} of {kind} does not reach the caller, which gets "
                    f"AgentError.{name} in its place: rename the attribute",
                )


def _own_details(error: QuorateError) -> dict[str, Any]:
    """A class of quorate needs no names, but may have attributes such as `retry_after`."""
    attributes = {
        name: value
        for name, value in vars(error).items()
        if name not in _ENVELOPE_FIELDS and name not in _AGENT_ERROR_FIELDS and is_plain(value)
    }
    return {"attributes": encode_attributes(attributes)} if attributes else {}


def members_of(error: BaseException) -> list[BaseException]:
    """Return the members of an exception group, one of each class first if there are too many."""
    if not isinstance(error, BaseExceptionGroup):
        return []
    members = list(cast("BaseExceptionGroup[BaseException]", error).exceptions)
    if len(members) > GROUP_MEMBERS_MAX:
        first = {type(one): at for at, one in reversed(list(enumerate(members)))}
        order = sorted(range(len(members)), key=lambda at: first[type(members[at])] != at)
        members = [members[at] for at in sorted(order[:GROUP_MEMBERS_MAX])]
    return members


def rebuilt(
    error: QuorateError, details: Mapping[str, Any], members: Sequence[BaseException] = ()
) -> QuorateError:
    """Return `error` with the classes and the attributes of the exception that it stands for.

    Args:
        error: The quorate error that the exception traveled as.
        details: The result of `details_of`. An error that 0.1.0 stored can lack the class names.
            Malformed parts are ignored.
        members: The rebuilt members, if the exception is a group.
    """
    attributes, class_names = decode_attributes(details.get("attributes")), details.get("classes")
    has_names = type(class_names) is list
    if has_names:
        names = [one for one in cast("list[object]", class_names) if type(one) is str]
    else:
        names = [error.type] if isinstance(error, AgentError) else []
    kinds = find_classes(names, type(error))
    # A class that cannot be inherited from or instantiated gives way to its bases.
    for at in range(len(kinds) if has_names else len(kinds) - 1):
        with suppress(Exception):
            found = _instance(_combined(type(error), tuple(kinds[at:])), attributes, members)
            break
    else:
        found = error
    args = attributes.pop(ARGS, None)
    if found is not error:
        vars(found).update(vars(error), **{_ORIGIN: (error, names)})
        if BaseExceptionGroup not in found.__class__.__mro__:  # a group has its members there
            _ARGS_SLOT.__set__(found, args if type(args) is list else error.args)
    if isinstance(error, AgentError):
        attributes = {k: v for k, v in attributes.items() if k not in _AGENT_ERROR_FIELDS}
    set_attributes(found, attributes)
    return found


@lru_cache(maxsize=1024)
def _combined(base: type[QuorateError], kinds: tuple[type[Exception], ...]) -> Any:
    """Generate the class that inherits from all of these. Raises `TypeError` if none can."""
    every = dict.fromkeys((base, *kinds))
    leaves = [one for one in every if not any(one in other.__mro__[1:] for other in every)]
    body: dict[str, Any] = {"__module__": leaves[0].__module__, "__qualname__": leaves[0].__name__}
    if base is AgentError:  # hides properties and slots with these names
        body |= dict.fromkeys(_AGENT_ERROR_FIELDS, "")
    return type(leaves[0].__name__, (_Rebuilt, *leaves), body)


def _instance(kind: Any, attributes: dict[str, Any], members: Sequence[BaseException]) -> Any:
    """Create an instance with the built-in `__new__`, so that no constructor needs arguments."""
    if is_validation_error(kind):
        return new_validation_error(kind, *attributes[VALIDATION])
    native: Any = kind
    while not isinstance(vars(cast(object, native)).get("__new__"), BuiltinFunctionType):
        native = native.__base__
    if issubclass(kind, BaseExceptionGroup):
        return native.__new__(kind, attributes.get(_MESSAGE, ""), members)
    return native.__new__(kind)
