"""Stores jobs and queues. `JobTable.write` is the one function that changes a job.

Memory holds the running jobs and a bounded cache of queues. Like the indexes, the state of a queue
follows from the commands and is written just before a flush.
"""

from collections import deque
from collections.abc import Callable, Iterable
from itertools import repeat
from typing import Final

from quorate.core.machine.commands import FAILED_VERSION, FIRST_ATTEMPT_VERSION, KEY_ORDER_VERSION
from quorate.core.machine.jobs import job_rows
from quorate.core.machine.jobs.index import Index, IndexRange
from quorate.core.machine.jobs.job_commands import Cursor
from quorate.core.machine.jobs.job_rows import (
    INLINE_BYTES_MAX,
    RECORD,
    JobRow,
    QueueRules,
    decode,
    encode,
    inline_value,
)
from quorate.core.machine.jobs.migration import LegacyJobs
from quorate.core.machine.jobs.queue import Queue
from quorate.core.machine.kv import KvSpace
from quorate.core.machine.large_values import is_reference
from quorate.core.machine.limits import JOB_QUEUE_IDLE_MS, JOB_TAKERS_BARRED_MAX, SCAN_PAGE_RECORDS
from quorate.core.machine.store import JOBS, Store, prefix_stop
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.structures.dicts import drop_oldest
from quorate.core.values import codec

CACHED_STATES_MAX: Final = 16_384
"""The number of queues and keys in memory. The cache is cleared when it is full."""
RECENT_JOBS_MAX: Final = 4096
"""The number of recently written jobs that are kept decoded. This cache is cleared when full."""
RECENT_DONE_JOBS_MAX: Final = 128
"""How many of them may be done. A cache that keeps growing keeps the garbage collector busy."""
UNSAVED_ROWS_MAX: Final = 4096
UNSAVED_QUEUES_MAX: Final = 256
FINISHED_JOBS_MAX: Final = 64
"""The jobs that one command finishes share their rows in the index of due work."""

_NEW_QUEUE: Final = (0, 0, 0, 0, 0, 0, 0, 0, 0, ())

StoredJob = tuple[JobRow, bytes | None]
"""A job's state, and its value unless that has a row of its own."""


