"""Builds the commands for job queues, which exist from version 6. `jobs.py` applies them.

`now_ms` is the cluster time at which the command is proposed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from quorate.core.machine import limits, ops

Command = tuple[Any, ...]

JOBS_MAX: Final = limits.JOBS_PER_COMMAND_MAX
BYTES_MAX: Final = limits.JOB_COMMAND_BYTES_MAX
OUTBOX: Final = "quorate.outbox.jobs"
"""The namespace of the jobs that turns have committed and that are not yet in their queues."""

CONFIRM_NONE: Final = 0
CONFIRM_SUSPECTS: Final = 1
"""A job whose worker has died before is handed over unconfirmed, so that it can be isolated."""
CONFIRM_ALL: Final = 2

FIRST: Final = 0
OVERDUE: Final = 1
"""The waiters ahead of this one have missed their turn, and lose their places."""
REPEATED: Final = 2
"""This take was sent before, with an unknown outcome. It only recovers what that copy took."""

Options = tuple[int, int, int, str, Any]
"""(priority, delay in ms, ms until the job expires or 0, key or "", trace context)"""
NewJob = tuple[str, bytes, Options | None]
"""(ID, encoded value, options or None for the defaults)"""
Report = tuple[str, int, str, Any]
"""(ID, token, verb, what the verb comes with): see `Verb`."""

Cursor = Sequence[Any]
"""Where a purge continues: the revision, the newest job's time and the last ID at its start, and
the last ID that it has seen. It is empty at the start."""


class Take(NamedTuple):
    """A request for up to `count` jobs of a stage."""

    stage: int
    count: int  # pyright: ignore[reportIncompatibleMethodOverride]
    ttl_ms: int
    taker: int
    """A random ID of this request."""
    process: int = 0
    waiter: int = 0
    """The ID under which the caller joins the waiting list if it gets too few jobs, or 0."""
    confirm: int = CONFIRM_NONE
    """Which jobs cost no attempt if their take expires before its first extension."""
    mode: int = FIRST
    id: str = ""
    """Take only this job, if it is ready at `revision` or unconfirmed with that token."""
    revision: int = 0
    """Without `id`: the token of the last offer that the waiter has received, or 0."""
    declared: dict[str, Any] | None = None
    """The options of the taker's handles, as in `put`."""

    @property
    def accepts_offers(self) -> bool:
        """Whether the waiter can start the jobs that a put hands to it. See `with_offers`."""
        return bool(self.waiter and self.process) and (self.waiter ^ self.process) & 3 == 3

    def with_offers(self, random_id: int) -> Take:
        """Return the take under a new waiter ID that says that it accepts offers.

        Hosts of earlier releases would refuse another field. In every other waiter ID, the last two
        bits differ from those of `process` by `confirm`.
        """
        return self._replace(waiter=self.process ^ (random_id | 3))


def put(
    queue: str, now_ms: int, jobs: Sequence[NewJob], declared: dict[str, Any] | None = None
) -> Command:
    """Add jobs. A job whose ID exists is left as it is.

    First store those of the `declared` options that nobody has set since the queue was deleted.
    """
    return (ops.JOBS_PUT, queue, now_ms, jobs, declared)


def outbox_key(queue: str, id_: str) -> str:
    return f"{queue}*{id_}"


def deliver(queue: str, now_ms: int, jobs: Sequence[NewJob]) -> Command:
    """Add those of the jobs that have a row in `OUTBOX`, and delete the rows of the jobs added."""
    return (ops.JOBS_DELIVER, queue, now_ms, jobs)


def exchange(
    queue: str, now_ms: int, reports: Sequence[Report], take: Take | None = None, host: str = ""
) -> Command:
    """Apply the reports on jobs that were taken, and then take more.

    With `host`, which needs `OFFERS_VERSION`, the take stands: the next put offers its jobs to the
    waiter, and that host delivers them.
    """
    command = (ops.JOBS_EXCHANGE, queue, now_ms, reports, None if take is None else tuple(take))
    return (*command, host) if host else command


def retry(queue: str, now_ms: int, id_: str, request_id: str) -> Command:
    """Requeue a failed job, unless its last retry had this request ID."""
    return (ops.JOB_RETRY, queue, now_ms, id_, request_id)


def cancel(queue: str, now_ms: int, id_: str) -> Command:
    """Delete a job, unless it is done."""
    return (ops.JOB_CANCEL, queue, now_ms, id_)


def set_rules(queue: str, given: dict[str, Any]) -> Command:
    """Change the given options of a queue. See `Rules.updated`."""
    return (ops.JOBS_RULES, queue, given)


def purge(
    queue: str, now_ms: int, statuses: Sequence[str], after: Cursor = "", delete: bool = False
) -> Command:
    """Delete the jobs with these statuses among the next batch of IDs after `after`.

    Jobs that were put after the first batch are kept.
    With `delete`, the last batch also removes the options and counters, if no job is left.
    """
    return (ops.JOBS_PURGE, queue, now_ms, list(statuses), after, delete)


def sweep(now_ms: int) -> Command:
    """Do one batch of the work that is due in all queues, and of the migration."""
    return (ops.JOBS_SWEEP, now_ms)


def expire_takes(now_ms: int, takes: Sequence[tuple[str, str, int]]) -> Command:
    """End the takes, each (queue, ID, revision), whose jobs still have that revision."""
    return (ops.JOBS_EXPIRE, now_ms, takes)
