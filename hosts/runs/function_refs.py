"""Names a function in a row, so that a later host finds it without replaying the body.

A reference is `self:attribute.path` or `module:attribute.path`. It is resolved among the modules
that the process has imported; nothing is imported for it.
"""

import inspect
import sys
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation

NAMELESS: Final = "?"
"""Stands for a lambda, a closure or a partial, which only the body can supply."""


def reference(activation: Activation, method: str, function: Callable[..., Any]) -> str:
    """Return a reference that resolves to this function, or `NAMELESS`.

    Args:
        activation: The agent.
        method: The durable method, in whose module the owner of a bound method is looked for.
        function: The function.
    """
    found = _candidates(activation, method, function)
    return next((one for one in found if resolve(activation, one) == function), NAMELESS)


def _candidates(activation: Activation, method: str, function: Any) -> Iterator[str]:
    name = getattr(function, "__name__", "")
    owner = getattr(function, "__self__", None)
    if owner is activation.agent:
        yield f"self:{name}"
    yield f"{getattr(function, '__module__', '')}:{getattr(function, '__qualname__', '')}"
    durable: Any = activation.cls.method(method).durable
    module = inspect.unwrap(durable).__module__
    scopes = (("self", activation.agent), ("self", type(activation.agent)))
    for root, scope in (*scopes, (module, sys.modules.get(module))):
        for key, value in list(getattr(scope, "__dict__", {}).items()):
            if value is function:
                yield f"{root}:{key}"
            elif value is owner and owner is not None:
                yield f"{root}:{key}.{name}"


def resolve(activation: Activation, text: str) -> Callable[..., Any] | None:
    """Return the function that a reference names in the present code, or None."""
    root, _, path = text.partition(":")
    found: Any = sys.modules.get(root)
    if root == "self":
        found = activation.agent
        path = activation.cls.renamed.get(path, path)
    for name in path.split("."):
        found = getattr(found, name, None) if found is not None else None
    return found if callable(found) else None
