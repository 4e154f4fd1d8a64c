"""Keys with a TTL: `kv.put(key, value, ttl=60)`.

A TTL counts in cluster time (`core/machine/expiry.py`).
"""

from __future__ import annotations

from quorate.core.coordination.leases import TTL_MIN_S
from quorate.core.errors import UsageError
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import commands
from quorate.core.machine.commands import Command
from quorate.core.machine.limits import KEY_TTL_MS_MAX


def check_ttl(ttl: float, lease: int) -> int:
    """Return `ttl` in milliseconds. Raises `UsageError`."""
    if lease:
        raise UsageError("ttl= and lease= both set the key's expiry: give only one")
    if type(ttl) not in (int, float) or not TTL_MIN_S <= ttl <= KEY_TTL_MS_MAX / 1000:
        raise UsageError(
            f"ttl= must be {TTL_MIN_S} to {KEY_TTL_MS_MAX // 1000} seconds (100 years), not "
            f"{ttl!r:.60}"
        )
    return int(1000 * ttl)


async def start_ttls(
    transport: GroupTransport, command: Command, timeout: float | None
) -> tuple[Command, float]:
    """Return the command with its TTLs counting from now, and the seconds left of `timeout`."""
    until = transport.clock.monotonic() + transport.seconds(timeout)
    command = commands.start_ttls(command, await transport.ttl_start_ms(timeout))
    return command, max(0.0, until - transport.clock.monotonic())