class JobTable:
    """The table `jobs`. A command calls `begin`, then `open` and `write`, and then `end`."""

    def __init__(
        self, fx: WriteBatch, store: Store, kv: KvSpace, version: Callable[[], int]
    ) -> None:
        self.version = version
        """Returns the command version of the group."""
        self._fx = fx
        self._store = store
        self._large = kv.large
        self.index = Index(store)
        data = store.get(JOBS, job_rows.STATE)
        old, due_count, barred = ((False, 0, ""), 0, ()) if data is None else codec.loads(data)
        self.old = LegacyJobs(fx, kv, old)
        self.due = IndexRange(self.index, job_rows.DUE, due_count)
        self.barred: dict[int, None] = dict.fromkeys(barred)
        """The latest takers that were repeated. Their first copy may still arrive."""
        self.missing_stages: dict[tuple[str, str | int], int] = {}
        """For health only: until when a stage is reported, by queue and name or position."""
        self.running: dict[tuple[str, str], JobRow] = {}
        """The running jobs by queue and ID. Their order differs between hosts."""
        for key in self.index.keys(job_rows.TAKEN):
            queue, _, id_ = key[1:].decode().partition("*")
            self.running[queue, id_] = decode(store.get(JOBS, RECORD + key[1:]) or b"")
        self.recent: dict[tuple[str, str], StoredJob] = {}
        self._done: deque[tuple[str, str]] = deque()
        self._records: dict[bytes, bytes] = {}
        """The records that this command has written. They are in `recent`, and stored by `end`."""
        self._queues: dict[str, Queue] = {}
        self._cached = 0
        self._open: dict[Queue, None] = {}
        self._unsaved: dict[Queue, None] = {}
        self._is_saved = True
        self._finished: dict[tuple[str, int], list[str]] = {}

    # --- commands ---------------------------------------------------------------------------------

    def begin(self) -> int:
        """Start a command, and return its revision."""
        if not self.old.is_frozen:
            self.old.freeze()
        self._is_saved = False
        return self._fx.next_revision()

    def open(self, name: str, used_ms: int = 0) -> Queue:
        """Return a queue that this command may change."""
        queue = self._queues.get(name) or self._load(name, is_opened=True)
        self._open[queue] = None
        queue.used_ms = max(queue.used_ms, used_ms)
        self._fx.job_changes.setdefault(name, [])
        return queue

    def end(self) -> None:
        if self._records:
            self._fx.put_many(JOBS, list(self._records), list(self._records.values()))
            self._records.clear()
            if len(self.recent) > RECENT_JOBS_MAX:
                self.recent.clear()
        if self._finished:
            self._index_finished()
        for queue in self._open:
            queue.settle()
            if not queue.rows and not queue.drop_ms:
                queue.drop_ms = queue.used_ms + JOB_QUEUE_IDLE_MS
                self.due.add(queue.drop_ms.to_bytes(8) + queue.prefix)
            self._cached += queue.loaded
            queue.loaded = 0
        self._unsaved |= self._open
        self._open.clear()
        if len(self.index.unsaved) > UNSAVED_ROWS_MAX or len(self._unsaved) > UNSAVED_QUEUES_MAX:
            self.save()
        self._trim()

    def _index_finished(self) -> None:
        revision = self._fx.revision.to_bytes(8)
        serial = 0
        for (name, due_ms), ids in self._finished.items():
            for at in range(0, len(ids), FINISHED_JOBS_MAX):
                serial += 1
                key = due_ms.to_bytes(8) + b"*" + revision + serial.to_bytes(2)
                self.due.add(key, codec.dumps([name, ids[at : at + FINISHED_JOBS_MAX]]))
            self._done += zip(repeat(name), ids)
        self._finished.clear()
        while len(self._done) > RECENT_DONE_JOBS_MAX:
            self.recent.pop(self._done.popleft(), None)

    def adopt_old_jobs(self) -> None:
        """Resume the migration if an older release has stored jobs after the freeze."""
        old = self.old
        if not old.is_frozen or not old.exist():
            return
        self.begin()
        if not old.may_remain:  # otherwise the queues include the old counters already
            for name in old.queues():
                self._count_old_jobs(self.open(name))
        old.rewind()
        self.end()

    def _count_old_jobs(self, queue: Queue) -> None:
        """Count the old jobs that will move to a queue. One whose ID is in use here is dropped."""
        if not queue.named and (rules := self.old.rules(queue.name)) is not None:
            self.set_rules(queue, rules, QueueRules._fields)
        after = ""
        while rows := self.old.rows(queue.name, after, SCAN_PAGE_RECORDS):
            for id_, row in rows:
                if self._store.get(JOBS, RECORD + queue.prefix + id_.encode()) is None:
                    queue.put_total += 1
                    queue.failed += row.status == "failed"
                    queue.depth += row.status not in ("done", "failed")
                else:
                    self.old.remove_job(queue.name, id_)
            after = rows[-1][0]

    def bar(self, taker: int) -> None:
        self.barred[taker] = None
        drop_oldest(self.barred, JOB_TAKERS_BARRED_MAX)

    def save(self) -> None:
        """Write what is only in memory. Call this between commands."""
        if self._is_saved:
            return
        self.index.save()
        for queue in self._unsaved:
            queue.save()
        self._unsaved.clear()
        state = [self.old.saved(), self.due.count, list(self.barred)]
        self._store.put(JOBS, job_rows.STATE, codec.dumps(state))
        self._is_saved = True

    # --- queues -----------------------------------------------------------------------------------

    def queue(self, name: str) -> Queue:
        """Return a queue for reading, between commands. One that does not exist is empty."""
        if name not in self._queues:
            self._trim()
        return self._queues.get(name) or self._load(name, is_opened=False)

    def _load(self, name: str, *, is_opened: bool) -> Queue:
        prefix = f"{name}*".encode()
        old = self.old
        data = self._store.get(JOBS, job_rows.QUEUE + prefix)
        if data is None and old.may_remain:
            saved = [*old.counters(name), *_NEW_QUEUE[4:]]
            rules = old.rules(name)
            queue = Queue(self._store, self.index, name, rules or QueueRules(), saved)
            if not is_opened:  # the old rows can change, so this must not be cached
                return queue
            if rules is not None:
                self.set_rules(queue, rules, QueueRules._fields)
        else:
            options = self._store.get(JOBS, job_rows.RULES + prefix)
            values, named = ((), ()) if options is None else codec.loads(options)
            saved = _NEW_QUEUE if data is None else codec.loads(data)
            queue = Queue(self._store, self.index, name, QueueRules(*values), saved)
            queue.named = named
        self._queues[name] = queue
        self._cached += 1
        return queue

    def _trim(self) -> None:
        if self._cached > CACHED_STATES_MAX:
            self.save()
            self._queues.clear()
            self._cached = 0

    def set_rules(self, queue: Queue, rules: QueueRules | None, named: Iterable[str] = ()) -> None:
        """Store a queue's options with the names of those that were set, or remove them."""
        queue.rules, queue.named = rules or QueueRules(), sorted(named)
        if rules is None:
            self._fx.delete(JOBS, job_rows.RULES + queue.prefix)
        else:
            self._fx.put(
                JOBS, job_rows.RULES + queue.prefix, codec.dumps([list(rules), queue.named])
            )

    def purge_start(self, queue: Queue) -> Cursor:
        """Return the cursor of a purge that covers the jobs that the queue has now."""
        prefix = RECORD + queue.prefix
        last = self._store.scan(JOBS, prefix, prefix_stop(prefix), reverse=True, limit=1)
        last_id = last[0][0][len(prefix) :].decode() if last else ""
        return [self._fx.revision, queue.last_us, last_id, ""]

    def drop(self, queue: Queue) -> None:
        """Remove the state of an open queue that has no jobs. Its options stay."""
        queue.settle()
        queue.save()  # this deletes the rows of its groups
        if queue.drop_ms:
            self.due.remove(queue.drop_ms.to_bytes(8) + queue.prefix)
        self._fx.delete(JOBS, job_rows.QUEUE + queue.prefix)
        del self._queues[queue.name], self._open[queue]
        self._unsaved.pop(queue, None)

    # --- jobs -------------------------------------------------------------------------------------

    def find(self, queue: Queue, id_: str) -> StoredJob | None:
        """Return a job of an open queue, after moving it here if it is still in the old rows."""
        if stored := self.recent.get((queue.name, id_)):
            return stored
        record = self._store.get(JOBS, RECORD + queue.prefix + id_.encode())
        if record is not None:
            return decode(record), inline_value(record)
        if not self.old.may_remain or (row := self.old.row(queue.name, id_)) is None:
            return None
        counters = queue.depth, queue.failed, queue.put_total
        self.write(queue, id_, None, row, self.old.value(queue.name, id_))
        queue.depth, queue.failed, queue.put_total = counters  # the old counters include the job
        self.old.remove_job(queue.name, id_)
        return self.recent[queue.name, id_]

    def write(
        self,
        queue: Queue,
        id_: str,
        stored: StoredJob | None,
        new: JobRow | None,
        value: bytes | None = None,
    ) -> None:
        """Create, change or delete a job. A `value` of None is kept."""
        encoded_id = id_.encode()
        job = queue.prefix + encoded_id
        if stored is None:
            queue.rows += 1
            queue.put_total += 1
            inline: bytes | None = b""
        else:
            old, inline = stored
            self._leave(queue, id_, encoded_id, old)
            if old.key and self.version() >= KEY_ORDER_VERSION:
                queue.update_holder(encoded_id, old, new)
            # A job that succeeds at once, without an extension, skips all of this.
            if new and (new.errors or new.deaths or new.status == old.status == "running"):
                queue.failures_total += new.failures > old.failures
                if new.status == "failed" != old.status:
                    self._fx.failed_jobs.append((queue.name, id_, old, new))
                if (
                    new.status != "done"
                    and new.stage == old.stage
                    and self.version() >= FIRST_ATTEMPT_VERSION
                ):
                    # A waiting job's `renewed_ms` may be that of an earlier stage.
                    new = new._replace(
                        since_ms=old.since_ms or (0 if old.status == "waiting" else old.renewed_ms)
                    )
        if self._large.count and (new is None or value is not None):
            self._large.replace(_reference(inline), b"" if new is None else _reference(value))
        if new is None:
            queue.rows -= 1
            self._fx.job_changes[queue.name].append(id_)
            self.recent.pop((queue.name, id_), None)
            self._records.pop(RECORD + job, None)
            self._fx.delete(JOBS, RECORD + job)
            if inline is None:
                self._fx.delete(JOBS, job_rows.VALUE + job)
            return
        if value is not None:
            if len(value) > INLINE_BYTES_MAX:
                self._fx.put(JOBS, job_rows.VALUE + job, value)
                value = None
            elif inline is None:
                self._fx.delete(JOBS, job_rows.VALUE + job)
            inline = value
        self._records[RECORD + job] = encode(new, inline)
        self.recent[queue.name, id_] = new, inline
        self._enter(queue, id_, encoded_id, new)

    def _enter(self, queue: Queue, id_: str, encoded_id: bytes, row: JobRow) -> None:
        status = row.status
        if status == "running":
            queue.depth += 1
            queue.touch(row).running += 1
            self.running[queue.name, id_] = row
            self.index.add(job_rows.TAKEN + queue.prefix + encoded_id)
            return
        if status == "done":
            queue.done_total += 1
            self._fx.job_changes[queue.name].append(id_)
            self._finished.setdefault((queue.name, row.due_ms), []).append(id_)
            return
        if status == "failed":
            queue.failed += 1
            if self.version() >= FAILED_VERSION:
                self.index.add(job_rows.FAILED + queue.prefix + encoded_id)
            self._fx.job_changes[queue.name].append(id_)
        else:
            queue.depth += 1
            if not row.due_ms:
                queue.add_ready(encoded_id, row)
            elif row.is_misplaced:
                self.index.add(_misplaced_key(queue, encoded_id, row))
        if (row.due_ms or row.expires_ms) and (due_ms := _due_ms(row)):
            self.due.add(due_ms.to_bytes(8) + queue.prefix + encoded_id)
        if row.taker and row.refunded():
            self.index.add(refundable_prefix(queue, row.taker) + encoded_id)

    def _leave(self, queue: Queue, id_: str, encoded_id: bytes, row: JobRow) -> None:
        """Undo `_enter`. A finished job stays in the index of due work, where it does no harm."""
        status = row.status
        if status == "running":
            queue.depth -= 1
            queue.touch(row).running -= 1
            del self.running[queue.name, id_]
            self.index.remove(job_rows.TAKEN + queue.prefix + encoded_id)
            return
        if status == "done":
            return
        if status == "failed":
            queue.failed -= 1
            self.index.remove(job_rows.FAILED + queue.prefix + encoded_id)
        else:
            queue.depth -= 1
            if not row.due_ms:
                queue.remove_ready(encoded_id, row)
            elif row.is_misplaced:
                self.index.remove(_misplaced_key(queue, encoded_id, row))
        if (row.due_ms or row.expires_ms) and (due_ms := _due_ms(row)):
            self.due.remove(due_ms.to_bytes(8) + queue.prefix + encoded_id)
        if row.taker and row.refunded():
            self.index.remove(refundable_prefix(queue, row.taker) + encoded_id)


def refundable_prefix(queue: Queue, taker: int) -> bytes:
    return job_rows.REFUNDABLE + queue.prefix + taker.to_bytes(8)


def misplaced_prefix(queue: Queue, stage: int) -> bytes:
    return job_rows.MISPLACED + queue.prefix + bytes((stage,))


def _misplaced_key(queue: Queue, encoded_id: bytes, row: JobRow) -> bytes:
    return misplaced_prefix(queue, row.stage) + row.at_us.to_bytes(8) + encoded_id


def _reference(value: bytes | None) -> bytes:
    """Return a job's value if it refers to a large value, which the job then holds."""
    return value if value is not None and is_reference(value) else b""


def _due_ms(row: JobRow) -> int:
    """Return when a sweep must change a waiting or failed job, or 0."""
    return min(filter(None, (row.due_ms, row.deadline_ms)), default=0)
