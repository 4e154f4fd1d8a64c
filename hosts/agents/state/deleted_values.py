"""Frees a sizeable strong value after a weaker delete has hidden it.

The strong delete is not part of the turn, because a weaker delete must work without a majority.

Invariants: the value is freed only when the turn is on disk and another owner has it, so a failover
does not keep the delete and lose the rest of the turn. The strong delete applies only to the hidden
version, and gets the lowest possible stamp, so it never hides a later write of any level.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from quorate.core.calls.retry import backoff_s
from quorate.core.errors import QuorateError
from quorate.core.machine import commands
from quorate.core.machine.large_values import size_of
from quorate.hosts.agents.state.buffer import LARGE_BYTES_MIN
from quorate.hosts.agents.state.keys import NAMESPACE
from quorate.hosts.agents.state.progress import DeletedValue, Progress

BACKOFF_FIRST_S: Final = 0.02
BACKOFF_MAX_S: Final = 2.0
CALL_S: Final = 5.0


def is_deleted(progress: Progress, key: str) -> bool:
    """Return whether the key's strong value waits to be freed."""
    deleted = progress.deleted.get(key)
    return deleted is not None and deleted.stamp == progress.keyspace.floor(key)


def freed_bytes(progress: Progress, key: str) -> int:
    """Return the size that a weaker delete of the key takes off the agent's strong state."""
    value = progress.keyspace.record(key).value if progress.keyspace.floor(key) else None
    if value is None or size_of(value) < LARGE_BYTES_MIN or is_deleted(progress, key):
        return 0
    return len(progress.keys.own(key)) + size_of(value)


def on_applied(progress: Progress, puts: Iterable[tuple[str, bytes | None]]) -> None:
    """Free the values that a turn's local writes have deleted, and stop counting them at once."""
    usage = progress.usage
    for key, value in puts:
        if value is None and (size_bytes := freed_bytes(progress, key)):
            usage.strong = max(0, usage.strong - size_bytes)
            free_later(progress, key)


def free_later(progress: Progress, key: str) -> None:
    """Free the key's strong value in the background."""
    if not progress.deleted:
        progress.plane.spawn(_free_all(progress), "free deleted agent state")
    progress.deleted[key] = DeletedValue(progress.keyspace.floor(key), progress.last_own_seq)
    progress.usage.sizes.pop(key, None)
    if progress.strong_views:
        progress.strong_views.pop(key, None)


async def _free_all(progress: Progress) -> None:
    """Retry until the activation ends. The next one finds what is left when it counts its state."""
    plane = progress.plane
    failures = 0
    while progress.deleted and not progress.is_closed:
        key, deleted = next(iter(progress.deleted.items()))
        record = progress.keyspace.record(key)
        if record.stamp != deleted.stamp:  # freed or overwritten
            del progress.deleted[key]
            failures = 0
            continue
        if failures:
            await asyncio.sleep(backoff_s(failures, BACKOFF_FIRST_S, BACKOFF_MAX_S))
        failures += 1
        is_safe = not progress.is_only_here(deleted.seq)
        if is_safe and progress.holder.holds and not progress.holder.degraded:
            command = commands.put_stamped(key, None, 0, NAMESPACE, version=record.version)
            with suppress(QuorateError):
                await plane.group.propose(command, len(key) + 64, CALL_S)
