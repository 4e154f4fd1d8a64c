"""Retries the requests of workers, which have no deadline, through elections and partitions."""

from collections.abc import Awaitable, Callable
from typing import Final

from quorate.core.calls.retry import Backoff, OutcomeTracker
from quorate.core.errors import RemovedFromCluster, Stopped, StorageFailed
from quorate.core.telemetry.error_logging import PersistentErrors

AGAIN_S: Final = 0.1


async def with_retries[T](
    error_log: PersistentErrors, what: str, attempt: Callable[[], Awaitable[T]]
) -> T:
    """Repeat `attempt` until the cluster answers, or until this host or client has stopped.

    `what` names the work in the report of a lasting error.
    """
    with error_log.retries(what) as failed, OutcomeTracker() as outcome:
        ended = Stopped, StorageFailed, RemovedFromCluster
        while True:
            async with Backoff(AGAIN_S, unless=ended, on_error=[failed, outcome.record]):
                return await attempt()
