"""Applies the commands with which programs put, take, finish and manage jobs.

A command touches only the table `jobs`, and has one revision, which is also the fencing token of
the jobs that it takes. It emits no events, and its result names jobs but never holds their values.
The exception is a job that leaves the outbox, whose row is deleted like any other key.

A put offers its jobs to the standing takes at the front of the waiting list. A waiter may be dead,
so an offered job is running but unconfirmed. The waiter's next take confirms the offer if it has
received it, and otherwise releases the jobs. If a transaction finishes the only job of an offer,
the take stands again.
"""

from collections import deque
from collections.abc import Callable, Generator, Sequence
from itertools import repeat
from operator import itemgetter
from typing import Any, Final

from quorate.core.machine import ops, results
from quorate.core.machine.commands import (
    FINISH_JOB_VERSION,
    FINISH_TOKEN_VERSION,
    KEY_ORDER_VERSION,
    KNOWN_JOBS_VERSION,
    SHARED_BATCH_VERSION,
)
from quorate.core.machine.jobs import migration
from quorate.core.machine.jobs.job_commands import (
    CONFIRM_ALL,
    CONFIRM_SUSPECTS,
    OUTBOX,
    OVERDUE,
    REPEATED,
    Options,
    Report,
    Take,
    outbox_key,
)
from quorate.core.machine.jobs.job_rows import (
    RECORD,
    RESULTS,
    JobRow,
    QueueRules,
    decode,
    inline_value,
    make_row,
    unset_options,
)
from quorate.core.machine.jobs.queue import Queue, ResultBatch, Waiter
from quorate.core.machine.jobs.stage_names import LISTS_MAX, names_of, placed
from quorate.core.machine.jobs.table import JobTable, StoredJob, misplaced_prefix, refundable_prefix
from quorate.core.machine.jobs.timers import DueJobs
from quorate.core.machine.kv import KvSpace
from quorate.core.machine.limits import JOBS_SWEPT_MAX
from quorate.core.machine.results import Result, failure_code
from quorate.core.machine.store import JOBS
from quorate.core.machine.write_batch import WriteBatch
from quorate.core.values import codec
from quorate.core.version import SAFE_DEFAULTS_VERSION

Handler = Callable[[list[Any]], Result]

UNCOUNTED_RESULT_BYTES_MAX: Final = 2048
"""A result with more bytes of IDs counts towards the limit of its session."""
OFFER_TRIES_MIN: Final = 3
"""A crash before an offer is confirmed counts only with the next, which must not be the last."""
JOBS_RECALLED_MAX: Final = 64
MOVES_UNREPORTED_MAX: Final = 6
"""Health reports a job that old and new workers have passed to each other more often."""
MISSING_STAGES_MAX: Final = 100
MISSING_STAGE_MS: Final = 45_000
"""How long health reports a missing stage. A job that waits for it comes up again sooner."""
_NORMAL: Final = Options().priority
_options_of: Final = itemgetter(2)
_NO_RESULT: Final = codec.encode_value(None)
_NEW_FIELDS: Final = tuple(JobRow(0, 0))[2:-1]


