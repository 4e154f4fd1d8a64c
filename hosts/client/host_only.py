"""Raises a helpful error when a client calls a method that only hosts support.

A client has every public name of a host. A method that is added to the host's API is rejected
automatically until the client implements it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NoReturn, TypeVar

from quorate.core.errors import UsageError

T = TypeVar("T")
REFUSED: list[str] = []
"""The names of all host-only methods. `docs/reference/clients.md` lists them."""


def refusal(what: str) -> UsageError:
    return UsageError(
        f"{what} is for hosts, and this is a client: call it on a host, or in an agent "
        "(docs/reference/clients.md says what a client can use instead)"
    )


def refusing(what: str) -> Callable[..., NoReturn]:
    """Return a method that raises `UsageError`."""
    REFUSED.append(what)

    def refuse(*args: Any, **kwargs: Any) -> NoReturn:
        raise refusal(what)

    return refuse


def refuses_the_rest(facade: str, *inherited: str) -> Callable[[type[T]], type[T]]:
    """Return a class decorator that rejects the base class's public names.

    The names that the class overrides, and those in `inherited`, keep working.
    """

    def complete(cls: type[T]) -> type[T]:
        for name, found in vars(cls.__mro__[1]).items():
            if name[0] != "_" and name not in vars(cls) and name not in inherited:
                refuse = refusing(f"{facade}.{name}")
                setattr(cls, name, property(refuse) if isinstance(found, property) else refuse)
        return cls

    return complete
