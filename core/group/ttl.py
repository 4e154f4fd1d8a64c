"""Keys with a TTL: `kv.put(key, value, ttl=60)`.

A TTL counts in cluster time (`core/machine/expiry.py`). While a member of an earlier release
remains there is none, and the key gets a lease of its own that nobody renews. The lease's ID holds
a hash of the key, so that the next such write can revoke the lease that it has emptied.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from hashlib import blake2b
from typing import Final

from quorate.core.errors import NotCommitted, Unavailable, UsageError
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.leases import TTL_MIN_S
from quorate.core.group.submitter import Applied
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import commands, results
from quorate.core.machine.commands import Command, Ttl
from quorate.core.machine.limits import KEY_TTL_MS_MAX, LEASE_TTL_MS_MAX
from quorate.core.machine.machine import Machine

MARK_BYTES: Final = 5
MARK_BITS: Final = (1 << 8 * MARK_BYTES) - 1
LEASE_BYTES: Final = 32
TIDY_S: Final = 0.5
"""The timeout for revoking an empty lease. If that fails, the lease expires by itself."""
NEEDS_CLUSTER_TIME: Final = (
    "a ttl of more than 7 days, in a transaction, or on update() or increment() needs cluster "
    "time, which begins when every member runs a release that supports it: start or upgrade the "
    "other members. Nothing was changed"
)
Write = Callable[[int, float, str | None], Awaitable[Applied]]
"""(lease, seconds left, request id)"""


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


async def require_start_ms(transport: GroupTransport, timeout: float | None) -> int:
    """Return `transport.ttl_start_ms`. Raises `NotCommitted` if the group has no cluster time."""
    start_ms = await transport.ttl_start_ms(timeout)
    if start_ms is None:
        raise NotCommitted(NEEDS_CLUSTER_TIME)
    return start_ms


async def start_ttls(
    transport: GroupTransport, command: Command, timeout: float | None
) -> tuple[Command, float]:
    """Return the command with its TTLs counting from now, and the seconds left of `timeout`."""
    until = transport.clock.monotonic() + transport.seconds(timeout)
    command = commands.start_ttls(command, await require_start_ms(transport, timeout))
    return command, max(0.0, until - transport.clock.monotonic())


async def write_with_ttl(
    transport: GroupTransport,
    ns: str,
    key: str,
    command: Callable[[int | Ttl], Command],
    send: Callable[..., Awaitable[Applied]],
    *,
    ttl_ms: int,
    change: WriteKeywords,
) -> Applied:
    """Write a key with a TTL: `send(command(its TTL or lease), **change)`."""
    until = transport.clock.monotonic() + transport.seconds(change.get("timeout"))
    start_ms = await transport.ttl_start_ms(change.get("timeout"))
    change["timeout"] = max(0.0, until - transport.clock.monotonic())
    if start_ms is not None:
        return await send(command((ttl_ms, start_ms)), **change)
    if ttl_ms > LEASE_TTL_MS_MAX:
        raise NotCommitted(NEEDS_CLUSTER_TIME)
    commands.validate(command(0))

    def write(lease: int, left_s: float, name: str | None) -> Awaitable[Applied]:
        return send(command(lease), timeout=left_s, request_id=name)

    return await _write_on_lease(transport, ns, key, write, ttl_ms=ttl_ms, change=change)


async def _write_on_lease(
    transport: GroupTransport,
    ns: str,
    key: str,
    write: Write,
    *,
    ttl_ms: int,
    change: WriteKeywords,
) -> Applied:
    """Grant a lease, call `write`, and revoke whichever lease is left empty."""
    scope = f"ttl\0{ns}\0{key}"
    mark = int.from_bytes(blake2b(scope.encode(), digest_size=MARK_BYTES).digest())
    name = change["request_id"] = transport.once.name(change.get("request_id"), change.get("retry"))

    async def attempt(seconds: float) -> Applied:
        until = transport.clock.monotonic() + seconds

        def left() -> float:
            return max(0.0, until - transport.clock.monotonic())

        answer, draws = results.LEASE_EXISTS, 0
        while answer == results.LEASE_EXISTS:
            draws += 1
            grant = commands.lease_grant(ttl_ms, transport.new_id() & ~MARK_BITS | mark)
            _, _, answer = await transport.once.propose(
                f"{draws}{scope}", grant, LEASE_BYTES, left(), name
            )
        lease = results.raise_for(answer, f"the ttl of {key!r}")[1]
        before = await transport.read("local", left(), Machine.kv_get, key, ns)
        index, term, answer = await write(lease, left(), name)
        if results.is_failed(answer):
            await _end(transport, lease, left())
        # A repeated request has an old revision, and did not replace the current value.
        elif before and before.lease & MARK_BITS == mark and before.mod_revision < answer[0]:
            await _end(transport, before.lease, left())
        return index, term, answer

    return await transport.once.again(attempt, **change)


async def _end(transport: GroupTransport, lease: int, left_s: float) -> None:
    with suppress(Unavailable):
        await transport.propose(commands.lease_revoke(lease), LEASE_BYTES, min(left_s, TIDY_S))