class JobApplier:
    """The job commands, except for the leader's, which are in `DueJobs`."""

    def __init__(self, fx: WriteBatch, table: JobTable, due: DueJobs, kv: KvSpace) -> None:
        self._kv = kv
        self._fx = fx
        self._table = table
        self._due = due

    def guarding(self, run: Handler) -> Handler:
        """Wrap the handler of transactions, so that none changes the old rows once they move.

        The wrapper also finishes the jobs of the branch that ran, each at a revision of its own.
        """
        namespaces = (migration.JOBS, migration.QUEUES)

        def guarded(command: list[Any]) -> Result:
            compares = command[2]
            if compares and compares[0][0] in namespaces and self._table.old.is_frozen:
                return results.JOBS_MOVED
            finishes = [part for part in (*command[3], *command[4]) if part[0] == ops.JOB_FINISH]
            if not finishes:
                return run(command)
            fenced = [part for part in finishes if len(part) > 3]
            if self._table.version() < (FINISH_TOKEN_VERSION if fenced else FINISH_JOB_VERSION):
                return results.MALFORMED  # the result that an old log had
            for _, name, id_, token in fenced:
                if (row := self._table.running.get((name, id_))) is None or row.token != token:
                    return results.JOB_LOST
            if failure_code(result := run(command)):
                return result
            for at, operation in enumerate(command[3 if result[1] else 4]):
                if operation[0] == ops.JOB_FINISH:
                    result[2][at] = [int(self._finish(*operation[1:3]))]
            return result

        return guarded

    def _finish(self, name: str, id_: str) -> bool:
        """Complete a job if it is running and is not in a pipeline. Return whether it was."""
        table = self._table
        if (row := table.running.get((name, id_))) is None:
            return False
        now_ms = max(self._due.tick_ms(), row.renewed_ms)
        revision = table.begin()
        queue = table.open(name, now_ms)
        if is_single := len(queue.rules.stages) <= 1:
            self._report(queue, [(id_, row.token, "done", _NO_RESULT)], now_ms)
            stage = queue.stage(0)
            for waiter_id, waiter in stage.waiters.items():
                if waiter.revision == row.token and list(waiter.offered) == [id_]:
                    rest = waiter._replace(asked=waiter.unfilled, revision=revision, offered=())
                    stage.wait(waiter_id, rest)
                    break
        table.end()
        return is_single

    def put(self, command: list[Any]) -> Result:
        """[revision, the positions of the jobs that had no room, those of known IDs if any]"""
        _, _, name, now_ms, jobs, declared, *fills = command
        table = self._table
        revision = table.begin()
        queue = table.open(name, now_ms)
        refused: list[int] = []
        if declared:
            self._restore(queue, declared)
        room = queue.rules.jobs_max - queue.depth - queue.failed
        # `at_us` orders the jobs, so it must increase even if the senders' clocks differ.
        at_us = max(queue.last_us, now_ms * 1000 - 1)
        rest = (*_NEW_FIELDS, revision)
        known: list[int] = []
        idle = self._idle_workers(queue, fills=bool(fills))
        given = [*map(_options_of, jobs)]
        if any(given) and len({options[0] if options else _NORMAL for options in given}) > 1:
            idle.close()  # a take chooses among priorities, and offers go by position
        for position, (id_, value, options) in enumerate(jobs):
            if table.find(queue, id_) is not None:
                known.append(position)
                continue
            if room <= 0:
                refused.append(position)
                continue
            room -= 1
            at_us += 1
            if options is None:
                row = make_row((_NORMAL, at_us, *rest))
            else:
                priority, delay_ms, expires_in_ms, key, carried = options
                due_ms, expires_ms = (ms and now_ms + ms for ms in (delay_ms, expires_in_ms))
                row = JobRow(
                    *(priority, at_us, carried, "waiting", due_ms),
                    key=key,
                    expires_ms=expires_ms,
                    revision=revision,
                )
                # It could expire at a dead waiter. No later job may overtake one that must wait.
                if not due_ms and (expires_ms or not queue.has_room(id_.encode(), row)):
                    idle.close()
            if not row.due_ms and (worker := next(idle, None)):
                (_, _, _, taker, ttl_ms, process, _, listed), offered = worker
                if listed:
                    row = row._replace(stage_names=[listed])
                row = row.taken(revision, taker, ttl_ms, now_ms, process, True, revision)
                offered.append(id_)
            table.write(queue, id_, None, row, value)
        queue.last_us = at_us
        table.end()
        if known and table.version() >= KNOWN_JOBS_VERSION:
            return [revision, refused, known]
        return [revision, refused]

    def _idle_workers(self, queue: Queue, *, fills: bool) -> Generator[tuple[Waiter, list[str]]]:
        """Yield the waiter of each new job that is to be offered, and the list for the job's ID."""
        stage = queue.stages.get(0)
        rules = queue.rules.of_stage(0) if queue.rules.stages else queue.rules
        if not stage or stage.available or rules.tries < OFFER_TRIES_MIN:
            return
        is_shared = not fills and self._table.version() >= SHARED_BATCH_VERSION
        turns: deque[tuple[Waiter, list[str]]] = deque()
        for id_, waiter in list(stage.waiters.items()):
            if not waiter.unfilled:
                if (queue.name, waiter.offered[0]) not in self._table.running:  # it has died
                    del stage.waiters[id_]
            elif waiter.host and not waiter.offered:
                offered: list[str] = []
                stage.wait(id_, waiter._replace(revision=self._fx.revision, offered=offered))
                yield from repeat((waiter, offered), 1 if is_shared else waiter.asked)
                turns.append((waiter, offered))
            else:  # it is the turn of a waiter that must ask for its jobs
                return
        while turns:  # every waiter has a job, and the rest are dealt round-robin
            waiter, offered = turn = turns.popleft()
            if len(offered) < waiter.asked:
                yield turn
                turns.append(turn)

    def deliver(self, command: list[Any]) -> Result:
        """[revision]"""
        name = command[2]
        jobs = command[4]
        pending = [job for job in jobs if self._kv.record(OUTBOX, outbox_key(name, job[0]))]
        revision, refused, *_ = self.put([*command[:4], pending, None])
        for position in sorted(set(range(len(pending))).difference(refused)):
            self._kv.discard(OUTBOX, outbox_key(name, pending[position][0]))
        return [revision]

    def exchange(self, command: list[Any]) -> Result:
        """[revision, the positions of the reports that came too late, the IDs that were taken]"""
        _, _, name, now_ms, reports, take, *host = command
        table = self._table
        revision = table.begin()
        queue = table.open(name, now_ms)
        if reports:
            id_, _, verb, _ = reports[-1]
            if verb in RESULTS and (job := table.find(queue, id_)):
                put_ms = job[0].at_us // 1000
                queue.last_results.appendleft(ResultBatch(put_ms, now_ms, len(reports)))
            else:
                queue.last_results.clear()
        lost = self._report(queue, reports, now_ms)
        taken = [] if take is None else self._take(queue, Take(*take), now_ms, len(reports), *host)
        table.end()
        if (size_bytes := sum(map(len, taken))) > UNCOUNTED_RESULT_BYTES_MAX:
            self._fx.carried_bytes += size_bytes
        return [revision, lost, taken]

    def _report(self, queue: Queue, reports: Sequence[Report], now_ms: int) -> list[int]:
        """Apply reports, and return the positions of those that came too late."""
        table = self._table
        rules = queue.rules
        revision = self._fx.revision
        lost: list[int] = []
        for position, (id_, token, verb, payload) in enumerate(reports):
            job = table.find(queue, id_)
            if job and (row := job[0]).accepts(token, verb):
                if rules.stages:  # another program's shorter list must not end the job
                    stages = max(queue.rules.stages, names_of(*row.stage_names), key=len)
                    rules = queue.rules.of_stage(row.stage)._replace(stages=stages)
                if verb in RESULTS:
                    new = row.finished(rules, now_ms, revision)
                else:
                    new, payload = row.reported(verb, payload, rules, now_ms).at(revision), None
                if new.status in ("waiting", "failed"):  # the taker had the job: refund nothing
                    new = new._replace(taker=0)
                table.write(queue, id_, job, new, payload)
            # A result that was accepted before is a retry, so it is not reported as lost.
            elif verb == "extend" or (verb in RESULTS and not (job and token in job[0].accepted)):
                lost.append(position)
        return lost

    def _take(
        self, queue: Queue, take: Take, now_ms: int, reported: int, host: str = ""
    ) -> list[str]:
        table = self._table
        if host and take.taker not in table.barred:  # a late copy does not know the newer offers
            self._end_offer(queue, take, now_ms)
        if take.declared and take.count:  # the worker of a pipeline always declares its length
            self._restore(queue, take.declared)
            if take.stage_names and take.stage_names not in queue.named:
                named = {*queue.named}
                if len(named) >= LISTS_MAX:
                    named &= {*QueueRules._fields}
                table.set_rules(queue, queue.rules, [*named, take.stage_names])
        job = table.find(queue, take.id) if take.id else None
        if take.mode == REPEATED:
            # The first copy may still arrive, and would take jobs that nobody receives.
            table.bar(take.taker)
            if (taken := self._recover(queue, take.taker, now_ms)) or not take.id:
                return taken
            job = table.find(queue, take.id)
        elif take.taker in table.barred:
            return []
        if take.id:
            return [take.id] if job and self._take_named(queue, job, take, now_ms) else []
        if take.stage_names and take.count:
            self._recall(queue, take)
        stage = queue.stage(take.stage)
        taken: list[str] = []
        missed = 0
        count = take.count
        # A process that reports several jobs is busy. Smaller takes would only multiply commands.
        is_idle = reported <= 1 and take.waiter in stage.waiters
        counts_by_key = queue.rules.key_limit > 0 and table.version() >= KEY_ORDER_VERSION
        while len(taken) < count and missed < JOBS_SWEPT_MAX:
            if (next_id := queue.pick(stage, counts_by_key=counts_by_key)) is None:
                break
            id_ = next_id.decode()
            job = table.find(queue, id_)
            assert job is not None  # a job and its index rows are written together
            if is_idle and not taken and table.version() >= SHARED_BATCH_VERSION:
                queue.settle()
                count = min(count, stage.share_of(take.waiter, job[0].revision))
            if self._start(queue, id_, job, take, now_ms):
                taken.append(id_)
            else:
                missed += 1
        if take.waiter:
            terms = take.taker, take.ttl_ms, take.process, (), take.stage_names
            waiter = Waiter(take.count - len(taken), self._fx.revision, host, *terms)
            if not host and table.version() >= SAFE_DEFAULTS_VERSION:
                waiter = self._with_open_offer(queue, stage.waiters.get(take.waiter)) or waiter
            stage.wait(take.waiter, waiter, is_overdue=take.mode == OVERDUE)
        return taken

    def _with_open_offer(self, queue: Queue, waiter: Waiter | None) -> Waiter | None:
        """Return what stays of a withdrawn waiter, so that its next take can release its offer."""
        if waiter and any((queue.name, id_) in self._table.running for id_ in waiter.offered):
            return waiter._replace(asked=len(waiter.offered))
        return None

    def _recall(self, queue: Queue, take: Take) -> None:
        """End the delay of the first misplaced jobs, if this taker can continue them.

        Otherwise the workers that lack their stage could delay them again and again.
        """
        table = self._table
        prefix = misplaced_prefix(queue, take.stage)
        wanted = take.count
        for key in table.index.keys(prefix, limit=JOBS_RECALLED_MAX):
            job = table.find(queue, id_ := key[len(prefix) + 8 :].decode())
            assert job is not None
            new = placed(job[0], take.stage_names, queue.named)
            if not (wanted and new and new.stage == take.stage):
                return
            wanted -= new.status != "done"
            table.write(queue, id_, job, job[0]._replace(due_ms=0).at(self._fx.revision))

    def _end_offer(self, queue: Queue, take: Take, now_ms: int) -> None:
        """Confirm the jobs on offer to a waiter if it has received them, or else release them."""
        waiters = queue.stage(take.stage).waiters
        if waiter := waiters.get(take.waiter):
            verb = "extend" if take.revision >= waiter.revision else "release"
            ids = (id_ for id_ in waiter.offered if (queue.name, id_) in self._table.running)
            self._report(queue, [(id_, waiter.revision, verb, None) for id_ in ids], now_ms)
            if take.mode == REPEATED:  # the waiter cannot know whether its take stands
                del waiters[take.waiter]

    def _take_named(self, queue: Queue, job: StoredJob, take: Take, now_ms: int) -> bool:
        row = job[0]
        if row.stage != take.stage:
            return False
        if row.status == "running":
            is_offered = row.is_unconfirmed and row.token == take.revision
            return is_offered and self._start(queue, take.id, job, take, now_ms)
        is_ready = row.status == "waiting" and not row.due_ms and row.revision == take.revision
        may_start = is_ready and queue.has_room(take.id.encode(), row)
        return may_start and self._start(queue, take.id, job, take, now_ms)

    def _start(self, queue: Queue, id_: str, job: StoredJob, take: Take, now_ms: int) -> bool:
        """Hand a job to the taker and return True, or fail it if it has missed its deadline."""
        row = job[0]
        revision = self._fx.revision
        if row.expires_ms and 0 < row.deadline_ms <= now_ms:
            self._table.write(queue, id_, job, row.missed(queue.rules, now_ms).at(revision))
            return False
        _, _, ttl_ms, taker, process, _, confirm = take[:7]
        if queue.rules.stages and not (row := self._place(queue, id_, job, take, now_ms)):
            return False
        is_unconfirmed = confirm == CONFIRM_ALL or (confirm == CONFIRM_SUSPECTS and row.deaths > 0)
        token = row.token if row.status == "running" else revision
        new = row.taken(token, taker, ttl_ms, now_ms, process, is_unconfirmed, revision)
        self._table.write(queue, id_, job, new)
        return True

    def _place(
        self, queue: Queue, id_: str, job: StoredJob, take: Take, now_ms: int
    ) -> JobRow | None:
        """Return a pipeline's job if the taker has its stage there. Otherwise move or delay it."""
        row = job[0]
        if not take.stage_names:  # over HTTP or in an old log, the position decides
            return row._replace(stage_names=())
        missing = self._table.missing_stages
        awaited = queue.name, dict(enumerate(names_of(*row.stage_names))).get(row.stage, row.stage)
        new = placed(row, take.stage_names, queue.named)
        if new and new.status == "done":
            missing.pop(awaited, None)
            new = row.finished(queue.rules._replace(stages=()), now_ms)
        elif new and new.stage == take.stage:
            missing.pop(awaited, None)
            return new
        else:
            if not new or row.declines >= MOVES_UNREPORTED_MAX:
                if len(missing) > MISSING_STAGES_MAX:
                    missing.clear()
                missing[awaited] = now_ms + MISSING_STAGE_MS
            new = (new or row).misplaced(now_ms)
        self._table.write(queue, id_, job, new.at(self._fx.revision))
        return None

    def _recover(self, queue: Queue, taker: int, now_ms: int) -> list[str]:
        """Renew and return the jobs that a taker never received, and refund those that expired."""
        table = self._table
        prefix = refundable_prefix(queue, taker)
        # `table.running` has another order on each host, and results must be equal on all.
        running = sorted(
            (row.at_us, id_)
            for (name, id_), row in table.running.items()
            if row.taker == taker and name == queue.name
        )
        taken = [id_ for _, id_ in running]
        for id_ in taken + [key[len(prefix) :].decode() for key in table.index.keys(prefix)]:
            job = table.find(queue, id_)
            assert job is not None
            row = job[0]
            if row.status == "running":
                new = row._replace(renewed_ms=now_ms)
            else:
                new = (row.refunded() or row)._replace(taker=0)
            table.write(queue, id_, job, new.at(self._fx.revision))
        return taken

    def retry(self, command: list[Any]) -> Result:
        """[revision, "" or the status of a job that cannot be retried]"""
        _, _, name, now_ms, id_, request_id, *seen = command
        table = self._table
        revision = table.begin()
        queue = table.open(name, now_ms)
        result: Result = [revision, ""]
        if (job := table.find(queue, id_)) is None:
            result = results.NOT_FOUND
        elif not request_id or job[0].retried != request_id:
            if job[0].status != "failed":
                result = [revision, job[0].status]
            elif job[0].has_changed(*seen):
                result = results.JOB_CHANGED
            else:
                table.write(queue, id_, job, job[0].revived(request_id).at(revision))
        table.end()
        return result

    def cancel(self, command: list[Any]) -> Result:
        """[revision]"""
        _, _, name, now_ms, id_, *seen = command
        table = self._table
        revision = table.begin()
        queue = table.open(name, now_ms)
        if any(seen) and (not (job := table.find(queue, id_)) or job[0].has_changed(*seen)):
            table.end()
            return results.JOB_CHANGED
        if self._kv.discard(OUTBOX, outbox_key(name, id_)) and table.find(queue, id_) is None:
            # The job passes through the queue, so that those who await it are woken.
            queue.last_us += 1
            table.write(queue, id_, None, JobRow(_NORMAL, queue.last_us).at(revision), b"")
        if (job := table.find(queue, id_)) is not None and job[0].status != "done":
            table.write(queue, id_, job, None)
        table.end()
        return [revision]

    def set_rules(self, command: list[Any]) -> Result:
        """[revision]"""
        _, _, name, options = command
        table = self._table
        revision = table.begin()
        queue = table.open(name, self._due.tick_ms())
        self._set(queue, options)
        table.end()
        return [revision]

    def _restore(self, queue: Queue, declared: dict[str, Any]) -> None:
        """Store the options of a handle again if the queue was deleted since it declared them."""
        if missing := unset_options(declared, queue.named):
            self._set(queue, missing)

    def _set(self, queue: Queue, options: dict[str, Any]) -> None:
        table = self._table
        before = queue.rules
        table.set_rules(queue, before.updated(options), {*queue.named, *options})
        if queue.rules.key_limit != before.key_limit:
            # A key without running jobs has room under any limit.
            for job in sorted(job for job in table.running if job[0] == queue.name):
                queue.touch(table.running[job])

    def purge(self, command: list[Any]) -> Result:
        """[revision, the number of deleted jobs, the cursor of the next batch or None]"""
        _, _, name, now_ms, statuses, after, delete = command
        table = self._table
        revision = table.begin()
        if table.old.may_remain:
            self._due.migrate(now_ms)
            table.end()
            return [revision, 0, after]
        queue = table.open(name, now_ms)
        deleted = 0
        prefix = RECORD + queue.prefix
        began, until_us, last_id, after = after or table.purge_start(queue)
        start, stop = (prefix + id_.encode() + b"\0" for id_ in (after, last_id))
        page = self._fx.scan(JOBS, start, stop, limit=JOBS_SWEPT_MAX) if start < stop else []
        for key, record in page:
            after = key[len(prefix) :].decode()
            row = decode(record)
            # A migrated job can have a later time than `last_us`, but not a later revision.
            is_newer = row.at_us > until_us and row.revision > began
            if row.status in statuses and not is_newer:
                table.write(queue, after, (row, inline_value(record)), None)
                deleted += 1
        is_last = len(page) < JOBS_SWEPT_MAX
        if is_last and delete and not queue.rows:
            table.set_rules(queue, None)
            table.drop(queue)
        table.end()
        return [revision, deleted, None if is_last else [began, until_us, last_id, after]]
