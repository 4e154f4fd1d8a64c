"""The stores in which quorate keeps its own data."""

from quorate.core.errors import UsageError
from quorate.core.group.namespaces import INTERNAL_STORE


def refuse_internal_store(name: object) -> None:
    """Raise `UsageError` if `name` is a store of agent state, topics or request IDs."""
    if isinstance(name, str) and INTERNAL_STORE.fullmatch(name):
        raise UsageError(
            f"the store {name!r} is quorate's own: choose a name that does not start with "
            "'quorate.'"
        )
