"""`LocalMethods`: what a caller's host knows about the methods of an agent, without asking it."""

from typing import TYPE_CHECKING

from quorate.core.values.value_checks import are_simple
from quorate.hosts.agents.messaging.proxy_types import KNOWN, Args, Named, ProxyTypeInfo
from quorate.hosts.agents.model.former_names import common_name

if TYPE_CHECKING:
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.model.classes import AgentClass, Method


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
        args: Args,
        kwargs: Named,
        options: Named | None,
    ) -> str:
        """Check a call through a proxy without a class, if this host knows the agent's class.

        Returns:
            The method name to send: see `common_name`.

        Raises:
            UsageError: An argument of a declared type would arrive changed.
        """
        if (options is None or KNOWN not in options) and (kwargs or not are_simple(args)):
            declared = self.find(target, method)
            if declared is not None and declared.signature is not None:
                declared.signature.check_declared(args, kwargs)
        return self.common_name(target, method, options)

    def common_name(self, target: str, method: str, options: Named | None = None) -> str:
        """Return the name under which a call is sent or stored.

        A renamed method keeps its former name while a host with the older code may get the agent.
        """
        if method not in self._classes.renamed:
            return method
        declared = self.find(target, method)
        if declared is None and options and KNOWN in options:  # the call may start the agent
            declared = options[KNOWN].renamed
        if declared is None or not declared.former_names:
            return method
        return common_name(declared.names, self._directory.accepted_methods(declared.kinds))

    def timeout_s(self, target: str, method: str, known: ProxyTypeInfo | None) -> float | None:
        """Return the timeout that the method declares, if it is known."""
        if known is not None and known.timeout_s:  # known even before the agent exists
            return known.timeout_s
        declared = self.find(target, method) if method in self._classes.slow else None
        return None if declared is None else declared.timeout_s
