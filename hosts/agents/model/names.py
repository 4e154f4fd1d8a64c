"""Validates agent names, and defines the generated names of unnamed agents."""

from typing import Final

from quorate.core.errors import LimitExceeded, UsageError

NAME_BYTES_MAX: Final = 256
ANONYMOUS: Final = "~"
"""The prefix of unnamed agents. Their names have the form `~host/number`."""


def check_name(name: object) -> str:
    """Return the name if it is valid for an agent. Raises `UsageError`, `LimitExceeded`."""
    if not isinstance(name, str):
        raise UsageError(f"an agent's name must be a str, not {type(name).__name__}")
    if not name:
        raise UsageError("an agent's name is empty: give it at least one character")
    if name.startswith(ANONYMOUS):
        raise UsageError(
            f"the name {name[:40]!r} begins with {ANONYMOUS!r}, which is reserved for agents "
            "without a name (see `spawn`)"
        )
    if not name.isprintable() or name != name.strip():
        raise UsageError(
            f"the name {name[:40]!r} has characters that cannot be printed, or leading or "
            "trailing whitespace: use letters, digits and punctuation such as ':' '/' '-'"
        )
    if "*" in name:
        raise UsageError(
            f"the name {name[:40]!r} contains a star, which is reserved for patterns in list()"
        )
    size_bytes = len(name.encode())
    if size_bytes > NAME_BYTES_MAX:
        raise LimitExceeded(
            f"the name {name[:40]!r}... has {size_bytes} bytes; the limit is {NAME_BYTES_MAX}: "
            "shorten it"
        )
    return str.__str__(name)


def anonymous(host_id: str, number: int) -> str:
    """Return the generated name of an unnamed agent."""
    return f"{ANONYMOUS}{host_id}/{number:x}"


def check_durable(name: str, method: str) -> None:
    """Raise `UsageError` if the agent is anonymous: it has no state to keep a run in."""
    if name.startswith(ANONYMOUS):
        raise UsageError(
            f"the durable method {method!r} needs an agent with a name, but {name!r} is anonymous "
            "(made by spawn); create it with agents.start(cls, name) or agents.get(cls, name)"
        )


def home_of(name: str) -> str | None:
    """Return the host of an unnamed agent, or None for an ordinary name."""
    if not name.startswith(ANONYMOUS):
        return None
    return name[len(ANONYMOUS) :].rpartition("/")[0]
