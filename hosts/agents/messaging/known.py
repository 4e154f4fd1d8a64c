"""What a caller knows of the agent that he calls: its class, and how it is started.

The law of this file: it is for the caller's host alone. It comes with the options of a call and is
taken out of them before they travel.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from quorate.core.fitting import are_simple
from quorate.hosts.agents.model.classes import Method
from quorate.hosts.agents.model.renaming import common_name
from quorate.hosts.agents.model.signatures import Signature

if TYPE_CHECKING:
    from quorate.core.errors import RunStarted
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.directory.directory import Directory
    from quorate.hosts.agents.model.classes import Classes

KNOWN: Final = "known"
"""Its name among the options."""
Starts = Callable[[float], Awaitable[object]]
"""Brings an agent up that does not live, until a time (monotonic)."""


class Known(NamedTuple):
    """Of one call."""

    signature: Signature | None
    """Of the method, if it names more than plain types."""
    starts: Starts | None
    """Called if no agent of the name lives."""
    timeout_s: float | None = None
    """What the method says of how long it takes."""
    renamed: Method | None = None
    """The method, if it has former names."""


class KnownClass(NamedTuple):
    """Of all calls through one proxy."""

    methods: Mapping[str, Method]
    starts: Starts | None = None

    def options(self, method: str, options: dict[str, Any] | None) -> dict[str, Any] | None:
        """The options of calls of this method."""
        found = self.methods.get(method)
        known = Known(None, self.starts)
        if found is not None:
            renamed = found if found.former_names else None
            known = Known(found.signature, self.starts, found.timeout_s, renamed)
        return {**(options or {}), KNOWN: known} if any(known) else options


class StartedRuns(Protocol):
    """Where a call of a durable method goes on: see `Runs`."""

    def known(self, id_: str, options: dict[str, Any] | None) -> Any: ...
    async def answer_of(self, started: RunStarted, options: dict[str, Any] | None) -> Any: ...


class MethodsHere:
    """What is said of a method on this host, where its agent's class is known."""

    def __init__(
        self, here: Mapping[str, Activation], directory: Directory, classes: Classes
    ) -> None:
        self._here = here
        self._directory = directory
        self._classes = classes

    def find(self, target: str, method: str) -> Method | None:
        """The method of this agent."""
        activation = self._here.get(target)
        cls = None if activation is None else activation.cls
        if cls is None:
            record = self._directory.peek(target)
            cls = None if record is None else self._classes.get(record.kind)
        return None if cls is None else cls.methods.get(method)

    def check(
        self,
        target: str,
        method: str,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        options: dict[str, Any] | None,
    ) -> str:
        """Check a call through a proxy without a class, if this host knows the agent's class.

        Returns:
            The method name to send: see `common_name`.

        Raises:
            UsageError: An argument of a declared type would arrive changed.
        """
        if (options is None or KNOWN not in options) and (kwargs or not are_simple(args)):
            found = self.find(target, method)
            if found is not None and found.signature is not None:
                found.signature.check_declared(args, kwargs)
        return self.common_name(target, method, options)

    def common_name(self, target: str, method: str, options: dict[str, Any] | None = None) -> str:
        """Return the name under which a call is sent or stored.

        A renamed method keeps its former name while a host with the older code may get the agent.
        """
        if method not in self._classes.renamed:
            return method
        found = self.find(target, method)
        if found is None and options and KNOWN in options:  # the call may start the agent
            found = options[KNOWN].renamed
        if found is None or not found.former_names:
            return method
        return common_name(found.names, self._directory.accepted_methods(found.kinds))

    def timeout_s(self, target: str, method: str, known: Known | None) -> float | None:
        """What the method says of how long it takes, as far as it is known."""
        if known is not None and known.timeout_s:  # also before the agent lives
            return known.timeout_s
        found = self.find(target, method) if method in self._classes.slow else None
        return None if found is None else found.timeout_s


def taken_out(
    options: dict[str, Any], args: tuple[Any, ...], kwargs: dict[str, Any]
) -> tuple[dict[str, Any], Known]:
    """The options that travel, and what is known. Raises `UsageError` for arguments that the method
    would refuse."""
    options = dict(options)
    known: Known = options.pop(KNOWN)
    if known.signature is not None:
        known.signature.check(args, kwargs)
    return options, known


async def started(messages: Iterable[object], until: float) -> bool:
    """Whether one of those who wait for an agent knew how it starts, and has started it."""
    for message in messages:
        known: Known | None = getattr(message, "known", None)
        if known is not None and known.starts is not None:
            await known.starts(until)
            return True
    return False
