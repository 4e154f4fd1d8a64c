"""Raises a helpful error when a client calls a method that only hosts support.

A client has every public name of a host. A method that is added to the host's API is rejected
automatically until the client implements it.
"""

from collections.abc import Callable
from typing import Any, NoReturn

from quorate.core.errors import UsageError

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


def refusals(cls: type, facade: str, shared: str) -> dict[str, Any]:
    """Return a refusal for each public member of a class, except the names in `shared`."""
    found: dict[str, Any] = {}
    for name, member in vars(cls).items():
        if name[0] != "_" and name not in shared.split():
            refuse = refusing(f"{facade}.{name}")
            found[name] = property(refuse) if isinstance(member, property) else refuse
    return found
