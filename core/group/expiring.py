"""Keys that end by themselves: `kv.put(key, value, ttl=60)`.

The law of this file: such a key hangs on a lease of its own that nobody renews. The lease's id
carries a mark of its key, so that the next such write knows the lease that it has emptied and ends
it: a key that is refreshed all day has one lease.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from hashlib import blake2b
from typing import Final

from quorate.core.errors import Unavailable, UsageError
from quorate.core.group.leases import TTL_MIN_S
from quorate.core.group.once import Change
from quorate.core.group.submitter import Applied
from quorate.core.group.way import Way
from quorate.core.machine import commands, results
from quorate.core.machine.limits import LEASE_TTL_MS_MAX
from quorate.core.machine.machine import Machine

MARK_BYTES: Final = 5
MARK_BITS: Final = (1 << 8 * MARK_BYTES) - 1
LEASE_BYTES: Final = 32
TIDY_S: Final = 0.5
"""For ending a lease on which nothing hangs; else it runs out."""
Write = Callable[[int, float, str | None], Awaitable[Applied]]
"""(lease, seconds left, request id)"""


def check_ttl(ttl: float, lease: int) -> int:
    """In milliseconds. Raises `UsageError`."""
    if lease:
        raise UsageError("ttl= and lease= both say when the key ends: give one")
    if type(ttl) not in (int, float) or not TTL_MIN_S <= ttl <= LEASE_TTL_MS_MAX / 1000:
        raise UsageError(
            f"ttl= is {TTL_MIN_S} to {LEASE_TTL_MS_MAX // 1000} seconds, not {ttl!r:.60}"
        )
    return int(1000 * ttl)


async def write_for(
    way: Way, ns: str, key: str, write: Write, *, ttl_ms: int, change: Change
) -> Applied:
    """Grant the lease, `write`, and end the lease that is empty then."""
    thing = f"ttl\0{ns}\0{key}"
    mark = int.from_bytes(blake2b(thing.encode(), digest_size=MARK_BYTES).digest())
    name = change["request_id"] = way.once.name(change.get("request_id"), change.get("retry"))

    async def attempt(seconds: float) -> Applied:
        until = way.clock.monotonic() + seconds

        def left() -> float:
            return max(0.0, until - way.clock.monotonic())

        answer, draws = results.LEASE_EXISTS, 0
        while answer == results.LEASE_EXISTS:
            grant, draws = commands.lease_grant(ttl_ms, way.new_id() & ~MARK_BITS | mark), draws + 1
            _, _, answer = await (
                way.propose(grant, LEASE_BYTES, left())
                if name is None
                else way.once.propose(f"{draws}{thing}", grant, LEASE_BYTES, left(), name)
            )
        lease = results.raise_for(answer, f"the ttl of {key!r}")[1]
        before = await way.read("local", left(), Machine.kv_get, key, ns)
        index, term, answer = await write(lease, left(), name)
        if results.is_failed(answer):
            await _end(way, lease, left())
        # A request that comes again has an old revision: what is there now is not what it replaced.
        elif before and before.lease & MARK_BITS == mark and before.mod_revision < answer[0]:
            await _end(way, before.lease, left())
        return index, term, answer

    return await way.once.again(attempt, **change)


async def _end(way: Way, lease: int, left_s: float) -> None:
    with suppress(Unavailable):
        await way.propose(commands.lease_revoke(lease), LEASE_BYTES, min(left_s, TIDY_S))
