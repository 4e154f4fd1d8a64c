"""Implements the job operations on a host, for local programs, clients and the HTTP API.

The state machine decides every change. This module validates the calls, combines them into
commands, and reads the outcome from the local state. Every operation is idempotent.
"""

import asyncio
import math
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import batched
from typing import TYPE_CHECKING, Any, Final, Literal, get_args

from quorate.core.calls.pagination import PageBudget
from quorate.core.errors import (
    JobLost,
    LockLost,
    NotFound,
    Refused,
    StorageFull,
    UsageError,
)
from quorate.core.group.batching import Batcher, BatchLimits
from quorate.core.group.fingerprints import is_reused
from quorate.core.group.space_quota import SMALL_BYTES
from quorate.core.machine.jobs import job_commands
from quorate.core.machine.jobs.job_commands import (
    OUTBOX,
    Cursor,
    NewJob,
    Take,
    outbox_key,
)
from quorate.core.machine.jobs.job_rows import RESULTS, STATUSES, JobRow, Verb, unset_options
from quorate.core.machine.jobs.queue import Waiter
from quorate.core.machine.large_values import is_reference
from quorate.core.system.clock import countdown
from quorate.core.telemetry.error_logging import RepeatFilter
from quorate.hosts.queues import checks
from quorate.hosts.queues.request_retries import with_retries
from quorate.hosts.queues.waits import Waits
from quorate.hosts.queues.worker_messages import (
    CALL_S,
    PutOptions,
    Report,
    View,
    encode_options,
    size_of,
    work_of,
)
from quorate.hosts.queues.workers import Workers
from quorate.hosts.queues.writes import Writes, read_job, size_of_job
from quorate.hosts.user_code.value_validation import check_size
from quorate.hosts.workers.crash_gate import CrashGate
from quorate.hosts.workers.doubt_records import DOUBTS

if TYPE_CHECKING:
    from quorate.core.group.group import Group

CHECK_ROWS: Final = 500
CHECK_QUEUES: Final = 200
PAGE_BYTES: Final = 2 * 1024 * 1024
STATISTICS_QUEUES_MAX: Final = 2000
"""`statistics` covers the first this many queues by name."""
TIMEOUT_STEP_S: Final = 0.05
"""Calls share a command, and so a deadline, only if their timeouts differ by less than this."""
BATCH: Final = BatchLimits(job_commands.JOBS_MAX, 128 * 1024, TIMEOUT_STEP_S)
"""A larger command would save nothing, and hold up other writes on a slow link."""
QUICK_JOB_S: Final = 0.002
"""Quick jobs take at most this long each, in addition to four commit latencies for all of them."""
QUICK_MAX_S: Final = 0.5
"""A job that takes longer is never quick, however slow commits are."""
QUICK_MEMORY_MS: Final = 400
"""After a longer pause, earlier jobs say nothing about the next ones."""
QUICK_JOBS_MIN: Final = 32
"""Fewer quick jobs are not a stream, however small the next batch is."""
LARGE_BATCH_JOBS: Final = 16
"""So many concurrent puts usually come from callers in a loop, whom sharing splits."""
LARGE_BATCH_MEMORY_MS: Final = 5000
"""Replaces `QUICK_MEMORY_MS` for a large batch."""
SPLIT_QUEUES_MAX: Final = 1000
REGROUP_MAX_S: Final = 0.2
"""The longest that results are held back. The stream must still be remembered afterwards."""
BatchKey = tuple[str, int]
"""A queue and a timeout in steps, so that calls with different timeouts fill parallel batches."""
Put = tuple[NewJob, dict[str, Any] | None]
"""A job, and the options that its handle declares."""
NotAdded = View | Literal["full"]
"""Why a put added no job: the stored job with its ID, or that the queue had no room."""


