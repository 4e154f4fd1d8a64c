"""What a typed proxy knows about its agent: the class, and how to start it.

This information stays on the caller's host. It is carried in a call's options, and removed before
they are sent.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from quorate.core.errors import Timeout
from quorate.core.overload_errors import OverloadTimeout
from quorate.core.value_checks import are_simple
from quorate.hosts.model.classes import AgentClass, Method
from quorate.hosts.model.former_names import common_name
from quorate.hosts.model.signatures import Signature

if TYPE_CHECKING:
    from quorate.core.errors import RunStarted
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.model.classes import AgentClass

KNOWN: Final = "known"
"""The key of this information in the options."""
Args = tuple[Any, ...]
Named = dict[str, Any]
"""The keyword arguments or the options of a call."""
Starts = Callable[[float], Awaitable[object]]
"""Starts a missing agent, with a monotonic deadline."""


class ProxyTypeInfo(NamedTuple):
    """The class information for one call."""

    signature: Signature | None
    """The method's signature, if it has annotations other than plain types."""
    starts: Starts | None
    """Called if no live agent has the name."""
    timeout_s: float | None = None
    """The timeout that the method declares."""
    renamed: Method | None = None
    """The method, if it has former names."""
    key_limit_runs: int = 0
    """The limit of runs per key that the method declares."""
    on_cancel: str | None = None
    """The cancellation policy that the method declares."""
    kind: str = ""
    """The kind of the class of which the agent must be an instance, if any."""


class KnownClass(NamedTuple):
    """The class information for all calls through one proxy."""

    methods: Mapping[str, Method]
    starts: Starts | None = None
    kind: str = ""

    def options(self, method: str, options: dict[str, Any] | None) -> dict[str, Any] | None:
        """Return the options for calls of this method."""
        found = self.methods.get(method)
        known = ProxyTypeInfo(None, self.starts, kind=self.kind)
        if found is not None:
            renamed = found if found.former_names else None
            known = ProxyTypeInfo(
                found.signature,
                self.starts,
                found.timeout_s,
                renamed,
                found.key_limit,
                found.on_cancel,
                self.kind,
            )
        return {**(options or {}), KNOWN: known} if any(known) else options


class StartedRuns(Protocol):
    """Follows the run that a call of a durable method started: see `Runs`."""

    def known(self, id_: str, options: dict[str, Any] | None) -> Any: ...
    async def answer_of(self, started: RunStarted, options: dict[str, Any] | None) -> Any: ...


class Interceptor(Protocol):
    """Hands the calls of a body or a step to their run: see `runs/proxy_interceptor.py`."""

    is_in_run: Callable[[], bool]
    ChildCall: Callable[..., Any]
    tell_once: Callable[..., bool]
    note_delay: Callable[..., None]
    ask_once: Callable[..., Any]
    is_recorded_ask: Callable[..., bool]
    ask_options: Callable[..., dict[str, Any]]


class LocalMethods:
    """Looks up the declarations of methods whose class this host knows."""

    def __init__(self, parts: AgentParts) -> None:
        self._live = parts.activations.live
        self._directory = parts.directory
        self._classes = parts.classes

    def find(self, target: str, method: str) -> Method | None:
        """Return the agent's method, or None if it is unknown here."""
        cls = self.class_of(target)
        return None if cls is None else cls.methods.get(method)

    def class_of(self, target: str) -> AgentClass | None:
        """Return the agent's class, or None if it is unknown here."""
        if (activation := self._live.get(target)) is not None:
            return activation.cls
        record = self._directory.peek(target)
        return None if record is None else self._classes.get(record.kind)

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

    def timeout_s(self, target: str, method: str, known: ProxyTypeInfo | None) -> float | None:
        """Return the timeout that the method declares, if it is known."""
        if known is not None and known.timeout_s:  # known even before the agent exists
            return known.timeout_s
        found = self.find(target, method) if method in self._classes.slow else None
        return None if found is None else found.timeout_s


def is_stoppable(options: Named, declared: ProxyTypeInfo | Method | None) -> bool:
    """Return whether cancelling a call stops its turn. The call and the method can both veto."""
    policies = options.get("on_cancel"), declared and declared.on_cancel
    return "stop" in policies and "finish" not in policies


def taken_out(
    options: dict[str, Any], args: tuple[Any, ...], kwargs: dict[str, Any]
) -> tuple[dict[str, Any], ProxyTypeInfo]:
    """Split the options into those to send and the class information.

    Raises `UsageError` for arguments that the method would reject.
    """
    options = dict(options)
    known: ProxyTypeInfo = options.pop(KNOWN)
    if known.signature is not None:
        known.signature.check(args, kwargs)
    return options, known


async def started(messages: Iterable[object], until: float) -> bool:
    """Start the agent if one of the waiting messages knows how, and return whether one did."""
    for message in messages:
        known: ProxyTypeInfo | None = getattr(message, "known", None)
        if known is not None and known.starts is not None:
            try:
                await known.starts(until)
            except OverloadTimeout:
                raise
            except Timeout as error:  # the agent may still start, but no message was sent
                raise Timeout(str(error)) from error
            return True
    return False
