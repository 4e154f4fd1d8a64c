"""Keeps the class and the attributes of a program's exception across a call or a step.

The exception travels as a quorate error, mostly `AgentError`, with details: the names of its
classes and its attributes. The receiver raises an instance of a generated class that inherits from
that quorate error and from each of these classes that it has, so `except` finds it as any of them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from types import BuiltinFunctionType
from typing import Any, Final, cast

from quorate.core.errors import AgentError, QuorateError
from quorate.core.value_checks import is_plain
from quorate.hosts.model.error_attributes import (
    ARGS,
    VALIDATION,
    attributes_of,
    decode_attributes,
    encode_attributes,
    is_validation_error,
    new_validation_error,
    set_attributes,
)
from quorate.hosts.model.error_classes import class_names, find_classes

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
    attributes = attributes_of(error, skip=(_ORIGIN, *(_AGENT_ERROR_FIELDS if is_wrapped else ())))
    if isinstance(error, BaseExceptionGroup):
        attributes[_MESSAGE] = error.message
    else:
        attributes[ARGS] = list(_ARGS_SLOT.__get__(error))
    # The first two classes of a generated one are itself and `_Rebuilt`.
    names = origin[1] if origin else class_names(kind)[2 if is_generated else 0 :]
    return {"classes": names, "attributes": encode_attributes(attributes)}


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
        details: The result of `details_of`. Earlier releases send no class names, and malformed
            parts are ignored.
        members: The rebuilt members, if the exception is a group.
    """
    attributes, told = decode_attributes(details.get("attributes")), details.get("classes")
    has_names = type(told) is list
    if has_names:
        names = [one for one in cast("list[object]", told) if type(one) is str]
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