class Jobs:
    """The job operations of one host. The `left_s` argument of a method is its timeout."""

    fresh_since = math.inf
    """See `Source.fresh_since`. Nothing lies between a host and its own workers."""

    def __init__(self, group: Group, is_up: Callable[[str], bool], gate: CrashGate) -> None:
        self._group = group
        self.writes = Writes(group)
        self._waits = Waits(group, self.writes, self.offered, is_up)
        self._puts = Batcher(group.own_loop, self._put_batch, BATCH)
        self._reports = Batcher(group.own_loop, self._report_batch, BATCH)
        self._split_queues: set[str] = set()
        """The queues whose last batch of puts from this host was shared."""
        self._regrouping: dict[str, asyncio.Event] = {}
        self._gathered: dict[str, Any] | None = None
        self._logged_takes = RepeatFilter()
        self.turn = self._waits.turn
        self.expect_waiter = self._waits.expect_waiter
        self.on_snapshot_installed = self.on_stalled = self._waits.on_everything_changed
        self.stop = self._waits.stop
        self.workers = Workers(group, self, gate)

    async def _await_time(self, left_s: float) -> float:
        """Wait for the cluster time, which every job command carries. Return the seconds left."""
        group = self._group
        group.check_running()
        if group.time.era:
            return left_s
        left = countdown(group.clock, left_s)
        await group.sync_time(left_s)
        return left()

    @property
    def has_waiters(self) -> bool:
        """Whether a caller waits for a result, or an idle worker is among the next in turn."""
        return bool(self._waits)

    def on_applied(self, changed: Mapping[str, list[str]]) -> None:
        """Wake the callers that the last applied entry concerns. See `WriteBatch.job_changes`."""
        if changed:
            self._waits.on_changed(changed)

    # --- putting ----------------------------------------------------------------------------------

    async def set_rules(self, left_s: float, queue: str, rules: dict[str, Any]) -> int:
        """Update the given options of the queue, and return its `most_stages`."""
        old = self._group.machine.jobs.rules(checks.name(queue))
        if old.updated(checks.rules(rules)) != old:
            await self.writes.set_rules(left_s, queue, rules)
        return self._group.machine.jobs.most_stages(queue)

    async def put(
        self, left_s: float, queue: str, id_: str, data: bytes, options: PutOptions
    ) -> View | None:
        """Add a job, or return the stored one if the ID is known. Raises `Overloaded`.

        The queue's name, the ID and the size must be valid.
        """
        job = (id_, data, encode_options(options))
        key = queue, round(left_s / TIMEOUT_STEP_S)
        upload = is_reference(data) and data  # its own batch, which fails if the upload is gone
        try:
            outcome = await self._puts.add(
                key, (job, options.declared), size_of_job(job), left_s, upload
            )
        except LockLost as error:
            (outcome,) = self._repeated(queue, [id_], error)
        if outcome == "full":
            raise checks.full(queue)
        return outcome

    async def put_many(
        self, left_s: float, queue: str, jobs: Sequence[tuple[str, bytes]], options: PutOptions
    ) -> tuple[int, list[View]]:
        """Add jobs as in `put`, with one command.

        Returns:
            How many from the front had room, and the stored jobs whose IDs were known.
        """
        first = self._stored_view(queue, jobs[0][0]) if jobs and options.carried else None
        if first and is_reused(first["carried"], options.carried):  # a longer list must add nothing
            return 1, [first]
        encoded = encode_options(options)
        puts: list[Put] = [((*job, encoded), options.declared) for job in jobs]
        try:
            outcomes = await self._send_puts(left_s, queue, puts)
        except LockLost as error:
            return len(jobs), self._repeated(queue, [id_ for id_, _ in jobs], error)
        count = min(
            (at for at, outcome in outcomes.items() if outcome == "full"), default=len(jobs)
        )
        return count, [outcome for outcome in outcomes.values() if outcome != "full"]

    def _repeated(self, queue: str, ids: list[str], error: LockLost) -> list[View]:
        """Return the jobs of a put whose lock is lost if it is a repeat, or else raise `error`."""
        jobs = [job for id_ in ids if (job := self._stored_view(queue, id_))]
        if len(jobs) < len(ids):
            raise error
        return jobs

    async def _put_batch(
        self, key: BatchKey, puts: list[Put], left_s: float
    ) -> Iterable[NotAdded | None]:
        # Each process that gets a share reports it with a command of its own. The callers then get
        # their results at different times, so all their later batches are smaller.
        queue = key[0]
        fills = len(puts) > 1 and self._has_quick_stream(queue, len(puts))
        if fills and queue in self._split_queues:
            self._regroup(queue)
        elif len(puts) > 1 and not fills:
            if len(self._split_queues) >= SPLIT_QUEUES_MAX:
                self._split_queues.pop()
            self._split_queues.add(queue)
        outcomes = await self._send_puts(left_s, queue, puts, fills=fills)
        return map(outcomes.get, range(len(puts)))

    def _regroup(self, queue: str) -> None:
        """Hold back results once, so that callers whom sharing has split put together again."""
        self._split_queues.remove(queue)
        if queue in self._regrouping:
            return
        self._regrouping[queue] = asyncio.Event()
        # Eight commit latencies let every caller finish its round.
        hold_s = min(2 * self._group.submitter.proposer.silence_s, REGROUP_MAX_S)
        asyncio.get_running_loop().call_later(hold_s, lambda: self._regrouping.pop(queue).set())

    def _has_quick_stream(self, queue: str, puts: int) -> bool:
        """Return whether the queue has just finished enough quick jobs to predict these puts."""
        group = self._group
        memory_ms = QUICK_MEMORY_MS if puts < LARGE_BATCH_JOBS else LARGE_BATCH_MEMORY_MS
        since_ms = group.time.now_ms() - memory_ms
        missing = max(puts, QUICK_JOBS_MIN)
        for batch in group.machine.jobs.last_results(queue):
            limit_s = group.submitter.proposer.silence_s + batch.jobs * QUICK_JOB_S
            took_s = (batch.done_ms - batch.put_ms) / 1000
            if batch.done_ms < since_ms or took_s > min(limit_s, QUICK_MAX_S):
                break
            missing -= batch.jobs
            if missing <= 0:
                return True
        return False

    async def _send_puts(
        self, left_s: float, queue: str, puts: list[Put], *, fills: bool = False
    ) -> dict[int, NotAdded]:
        jobs = [job for job, _ in puts]
        declared: dict[str, Any] = {}
        last = None
        for _, options in puts:
            if options and options is not last:
                declared = declared | unset_options(options, declared)
                last = options
        self._waits.withdraw_unreachable(queue)
        left_s = await self._await_time(left_s)
        refused, known = await self.writes.put(left_s, queue, jobs, declared or None, fills=fills)
        outcomes: dict[int, NotAdded] = dict.fromkeys(refused, "full")
        for at in known:
            # A later entry may have deleted the job. Awaiting its handle then raises `NotFound`.
            if job := self._stored_view(queue, jobs[at][0]):
                outcomes[at] = job
        return outcomes

    async def deliver(self, left_s: float, queue: str, jobs: Sequence[NewJob]) -> None:
        """Move jobs from the outbox into their queue, as far as it has room."""
        self._waits.withdraw_unreachable(queue)
        await self.writes.deliver(await self._await_time(left_s), queue, jobs)

    # --- taking and finishing ---------------------------------------------------------------------

    def offered(self, queue: str, waiter: Waiter) -> list[View]:
        """Return the jobs of an offer that a worker may start without asking the cluster."""
        # A host that is catching up does not know whether an old offer has expired since.
        since_ms = self._group.time.now_ms() - waiter.ttl_ms / 3
        taken = self._taken(queue, waiter.offered, waiter.taker)
        return [job for row, job in taken if row.renewed_ms > since_ms]

    def _taken(self, queue: str, ids: Sequence[str], taker: int) -> Iterator[tuple[JobRow, View]]:
        """Iterate over those of the jobs that are still running for `taker`."""
        stored = self._group.machine.jobs
        rules = None
        for id_ in ids:
            entry = stored.get(queue, id_)
            if entry and (row := entry[0]).status == "running" and row.taker == taker:
                job = self._view(queue, id_, *entry)
                if (rules := rules or stored.rules(queue)).stages:
                    rules = rules.of_stage(row.stage)
                    # Workers derive the idempotency key from this number. Unlike the position,
                    # it stays the same when a deploy moves the stage.
                    job["stage"] = len(row.accepted)
                job["on"] = rules.on
                job["tries"] = rules.tries
                yield row, job

    async def exchange(
        self, left_s: float, queue: str, reports: Sequence[Report], take: Take | None
    ) -> list[View]:
        """Apply valid reports, ignoring those that come too late, and then take jobs.

        Raises:
            Unavailable: Repeat the call with the take's mode `REPEATED`, because it may have
                succeeded.
        """
        if take is not None:
            self._waits.on_present(take.waiter)
        # A stalled host would learn of new jobs too late, but must recover those it has taken.
        is_new = take and (reports or take.waiter) and take.mode != job_commands.REPEATED
        if take and (self._group.is_paused or (self._group.stalled and is_new)):
            take = take._replace(count=0)
        _, ids = await self._send(left_s, queue, reports, take)
        if take is None or not ids:
            return []
        jobs: list[View] = []
        missed: list[Report] = []
        now_ms = self._group.time.now_ms()
        for row, job in self._taken(queue, ids, take.taker):
            has_expired = 0 < row.expires_ms <= now_ms and not row.accepted and not row.failures
            if has_expired or self._group.is_paused:  # a joining host learns of a pause late
                missed.append((job["id"], row.token, "release", None))
            else:
                jobs.append(job)
        if missed:
            await self.exchange(left_s, queue, missed, None)
        if len(jobs) + len(missed) < len(ids) and take.mode != job_commands.REPEATED:
            # The answer came so late that takes have expired, which must not cost attempts.
            await self._group.read_point("linearizable", left_s)
            return await self.exchange(left_s, queue, [], take._replace(mode=job_commands.REPEATED))
        return jobs

    async def settle(
        self, left_s: float, queue: str, id_: str, token: int, verdict: tuple[Verb, Any]
    ) -> None:
        """Apply what the taker of a job reports. See `Verb`.

        Raises:
            JobLost: A result or an extension came too late.
        """
        report = checked_report(id_, token, *verdict)
        key = checks.name(queue), round(left_s / TIMEOUT_STEP_S)
        space = self._group.space
        if space.is_critical or (space.is_limited and size_of(report) > SMALL_BYTES):
            (is_in_time,) = await self._report_batch(key, [report], left_s)  # it may be refused
        else:
            is_in_time = await self._reports.add(key, report, size_of(report), left_s)
        if not is_in_time:
            raise JobLost(
                f"job {id_!r} of queue {queue!r} no longer belongs to this worker: it was "
                "cancelled, or not done within its ttl; nothing was changed"
            )
        if report[2] in ("fail", "give up") and (stored := self._find(queue, id_)):
            row = stored[0]
            why = report[3]
            group = self._group
            was_accepted = row.token == token and row.errors and why.startswith(row.errors[-1])
            if was_accepted and self._logged_takes.begins((id_, token), group.clock.monotonic()):
                group.failures.job_failed(queue, id_, why, is_dead=row.status == "failed")

    async def _send(
        self, left_s: float, queue: str, reports: Sequence[Report], take: Take | None
    ) -> tuple[Sequence[int], Sequence[str]]:
        """Send an exchange. A worker keeps its jobs while it repeats reports that find no space."""
        left_s = await self._await_time(left_s)
        try:
            return await self.writes.exchange(left_s, queue, reports, take)
        except StorageFull:
            for id_, token, _, _ in reports:
                job = self._group.machine.jobs.get(queue, id_)
                if job and self._group.time.now_ms() >= job[0].renewed_ms + job[0].ttl_ms / 3:
                    await self.writes.exchange(left_s, queue, [(id_, token, "extend", None)], None)
            raise

    async def _report_batch(self, key: BatchKey, sent: list[Report], left_s: float) -> list[bool]:
        """Return whether each report came in time."""
        lost, _ = await self._send(left_s, key[0], sent, None)
        return [at not in lost for at in range(len(sent))]

    # --- inspection and administration ------------------------------------------------------------

    def _view(self, queue: str, id_: str, row: JobRow, data: bytes) -> View:
        view: View = {
            "id": id_,
            "status": row.status,
            "stage": row.stage,
            "token": row.token,
            "carried": row.carried,
            "failures": row.failures,
            "errors": row.errors,
            "data": data,
        }
        if row.key:
            view["key"] = row.key
        if row.status == "running":
            view["put_us"] = row.at_us
            if doubts := work_of(queue, view).doubts_in(self._group.machine):
                view[DOUBTS] = doubts
        if row.deaths:
            is_suspect = row.is_suspect(self._group.machine.jobs.rules(queue).of_stage(row.stage))
            view.update(deaths=row.deaths, is_suspect=is_suspect, revision=row.revision)
        return view

    def _find(self, queue: str, id_: str) -> tuple[JobRow, bytes] | None:
        """Return a job and its value from the local state. A job in the outbox is waiting."""
        machine = self._group.machine
        stored = machine.jobs.get(queue, id_)
        if stored is None and (row := machine.kv_get(outbox_key(queue, id_), OUTBOX)) is not None:
            _, data, options = read_job(row)
            return JobRow(
                0, 0, options and options.carried, key=options.key if options else ""
            ), data
        return stored

    def _stored_view(self, queue: str, id_: str) -> View | None:
        stored = self._find(queue, id_)
        return stored and self._view(queue, id_, *stored)

    async def get(self, left_s: float, queue: str, id_: str) -> View:
        """Return a job with a linearizable read. Raises `NotFound`."""
        machine = await self._group.read_point("linearizable", left_s)
        if (stored := self._find(checks.name(queue), checks.job_id(id_))) is None:
            raise _not_found(queue, id_)
        rules = machine.jobs.rules(queue).of_stage(stored[0].stage)
        more = {"on": rules.on, "tries": rules.tries, "revision": stored[0].revision}
        return self._view(queue, id_, *stored) | more

    async def known(self, left_s: float, queue: str, ids: Iterable[str]) -> list[View]:
        """Return those of the jobs that exist, with a linearizable read."""
        await self._group.read_point("linearizable", left_s)
        return [job for id_ in ids if (job := self._stored_view(queue, id_))]

    async def ended(self, queue: str, id_: str) -> View:
        """Wait until a job is done or dead-lettered, and return it. Raises `NotFound`."""
        group = self._group
        group.check_running()
        stored = self._find(queue, id_)
        if stored is None or stored[0].status == "failed":
            what = f"the wait for a job of queue {queue!r}"
            await with_retries(
                group.error_log, what, lambda: group.read_point("linearizable", CALL_S)
            )
            group.check_running()
            stored = self._find(queue, id_)
        while stored is not None and stored[0].status not in ("done", "failed"):
            await self._waits.end_of(queue, id_)
            group.check_running()
            stored = self._find(queue, id_)
        if stored is None:
            raise _not_found(queue, id_)
        view = self._view(queue, id_, *stored)
        if queue in self._regrouping:
            await self._regrouping[queue].wait()
        return view

    async def retry(
        self, left_s: float, queue: str, id_: str, request_id: str, revision: int = 0
    ) -> None:
        """Requeue a failed job, unless it has changed since `revision`.

        Raises `NotFound`, `Refused`.
        """
        queue = checks.name(queue)
        id_ = checks.job_id(id_)
        try:
            left_s = await self._await_time(left_s)
            status = await self.writes.retry(left_s, queue, id_, request_id, revision)
        except NotFound:
            raise _not_found(queue, id_) from None
        except LockLost:
            if request_id and (job := self._find(queue, id_)) and job[0].retried == request_id:
                return
            raise
        if status:
            raise Refused(f"job {id_!r} is {status}: only a failed job can be retried")

    async def cancel(self, left_s: float, queue: str, id_: str, revision: int = 0) -> None:
        """Delete a job, unless it is done. Raises `Refused` if it has changed since `revision`."""
        queue = checks.name(queue)
        id_ = checks.job_id(id_)
        await self.writes.cancel(await self._await_time(left_s), queue, id_, revision)

    async def purge_start(self, left_s: float, queue: str) -> Cursor:
        """Return an `after` for `purge` that covers only the jobs that the queue has now."""
        return (await self._group.read_point("linearizable", left_s)).jobs.purge_start(queue)

    async def purge(
        self, left_s: float, queue: str, status: str, after: Cursor, delete: bool
    ) -> tuple[int, Cursor | None]:
        """Delete a page of the jobs with a status, or with any if it is empty.

        With `delete`, the last page also removes the queue.

        Returns:
            The number of jobs deleted, and the `after` of the next page or None.
        """
        checks.status(status)
        queue = checks.name(queue)
        statuses = (status,) if status else STATUSES
        left_s = await self._await_time(left_s)
        return await self.writes.purge(left_s, queue, statuses, after, delete=delete)

    async def page(
        self, left_s: float, queue: str, status: str, after: str, limit: int
    ) -> tuple[list[View], str | None]:
        """Return a page of jobs in ID order, and the cursor of the next page."""
        queue = checks.name(queue)
        jobs: list[View] = []
        budget = PageBudget(limit, PAGE_BYTES)
        checks.listing(status, limit)
        await self._group.read_point("linearizable", left_s)
        for ids in self._listed_ids(queue, status, after):
            for id_ in ids:
                job = self._group.machine.jobs.get(queue, id_)
                if job and status in ("", job[0].status):
                    view = self._view(queue, id_, *job) | {"revision": job[0].revision}
                    if not budget.take(view):
                        return jobs, jobs[-1]["id"]
                    jobs.append(view)
                    if len(jobs) == limit:
                        return jobs, id_
            await asyncio.sleep(0)
        return jobs, None

    def _listed_ids(self, queue: str, status: str, after: str) -> Iterator[list[str]]:
        """Yield the IDs of the jobs with a status in order, in batches of bounded cost."""
        ids, after = self._group.machine.jobs.scan_ids(queue, status, after, CHECK_ROWS)
        yield ids  # where the status is common, this fills a page
        indexed = self._group.machine.jobs.indexed_ids(queue, status) if after and status else None
        while after and indexed is None:
            ids, after = self._group.machine.jobs.scan_ids(queue, status, after, CHECK_ROWS)
            yield ids
        ids = [id_ for id_ in indexed or () if id_ > after]
        yield from map(list, batched(ids, CHECK_ROWS, strict=False))

    async def describe(self, left_s: float, queue: str) -> dict[str, Any]:
        await self._group.read_point("linearizable", left_s)
        return self.writes.figures(checks.name(queue))

    def _figures(self, after: str, limit: int) -> dict[str, Any]:
        figures = self.writes.figures
        return {queue: figures(queue) for queue in self._group.machine.jobs.queues(after, limit)}

    async def figures(self, limit: int = sys.maxsize) -> dict[str, Any]:
        """Return the figures of the first queues by name, from this host's local state."""
        by_queue: dict[str, Any] = {}
        while (count := min(CHECK_QUEUES, limit - len(by_queue))) and (
            page := self._figures(next(reversed(by_queue), ""), count)
        ):
            by_queue |= page
            await asyncio.sleep(0)
        return by_queue

    def statistics(self) -> dict[str, Any]:
        if self._gathered is not None:
            return self._gathered
        return self._figures("", STATISTICS_QUEUES_MAX)

    async def gather_for[T](self, read: Callable[[], T]) -> T:
        """Call `read`, which calls `statistics`, after gathering the figures a page at a time."""
        self._gathered = await self.figures(STATISTICS_QUEUES_MAX)
        try:
            return read()
        finally:
            self._gathered = None


def checked_report(id_: str, token: int, verb: Verb, payload: Any) -> Report:
    """Return a report that cannot invalidate the command that it shares. Raises `UsageError`."""
    if verb in RESULTS:
        if type(payload) is not bytes:
            raise UsageError("the result of a job must be sent as encoded bytes")
        check_size(payload, "the result of a job")
    elif verb == "release":
        payload = None if payload is None else checks.seconds("delay", payload or 0, 0)
    elif verb in get_args(Verb):
        payload = None if verb == "extend" else checks.reason(payload)
    else:
        raise UsageError(f"{verb!r:.60} is not something that a worker can report")
    return (
        checks.job_id(id_),
        token if type(token) is int and 0 < token < 2**63 else 0,
        verb,
        payload,
    )


def _not_found(queue: str, id_: str) -> NotFound:
    return NotFound(f"queue {queue!r} has no job {id_!r}; it may have expired or been cancelled")
