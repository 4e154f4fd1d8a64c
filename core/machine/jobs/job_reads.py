"""Read-only queries of jobs and queues: `machine.jobs`. They include jobs that have yet to move."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Any, Final

from quorate.core.machine.jobs import job_rows
from quorate.core.machine.jobs.job_commands import Cursor
from quorate.core.machine.jobs.job_rows import (
    JobRow,
    QueueRules,
    status_of,
    unset_options,
)
from quorate.core.machine.jobs.queue import NO_KEY, ResultBatch, Waiter
from quorate.core.machine.jobs.stage_names import names_of
from quorate.core.machine.jobs.table import JobTable
from quorate.core.machine.store import JOBS, Store, prefix_stop
from quorate.core.values import codec

INDEXED_JOBS_MAX: Final = 4096
"""The most jobs, and rows of one index, that `indexed_ids` reads."""


class JobReads:
    """The queries of one state machine."""

    def __init__(self, store: Store, table: JobTable) -> None:
        self._store = store
        self._table = table

    def get(self, queue: str, id_: str) -> tuple[JobRow, bytes] | None:
        """Return a job with its encoded value, which is its result once it is done."""
        table = self._table
        if cached := table.recent.get((queue, id_)):
            row, value = cached
            # Callers get their own copy of whatever they could change.
            if value is not None and row.carried is None and not row.errors:
                return row, value
        job = f"{queue}*{id_}".encode()
        if (record := self._store.get(JOBS, job_rows.RECORD + job)) is None:
            row = table.old.row(queue, id_) if table.old.may_remain else None
            return None if row is None else (row, table.old.value(queue, id_))
        value = job_rows.inline_value(record)
        if value is None:
            value = self._store.get(JOBS, job_rows.VALUE + job) or b""
        return job_rows.decode(record), value

    def row(self, queue: str, id_: str) -> JobRow | None:
        job = self.get(queue, id_)
        return job and job[0]

    def rows(self, queue: str, after: str, limit: int) -> list[tuple[str, JobRow]]:
        """Return up to `limit` jobs with IDs after `after`, in the order of their IDs."""
        old = self._table.old
        jobs = [(id_, job_rows.decode(data)) for id_, data in self._records(queue, after, limit)]
        if old.may_remain:
            jobs = sorted(jobs + old.rows(queue, after, limit), key=lambda job: job[0])[:limit]
        return jobs

    def _records(self, queue: str, after: str, limit: int) -> list[tuple[str, bytes]]:
        prefix = job_rows.RECORD + f"{queue}*".encode()
        start = prefix + after.encode() + b"\0"
        page = self._store.scan(JOBS, start, prefix_stop(prefix), limit=limit)
        return [(key[len(prefix) :].decode(), record) for key, record in page]

    def scan_ids(self, queue: str, status: str, after: str, limit: int) -> tuple[list[str], str]:
        """Examine up to `limit` jobs with IDs after `after`.

        Returns:
            The IDs of those with this status, or of all if it is empty, and the last ID that was
            examined. That is empty if there was none.
        """
        if self._table.old.may_remain:
            page = [(id_, row.status) for id_, row in self.rows(queue, after, limit)]
        else:
            page = [(id_, status_of(record)) for id_, record in self._records(queue, after, limit)]
        return [id_ for id_, actual in page if status in ("", actual)], page[-1][0] if page else ""

    def indexed_ids(self, queue: str, status: str) -> list[str] | None:
        """Return the sorted IDs of all jobs with a status, or None if that needs a scan."""
        if self._table.old.may_remain:
            return None
        running = [id_ for name, id_ in self._table.running if name == queue]
        if status == "running":
            return sorted(running)
        state = self._table.queue(queue)
        counts = {"waiting": state.depth - len(running), "failed": state.failed}
        count = counts.get(status, state.rows - state.depth - state.failed)
        if count > INDEXED_JOBS_MAX:
            return None
        # An index may have stale rows, or lack some. The count proves that no job is missing.
        ids: set[str] = set()
        for id_ in islice(self._candidates(queue, status), 2 * INDEXED_JOBS_MAX if count else 0):
            record = self._store.get(JOBS, job_rows.RECORD + state.prefix + id_.encode())
            if record is not None and status_of(record) == status:
                ids.add(id_)
                if len(ids) == count:
                    break
        return sorted(ids) if len(ids) == count else None

    def _candidates(self, queue: str, status: str) -> Iterator[str]:
        """Iterate over the IDs in the indexes that can have jobs with this status."""
        place = f"{queue}*".encode()
        index = self._table.index
        if status != "done":
            prefix = (job_rows.FAILED if status == "failed" else job_rows.READY) + place
            # A ready job's ID follows its stage, key digest, priority and time.
            start = len(prefix) + (0 if status == "failed" else 1 + len(NO_KEY) + 1 + 8)
            yield from (key[start:].decode() for key in index.keys(prefix, limit=INDEXED_JOBS_MAX))
        for key in index.keys(job_rows.DUE, limit=INDEXED_JOBS_MAX):
            subject = key[len(job_rows.DUE) + 8 :]
            if subject.startswith(place):
                yield subject[len(place) :].decode()
            elif status == "done" and subject.startswith(b"*"):
                name, ids = codec.loads(index.get(key) or b"")
                yield from ids if name == queue else ()

    def dead_since_ms(self, queue: str, limit: int) -> list[int]:
        """Return when each of the first dead letters was last attempted, unless it expires."""
        if not self._table.queue(queue).failed:
            return []
        prefix = job_rows.FAILED + f"{queue}*".encode()
        keys = self._table.index.keys(prefix, limit=limit)
        rows = filter(None, (self.row(queue, key[len(prefix) :].decode()) for key in keys))
        return [
            row.renewed_ms or row.at_us // 1000
            for row in rows
            if row.status == "failed" and not row.due_ms
        ]

    def rules(self, queue: str) -> QueueRules:
        return self._table.queue(queue).rules

    def most_stages(self, queue: str) -> int:
        """Return the length of the longest list that a worker of a pipeline has sent, or 0."""
        return max(map(len, map(names_of, self._table.queue(queue).named)), default=0)

    def missing_stages(self, now_ms: int) -> list[tuple[str, str | int]]:
        """Return (queue, stage) for the stages that jobs wait for and that their takers lack."""
        return [stage for stage, end_ms in self._table.missing_stages.items() if end_ms > now_ms]

    def last_results(self, queue: str) -> Iterable[ResultBatch]:
        """See `Queue.last_results`."""
        return self._table.queue(queue).last_results

    def unset(self, queue: str, options: dict[str, Any]) -> dict[str, Any]:
        """Return those of the given options that nobody has set since the queue was deleted."""
        return unset_options(options, self._table.queue(queue).named)

    def purge_start(self, queue: str) -> Cursor:
        """Return the cursor of a purge of the current jobs. It is empty during the migration."""
        table = self._table
        return "" if table.old.may_remain else table.purge_start(table.queue(queue))

    def figures(self, queue: str, now_ms: int) -> dict[str, Any]:
        """Return the figures of a queue, at a cost that does not depend on its length."""
        state = self._table.queue(queue)
        oldest_us = state.oldest_us() if state.depth else None
        age_s = 0.0 if oldest_us is None else max(0.0, now_ms / 1000 - oldest_us / 1e6)
        return {
            "depth": state.depth,
            "failed": state.failed,
            "oldest_s": round(age_s, 3),
            "put_total": state.put_total,
            "failures_total": state.failures_total,
        }

    def ready(self, queue: str) -> dict[int, int]:
        """Return the number of jobs that can be taken now, for each stage that has any."""
        stages = self._table.queue(queue).stages
        return {number: stage.available for number, stage in stages.items() if stage.available}

    def done_total(self, queue: str) -> int:
        """Return a count of finished jobs, for rates. It differs between hosts, and can restart."""
        return self._table.queue(queue).done_total

    def queues(self, after: str, limit: int) -> list[str]:
        """Return up to `limit` names of the queues in use, continuing after the name `after`."""
        table = self._table
        table.save()
        start = job_rows.QUEUE + f"{after}*\0".encode() if after else b""
        names = [key[1:-1].decode() for key in table.index.keys(job_rows.QUEUE, start, limit)]
        if table.old.may_remain:  # there are at most 2,000 old queues, in another order
            old = [name for name in table.old.queues() if not after or f"{name}*" > f"{after}*"]
            names = sorted({*names, *old}, key=lambda name: f"{name}*")[:limit]
        return names

    def turn(self, queue: str, stage: int, waiter: int) -> tuple[float | None, int]:
        """Return how long an idle waiter should leave the ready jobs to others, and a mark.

        The wait is None if there is nothing to take, and 0 if the waiter should take now. Otherwise
        it should take as `OVERDUE` if the mark is still the same after that many seconds.
        """
        state = self._table.queue(queue).stages.get(stage)
        return state.turn_of(waiter) if state else (None, 0)

    def waiters(self, queue: str, stage: int) -> Mapping[int, Waiter]:
        """Return a stage's waiting list. The mapping changes as entries are applied."""
        state = self._table.queue(queue).stages.get(stage)
        return state.waiters if state else {}

    def takes(self) -> Mapping[tuple[str, str], JobRow]:
        """Return the running jobs by queue and ID. The mapping changes as entries are applied."""
        return self._table.running

    def due_ms(self) -> int | None:
        """Return the cluster time from which a sweep has work, or None if there is none."""
        table = self._table
        if table.old.remain():
            return 0
        return int.from_bytes(table.due.first()[:8]) if table.due.count else None
