"""Builds the dispatch table of the client protocol from the operations of `hosts/operations`."""

from pkgutil import resolve_name
from typing import Any

from quorate.hosts.operations import call as api
from quorate.hosts.operations import table
from quorate.hosts.operations.operation import Operation, default_role
from quorate.hosts.server import audit
from quorate.hosts.server.rpc.call import Call, DispatchEntry


def dispatch_table() -> dict[str, DispatchEntry]:
    """Return every call that a client may make, by its name on the wire."""
    found: dict[str, DispatchEntry] = {}
    for name, one in table.client_calls().items():
        role = one.role or default_role(name, writes=one.writes)
        found[name] = DispatchEntry(resolve_name(f"{__package__}.{one.handler}"), one.writes, role)
    for name, operation in table.operations().items():
        if operation.handler is not None:
            found[table.WIRE_PREFIX + name] = _by_name(operation)
    return found


def _by_name(operation: Operation) -> DispatchEntry:
    identifying = dict.fromkeys(
        name
        for one in operation.fields
        if operation.writes and (one.where == "path" or one.name in audit.LOGGED_FIELDS)
        for name in (one.name, one.attribute)
    )

    async def serve(call: Call, request_id: str | None, fields: dict[str, Any]) -> Any:
        call.target = audit.target_of(fields, identifying)
        context = api.Call(call.host, call.role, call.left_s, request_id)
        return await context.perform(operation.name, fields)

    return DispatchEntry(serve, operation.writes, operation.needs)
