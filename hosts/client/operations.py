"""Calls an operation of `hosts/operations` by name, for a method without a call of its own."""

from collections.abc import Awaitable
from typing import Any

from quorate.hosts.client.transport import RemoteTransport
from quorate.hosts.operations.table import WIRE_PREFIX


def request(
    transport: RemoteTransport,
    operation: str,
    timeout: float | None,
    *,
    writes: bool = False,
    **fields: Any,
) -> Awaitable[Any]:
    """Send an operation without a request ID. The host ignores a field that is None."""
    send = transport.link.change if writes else transport.link.read
    return send(WIRE_PREFIX + operation, transport.seconds(timeout), None, fields)
