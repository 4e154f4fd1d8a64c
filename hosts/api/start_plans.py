"""Plans for several agents, which `agents.start` and `agents.get` accept instead of a class.

A plan consists of plain values. They become the `args` of one built-in agent that carries it out.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from quorate.core.calls.public_api import PublicApi
from quorate.core.errors import UsageError
from quorate.hosts.agents.model.classes import BUILT_IN, Classes

START_S: Final = 60.0
KindOf = Callable[[Any], str]
ProxyOf = Callable[[Any, str, Any], Any]
"""Creates a proxy on a host or a client from (class, name, start options or None)."""


def children_of(name: str, plan: Mapping[str, Any]) -> dict[str, list[Any]]:
    """Return `[kind, options]` for each agent of a plan, by its full name and in start order."""
    if "size" in plan:
        return {f"{name}/{number}": plan["member"] for number in range(plan["size"])}
    return {f"{name}/{key}": words for key, words in plan["children"]}


class Blueprint(PublicApi):
    """The base class of `Pool` and `Supervisor`."""

    _quorate_hidden = "as_args found_as handle plan"

    def plan(self, kind_of: KindOf) -> dict[str, Any]:
        raise NotImplementedError

    def handle(self, proxy_of: ProxyOf, keeper: Any) -> Any:
        """Wrap the proxy of the built-in agent in the handle that the caller receives."""
        return keeper

    def as_args(self, classes: Classes, given: object) -> dict[str, Any]:
        """Register the plan's classes, and return the plan as `args`. Raises `UsageError`."""
        if given:
            raise UsageError(
                "a pool or supervisor takes no args=; pass them to its agents with Pool(..., "
                "args=) or Child(..., args=)"
            )
        return self.plan(lambda cls: cls if isinstance(cls, str) else classes.of(cls).kind)

    def found_as(self, proxy_of: ProxyOf, classes: Classes, name: str, start: Any) -> Any:
        if start is not None:
            start = {**start, "args": self.as_args(classes, start.get("args"))}
        return self.handle(proxy_of, proxy_of(BUILT_IN, name, start))
