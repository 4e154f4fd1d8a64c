# pyright: reportPrivateUsage=false
"""What a broker's adapter needs beyond `Queue`, because its framework decides how a job ends."""

from collections.abc import Awaitable, Callable
from typing import Any, Final

from quorate.core.group.fingerprints import first_write_wins as first_write_wins
from quorate.hosts.queues.capacity import Capacity
from quorate.hosts.queues.handler_runner import Limits, ReportingStage, Verdict
from quorate.hosts.queues.job import Job
from quorate.hosts.queues.queue import Queue
from quorate.hosts.user_code.value_validation import encoded

Handler = Callable[[Job[Any]], Awaitable[Verdict]]
UNTIL_REPORTED_S: Final = 365 * 86400.0
"""The grace period: a cancelled call keeps the jobs that its handlers have."""


async def hold_jobs(queue: Queue[Any], fn: Handler, slots: int, ttl: float, cap: Capacity) -> None:
    """Like `Queue.work` within a shared capacity, but `fn` takes the job and returns its report."""
    await queue._work([(0, ReportingStage(fn))] * slots, Limits(ttl, None, UNTIL_REPORTED_S, cap))


async def finish_taken(queue: Queue[Any], id_: str, token: int) -> None:
    """Finish a job on behalf of its holder. Raises `JobLost` if it was deleted or taken again."""
    job = Job[Any](queue._ref, {"id": id_, "data": b""}).taken_with(token)
    # `Job.done` would refuse an expired take, which the holder's own report could still finish.
    await job._settle("finish", encoded(None, "the result"), {})


def was_delivered_before(job: Job[Any]) -> bool:
    """Return whether an earlier worker failed or declined a job, or died while it had the job."""
    return bool(job.errors) or "deaths" in job._view
