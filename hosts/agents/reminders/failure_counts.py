"""Stores the failed attempts of a delivery, so that a move or a restart does not reset them.

A row is written only after a failure, in the background. Its TTL removes it if the work disappears.
"""

from typing import Final

from quorate.core.group.group import Group
from quorate.core.machine import commands
from quorate.core.machine.limits import KEY_TTL_MS_MAX
from quorate.core.values import codec

FAILURES: Final = "quorate.failures"
KEPT_MS: Final = 7 * 86_400_000
"""How long a count outlives the backoff."""
COMMAND_BYTES: Final = 128


def read(group: Group, key: str) -> tuple[int, int]:
    """Return the number of failed attempts, and the cluster time at which the backoff ends."""
    row = group.machine.kv_get(key, FAILURES)
    if row is None:
        return 0, 0
    failures, resume_ms = codec.loads(row.value)[:2]
    return failures, resume_ms


async def write(group: Group, key: str, failures: int, resume_ms: int) -> None:
    """Store the count. A lost write only allows the next host one more attempt."""
    with group.error_log.attempt("the recording of failed attempts"):
        now_ms = await group.read_time_ms(None)
        ttl = min(max(0, resume_ms - now_ms) + KEPT_MS, KEY_TTL_MS_MAX), now_ms
        command = commands.put(key, codec.dumps([failures, resume_ms]), ttl, FAILURES)
        await group.propose(command, COMMAND_BYTES, None)


async def delete(group: Group, key: str) -> None:
    """Delete the count of work that has succeeded or has become a dead letter."""
    with group.error_log.attempt("the cleanup of recorded attempts"):
        await group.propose(commands.delete(key, FAILURES), COMMAND_BYTES, None)
