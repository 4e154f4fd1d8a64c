"""Former names of agent classes and of their methods, which keep stored work and older callers
working after a rename."""

import inspect
from collections.abc import Callable, Collection, Iterable
from typing import Any, Final, cast

from quorate.core.errors import UsageError
from quorate.core.structures.type_guards import is_list_or_tuple

FORMER_NAMES: Final = "__quorate_former_names__"
KIND_BYTES_MAX: Final = 256


def former_names[F: Callable[..., Any]](*names: str) -> Callable[[F], F]:
    """Declare the names that a method of an agent had before it was renamed.

    Open runs, undo records, schedules, stored messages and callers that use a former name reach
    the decorated method. To rename or move a class, set its `former_kinds`.

    Args:
        *names: The former names, the most recent first.

    Returns:
        A decorator for the method. Its position among other decorators does not matter.

    Raises:
        UsageError: No name is given, a name is not an identifier, or the target is a class.
    """
    given = cast("tuple[object, ...]", names)
    if not given or not all(isinstance(name, str) and name.isidentifier() for name in given):
        raise UsageError(
            f"invalid former names {names!r:.100}: give one or more method names, as in "
            '@quorate.former_names("pay")'
        )

    def mark(method: F) -> F:
        if not inspect.isfunction(cast(object, method)):
            raise UsageError(
                f"@quorate.former_names cannot decorate {method!r:.100}: use it on a method. For "
                'a class, set former_kinds = ("module:Class",)'
            )
        setattr(method, FORMER_NAMES, (*names, *getattr(method, FORMER_NAMES, ())))
        return method

    return mark


def kind_of(cls: type[Any]) -> str:
    """Return the name under which hosts know the class."""
    local = "<locals>" in cls.__qualname__
    return getattr(cls, "kind", "") or (
        f"{cls.__module__}:{cls.__name__ if local else cls.__qualname__}"
    )


def is_script_alias(kind: str, other: str) -> bool:
    """Return whether two kinds may be one class: a script is `__main__` only in its own process."""
    module, _, name = kind.partition(":")
    other_module, _, other_name = other.partition(":")
    return name == other_name != "" and "__main__" in (module, other_module)


def former_kinds_of(cls: type[Any]) -> tuple[str, ...]:
    """Return the former kinds of a class. A subclass with another kind does not inherit them.

    Raises:
        UsageError: `former_kinds` is not a sequence of valid kinds.
    """
    kind = kind_of(cls)
    owner = next(base for base in cls.__mro__ if "former_kinds" in vars(base))
    declared: Any = vars(owner)["former_kinds"] if kind_of(owner) == kind else ()
    if not is_list_or_tuple(declared) or not all(map(_is_kind, declared)):
        raise UsageError(
            f"invalid {kind}.former_kinds = {declared!r:.100}: use a tuple of printable strings "
            f'of 1 to {KIND_BYTES_MAX} bytes, as in ("shop:Cart",)'
        )
    return tuple(one for one in dict.fromkeys(declared) if one != kind)


def _is_kind(text: object) -> bool:
    return isinstance(text, str) and text.isprintable() and 0 < len(text.encode()) <= KIND_BYTES_MAX


def renamed_methods(cls: type[Any]) -> dict[str, str]:
    """Return former name -> current name. An override inherits the former names of its method.

    Raises:
        UsageError: A former name is still in use, or two methods declare it.
    """
    kind = kind_of(cls)
    renamed: dict[str, str] = {}
    for name, _ in inspect.getmembers(cls, inspect.isfunction):
        versions = [vars(base).get(name) for base in cls.__mro__]
        for former in (one for each in versions for one in getattr(each, FORMER_NAMES, ())):
            if inspect.isfunction(getattr(cls, former, None)):
                raise UsageError(
                    f"{kind}.{name} declares the former name {former!r}, but the class still has "
                    f"a method {former!r}: remove that method or the declaration"
                )
            if renamed.setdefault(former, name) != name:
                raise UsageError(
                    f"{kind}.{name} and {kind}.{renamed[former]} both declare the former name "
                    f"{former!r}: remove one of the declarations"
                )
    return renamed


def common_name(names: tuple[str, ...], hosts: Iterable[Collection[str]]) -> str:
    """Choose the name of a renamed method that works on every host during a rolling upgrade.

    Args:
        names: The current name, then the former ones.
        hosts: The method names that each host accepts.

    Returns:
        The newest name that all hosts accept, or the current name if there is none.
    """
    usable: tuple[str, ...] = names
    for accepted in hosts:
        usable = tuple(name for name in usable if name in accepted)
    return (usable or names)[0]
