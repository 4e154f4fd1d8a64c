"""Reads and removes the jobs that hosts stored in the key-value space before version 6.

The first job command freezes those rows. From then on a command moves each job that it names, and
sweeps move the rest: running jobs first, then ready jobs in their order.
"""

import struct
from collections.abc import Iterator, Sequence
from typing import Any, Final

from quorate.core.machine import limits
from quorate.core.machine.argument_checks import integer, text
from quorate.core.machine.jobs import job_commands, job_rows
from quorate.core.machine.jobs.job_rows import PRIORITIES, JobRow, QueueRules
from quorate.core.machine.kv import KvSpace
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.values import codec

QUEUES: Final = "quorate.queues"
JOBS: Final = "quorate.jobs"
VALUES: Final = "quorate.jobs.values"
READY: Final = "quorate.jobs.ready"
TAKEN: Final = "quorate.jobs.taken"
LATER: Final = "quorate.jobs.later"
DELAYED: Final = "quorate.jobs.delayed"
DONE: Final = "quorate.jobs.done"
COUNTS: Final = "quorate.jobs.counts"
NAMESPACES: Final = (TAKEN, READY, LATER, JOBS, QUEUES, DONE, DELAYED, VALUES, COUNTS)
"""In the order in which they are emptied."""

UNREADABLE: Final = "its stored state could not be read"
_ERRORS: Final = (ValueError, TypeError, LookupError, struct.error)


class LegacyJobs:
    """The old rows. `saved` is what `saved()` returned."""

    def __init__(self, fx: WriteBatch, kv: KvSpace, saved: Sequence[Any]) -> None:
        self._fx = fx
        self._kv = kv
        self.is_frozen: bool = saved[0]
        self._emptied: int = saved[1]
        """How many of the `NAMESPACES` are empty, and the key at which the next one goes on."""
        self._start: str = saved[2]

    def saved(self) -> list[Any]:
        return [self.is_frozen, self._emptied, self._start]

    @property
    def may_remain(self) -> bool:
        return self._emptied < len(NAMESPACES)

    def remain(self) -> bool:
        return self.may_remain if self.is_frozen else self.exist()

    def exist(self) -> bool:
        return any(self._kv.range(ns, "", None, 1) for ns in (QUEUES, JOBS))

    def rewind(self) -> None:
        """Make `drain` start again."""
        self._emptied = 0
        self._start = ""

    def freeze(self) -> None:
        if not self.remain():
            self._emptied = len(NAMESPACES)
        self.is_frozen = True

    def row(self, queue: str, id_: str) -> JobRow | None:
        record = self._kv.record(JOBS, f"{queue}*{id_}")
        return None if record is None else _read_row(record.value, record.mod_revision)

    def value(self, queue: str, id_: str) -> bytes:
        record = self._kv.record(VALUES, f"{queue}*{id_}")
        return record.value if record else codec.dumps(None)

    def rows(self, queue: str, after: str, limit: int) -> list[tuple[str, JobRow]]:
        prefix = f"{queue}*"
        rows = self._kv.range_prefix(JOBS, prefix, f"{prefix}{after}\0", limit)
        return [(row.key[len(prefix) :], _read_row(row.value, row.mod_revision)) for row in rows]

    def queues(self) -> list[str]:
        return [row.key for page in self._kv.pages(QUEUES, "", None) for row in page]

    def rules(self, queue: str) -> QueueRules | None:
        """Return a queue's options, or None if they are the defaults."""
        if (record := self._kv.record(QUEUES, queue)) is None:
            return None
        try:
            rules = QueueRules(*codec.loads(record.value)[: len(QueueRules._fields)])
            job_commands.check_rules(rules._asdict())
        except _ERRORS:
            return None
        return None if codec.dumps(list(rules)) == codec.dumps(list(QueueRules())) else rules

    def counters(self, queue: str) -> list[int]:
        """Return a queue's depth, its failed jobs, and its totals of puts and failures."""
        names = ("put", "left", "failure", "aside", "back")
        rows = (self._kv.record(COUNTS, f"{queue}*{name}") for name in names)
        put, left, failures, aside, back = (row.version if row else 0 for row in rows)
        return [put - left - aside + back, aside - back, put, failures]

    def remove_job(self, queue: str, id_: str) -> None:
        """Delete a job's state and value. `drain` deletes its index rows."""
        for ns in (JOBS, VALUES):
            self._kv.discard(ns, f"{queue}*{id_}")

    def drain(self) -> Iterator[tuple[str, str]]:
        """Delete rows for as long as the caller goes on, yielding before each what it belongs to.

        That is (queue, ID) for a job, (queue, "") for a queue and ("", "") for anything else.
        """
        while self.may_remain:
            ns = NAMESPACES[self._emptied]
            page = self._kv.range(ns, self._start, None, limits.SCAN_PAGE_RECORDS)
            for record in page:
                yield _owner(ns, record.key)
                self._kv.discard(ns, record.key)
                self._start = record.key
            if not page:
                self._emptied += 1
                self._start = ""


def _owner(ns: str, key: str) -> tuple[str, str]:
    parts = key.split("*")
    try:
        if ns == QUEUES:
            job_commands.check_queue(key)
            return key, ""
        if ns in (TAKEN, READY, LATER, JOBS):
            queue = parts[1 if ns == LATER else 0]
            id_ = parts[-1]
            job_commands.check_queue(queue)
            job_commands.check_id(id_)
            return queue, id_
    except _ERRORS:
        pass  # no release has written this row
    return "", ""


def _read_row(data: bytes, revision: int) -> JobRow:
    """Decode a job. Any client can write a key, so a row that makes no sense is a failed job."""
    try:
        row = JobRow(*codec.loads(data)[: len(JobRow._fields)])._replace(revision=revision)
        integer("priority", row.priority, 0, len(PRIORITIES) - 1)
        integer("stage", row.stage, 0, limits.JOB_STAGES_MAX - 1)
        for count in (row.failures, row.deaths, row.declines):
            integer("count", count, 0, 2 * limits.JOB_TRIES_OR_JOBS_MAX)
        for words in (*row.errors, row.retried, row.key):
            text("text", words, limits.VALUE_BYTES_MAX, 0)
        for token in row.accepted:
            integer("token", token)
        if type(row.is_shared) is not bool or type(row.is_unconfirmed) is not bool:
            raise TypeError
        job_commands.check_carried(row.carried)
        row = row._replace(errors=list(row.errors), accepted=list(row.accepted))
        if row.status == "failed":
            row = row._replace(due_ms=0)
        return job_rows.decode(job_rows.encode(row, b""))
    except _ERRORS:
        return JobRow(1, 0, status="failed", errors=[UNREADABLE], revision=revision)
