"""The context in which a handler runs, whichever transport delivered its request."""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from quorate.core.errors import UsageError
from quorate.hosts.operations import table
from quorate.hosts.operations.fields import plain
lazy from quorate.core.group.idempotency import check_request_id

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.group.idempotency import WriteKeywords
    from quorate.hosts.node.host import Host
    from quorate.hosts.settings.roles import Role


class Call(Struct, frozen=True):
    """One call of an operation."""

    host: Host
    role: Role
    timeout: float
    """The seconds that the caller waits."""
    request_id: str | None = None
    is_connected: Callable[[], bool] = lambda: True
    """Returns whether the caller can still receive the response."""

    @property
    def group(self) -> Group:
        return self.host.runtime.group

    @property
    def change(self) -> WriteKeywords:
        """The keyword arguments that every write of the host API takes."""
        return {"timeout": self.timeout, "request_id": self.request_id}

    @property
    def valid_request_id(self) -> str | None:
        """The request ID, or None if it is invalid, for operations that never refused one."""
        try:
            return check_request_id(self.request_id)
        except UsageError:
            return None

    async def perform(self, name: str, fields: Mapping[str, Any]) -> Any:
        """Run the operation `name` with Python values, and return its response as plain values."""
        operation = table.callable_by_name(name)
        assert operation.handler is not None
        return plain(await operation.handler(self, operation.request_of(fields)))
