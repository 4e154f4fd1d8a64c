"""What a typed proxy knows about its agent: the class, and how to start it.

This information stays on the caller's host. It is carried in a call's options, and removed before
they are sent.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from quorate.core.errors import Timeout
from quorate.core.overload_errors import OverloadTimeout
from quorate.hosts.agents.model.classes import Method
from quorate.hosts.agents.model.signatures import Signature

KNOWN: Final = "known"
"""The key of this information in the options."""
Args = tuple[Any, ...]
"""The positional arguments of a call."""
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
    stored_start: Callable[[], bytes] | None = None
    """Returns what another host needs to do the same as `starts`."""


NO_TYPE_INFO: Final = ProxyTypeInfo(None, None)
"""Stands for the information of a proxy that has no class."""


class KnownClass(NamedTuple):
    """The class information for all calls through one proxy."""

    methods: Mapping[str, Method]
    starts: Starts | None = None
    kind: str = ""
    stored_start: Callable[[], bytes] | None = None

    def options(self, method: str, options: Named | None) -> Named | None:
        """Return the options for calls of this method, with its class information added."""
        declared = self.methods.get(method)
        if declared is None:
            known = ProxyTypeInfo(None, self.starts, kind=self.kind, stored_start=self.stored_start)
        else:
            known = ProxyTypeInfo(
                signature=declared.signature,
                starts=self.starts,
                timeout_s=declared.timeout_s,
                renamed=declared if declared.former_names else None,
                key_limit_runs=declared.policy.key_limit_runs,
                on_cancel=declared.on_cancel,
                kind=self.kind,
                stored_start=self.stored_start,
            )
        return {**(options or {}), KNOWN: known} if any(known) else options


def is_stoppable(options: Named, declared: ProxyTypeInfo | Method | None) -> bool:
    """Return whether cancelling a call stops its turn. The call and the method can both veto."""
    policies = options.get("on_cancel"), declared and declared.on_cancel
    return "stop" in policies and "finish" not in policies


def split_type_info(
    options: Named | None, args: Args, kwargs: Named
) -> tuple[Named, ProxyTypeInfo]:
    """Check a call's arguments, and return the options to send and the class information.

    Raises `UsageError` for arguments that the method would reject.
    """
    options = dict(options or {})
    known: ProxyTypeInfo = options.pop(KNOWN, NO_TYPE_INFO)
    if known.signature is not None:
        known.signature.check(args, kwargs)
    return options, known


async def start_missing_agent(messages: Iterable[object], until: float) -> bool:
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
