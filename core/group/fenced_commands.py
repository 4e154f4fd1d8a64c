"""Decides which commands carry the fence of their caller: a program's writes, not quorate's own."""

from collections.abc import Sequence
from functools import lru_cache
from typing import Any, Final

from quorate.core.group.namespaces import CALLER_MAINTAINED, INTERNAL_STORE, is_reserved
from quorate.core.machine import ops
from quorate.core.machine.write_batch import STORE_PREFIX, TOPICS
from quorate.core.system.fence import GroupIdentity, current_fence, refuse_if_lost

KEY_WRITES: Final = frozenset((*ops.KEY_WRITES, ops.PUT_STAMPED))
JOB_WRITES: Final = (ops.JOBS_PUT, ops.JOB_RETRY, ops.JOB_CANCEL, ops.JOBS_PURGE, ops.JOB_FINISH)
"""The report of a worker is missing, because the job's token fences it."""
REPEATABLE: Final = (ops.ONCE, ops.JOBS_PUT, ops.JOB_RETRY)
"""Only the group knows whether these repeat a write that was applied while the lock was held."""


def is_fenced(command: Sequence[Any]) -> bool:
    """Return whether a valid command writes a program's keys, stores, jobs, messages or state."""
    op = command[0]
    if op in KEY_WRITES:
        if command[1] == TOPICS:
            return op == ops.PUT and command[2].startswith("m*")
        return _is_of_program(command[1])
    if op in (ops.ONCE, ops.WITH_UPLOADS):
        return is_fenced(command[-1])
    if op == ops.TXN:
        return any(step[1] != TOPICS and is_fenced(step) for step in (*command[2], *command[3]))
    return op in JOB_WRITES or op == ops.AGENT_COMMIT


def is_repeatable(command: Sequence[Any]) -> bool:
    """Return whether a command must reach the group although its lock is known to be lost."""
    return (command[-1] if command[0] == ops.WITH_UPLOADS else command)[0] in REPEATABLE


def refuse_weak_write(cluster: GroupIdentity, store: str) -> None:
    """Raise `LockLost` if the caller knows that its lock is lost. No other host checks that."""
    if current_fence.get() is not None and not INTERNAL_STORE.fullmatch(store):
        refuse_if_lost(cluster)


@lru_cache(maxsize=1024)
def _is_of_program(namespace: str) -> bool:
    if namespace.startswith((STORE_PREFIX, "e:")):  # a store, or its event logs
        return not INTERNAL_STORE.fullmatch(namespace[2:])
    return not is_reserved(namespace) and namespace not in CALLER_MAINTAINED
