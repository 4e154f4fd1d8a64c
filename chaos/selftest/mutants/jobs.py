"""Injected bugs in job queues."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from quorate.chaos.selftest.mutants.mutant import Mutant, do_nothing, mutant
from quorate.core.errors import Unavailable
from quorate.core.machine import machine
from quorate.core.machine.jobs import jobs as machine_jobs
from quorate.core.machine.jobs import queue as job_queue
from quorate.core.machine.jobs.job_rows import JobRow
from quorate.core.machine.results import Result
from quorate.hosts.node.runtime import runtime
from quorate.hosts.queues import maintenance, queue
from quorate.hosts.queues.job_service import Jobs
from quorate.hosts.queues.worker_messages import PutOptions, View
from quorate.hosts.queues.writes import Running


def accepts_any_token(row: JobRow, token: int, verb: str) -> bool:
    """A result is accepted even if another worker has taken the job since."""
    return row.status == "running"


class NonDeduplicatingApplier(machine_jobs.JobApplier):
    """Reusing the ID of a finished job creates a new job."""

    def put(self, command: list[Any]) -> Result:
        table = self._table
        table.begin()
        queue = table.open(command[2])
        for id_, _, _ in command[4]:
            if (found := table.find(queue, id_)) is not None and found[0].status == "done":
                table.write(queue, id_, found, None)
        return super().put(command)


class UnconfirmedPuts(Jobs):
    """A failed put is acknowledged."""

    async def put(self, left_s: float, queue: str, id_: str, data: bytes, options: Any) -> Any:
        with suppress(Unavailable):
            return await super().put(left_s, queue, id_, data, options)


class DisabledExpiry(maintenance.TakeExpiry):
    """A job is never taken back from a dead worker."""

    def run_out(self) -> list[Running]:
        return []


class OffByOneKeyLimit(machine_jobs.JobApplier):
    """The limit per key is one too high."""

    def set_rules(self, command: list[Any]) -> Result:
        given = command[3]
        if "key_limit" in given:
            given = {**given, "key_limit": given["key_limit"] + 1}
        return super().set_rules([*command[:3], given])


class JobsWithoutDeadline(Jobs):
    """A job is stored without its deadline."""

    async def put(
        self, left_s: float, queue: str, id_: str, data: bytes, options: PutOptions
    ) -> Any:
        return await super().put(left_s, queue, id_, data, options._replace(expires_s=None))


class UnconfirmedBulkPuts(Jobs):
    """A failed bulk put is acknowledged."""

    async def put_many(
        self, left_s: float, queue: str, jobs: Sequence[tuple[str, bytes]], options: PutOptions
    ) -> tuple[int, list[View]]:
        with suppress(Unavailable):
            return await super().put_many(left_s, queue, jobs, options)
        return len(jobs), []


_mutant = partial(mutant, "jobs")

MUTANTS: tuple[Mutant, ...] = (
    _mutant("job-unfenced", (JobRow, "accepts", accepts_any_token)),
    _mutant("job-id-forgotten", (machine, "JobApplier", NonDeduplicatingApplier)),
    _mutant("job-acknowledged-unsure", (runtime, "Jobs", UnconfirmedPuts)),
    _mutant("take-never-runs-out", (maintenance, "TakeExpiry", DisabledExpiry)),
    _mutant("job-key-limit-exceeded", (machine, "JobApplier", OffByOneKeyLimit)),
    # The later jobs of a key start while an earlier one waits for its retry.
    _mutant("job-overtakes-retry", (job_queue.Queue, "update_holder", do_nothing)),
    _mutant("job-deadline-dropped", (runtime, "Jobs", JobsWithoutDeadline)),
    _mutant("jobs-acknowledged-unsure", (runtime, "Jobs", UnconfirmedBulkPuts)),
    # A job is enqueued at once instead of with its turn's commit.
    _mutant("job-leaves-before-commit", (queue, "committing_turn", do_nothing)),
)
