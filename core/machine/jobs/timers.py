"""Applies the leader's commands for queues: due work, the migration and the expiry of takes."""

from collections import Counter
from collections.abc import Callable
from typing import Any

from quorate.core.machine import limits
from quorate.core.machine.jobs import job_rows
from quorate.core.machine.jobs.table import JobTable
from quorate.core.machine.results import Result
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.values import codec


class DueJobs:
    """The leader's commands. `tick_ms` returns the cluster time of the last tick."""

    def __init__(self, fx: WriteBatch, table: JobTable, tick_ms: Callable[[], int]) -> None:
        self._fx = fx
        self._table = table
        self._tick_ms = tick_ms

    def tick_ms(self) -> int:
        return min(self._tick_ms(), limits.JOB_TIME_MS_MAX)

    def sweep(self, command: list[Any]) -> Result:
        """[revision]"""
        now_ms = command[2]
        table = self._table
        revision = table.begin()
        due = table.due
        count = 0
        if table.old.may_remain:
            self.migrate(now_ms)
        while due.count and count < limits.JOBS_SWEPT_MAX:
            key = due.first()
            if int.from_bytes(key[:8]) > now_ms:
                break
            # After the time, a key has "*..." (finished jobs), "queue*id" (a job) or "queue*".
            if key[8:9] == b"*":
                count += self._delete_finished(key, now_ms)
                continue
            name, _, id_ = key[8:].decode().partition("*")
            if id_:
                self._advance(name, id_, now_ms)
            else:
                self._drop_if_idle(name, key, now_ms)
            count += 1
        table.end()
        return [revision]

    def _delete_finished(self, key: bytes, now_ms: int) -> int:
        table = self._table
        name, ids = codec.loads(table.index.get(job_rows.DUE + key) or b"")
        table.due.remove(key)
        queue = table.open(name)
        for id_ in ids:
            job = table.find(queue, id_)
            # After a purge, the ID may belong to another job.
            if job and job[0].status == "done" and job[0].due_ms <= now_ms:
                table.write(queue, id_, job, None)
                queue.used_ms = max(queue.used_ms, now_ms)
        if not queue.rows and not queue.used_ms:  # it was deleted, and must not come back
            table.drop(queue)
        return len(ids)

    def _advance(self, name: str, id_: str, now_ms: int) -> None:
        """End a job's delay, fail it at its deadline, or delete it some time after that."""
        table = self._table
        queue = table.open(name, now_ms)
        job = table.find(queue, id_)
        assert job is not None  # a job and its index rows are written together
        row = job[0]
        if row.status == "failed":
            table.write(queue, id_, job, None)
            return
        is_missed = 0 < row.deadline_ms <= now_ms
        new = row.missed(queue.rules, now_ms) if is_missed else row.delayed(0, now_ms)
        table.write(queue, id_, job, new.at(self._fx.revision))

    def _drop_if_idle(self, name: str, key: bytes, now_ms: int) -> None:
        table = self._table
        queue = table.open(name, now_ms if table.old.may_remain else 0)
        table.due.remove(key)
        queue.drop_ms = 0
        if not queue.rows and queue.used_ms + limits.JOB_QUEUE_IDLE_MS <= now_ms:
            table.drop(queue)

    def migrate(self, now_ms: int) -> None:
        """Move one batch of the old rows, as part of a command."""
        table = self._table
        parts = self._fx.parts
        size_bytes = 0
        seen = len(parts)
        for count, (name, id_) in enumerate(table.old.drain()):
            size_bytes, seen = size_bytes + sum(map(len, parts[seen:])), len(parts)
            if count >= limits.JOBS_MOVED_MAX or size_bytes >= limits.JOBS_MOVED_BYTES_MAX:
                return
            if name:
                queue = table.open(name, now_ms)
                if id_:
                    table.find(queue, id_)  # this moves the job

    def expire_takes(self, command: list[Any]) -> Result:
        """Count the attempts, and mark the other jobs of the same processes. [revision]"""
        _, _, now_ms, takes = command
        table = self._table
        revision = table.begin()
        running = table.running
        # A job with another revision was renewed after the leader proposed its expiry.
        expired = {
            (name, id_): None
            for name, id_, seen in takes
            if (name, id_) in running and running[name, id_].revision == seen
        }
        processes = {running[key].process for key in expired} - {0}
        related = sorted(key for key, row in running.items() if row.process in processes)
        jobs_of = Counter(running[key].process for key in related)
        for name, id_ in expired | {key: None for key in related if not running[key].is_shared}:
            queue = table.open(name, now_ms)
            job = table.find(queue, id_)
            assert job is not None
            new = row = job[0]._replace(is_shared=job[0].is_shared or jobs_of[job[0].process] > 1)
            if (name, id_) in expired:
                new = row.expired(queue.rules.of_stage(row.stage), now_ms).at(revision)
                if row.is_unconfirmed:  # it cost no attempt, so there is none to refund
                    new = new._replace(taker=0)
            table.write(queue, id_, job, new)
        table.end()
        return [revision]
