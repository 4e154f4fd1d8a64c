"""Defines `Queue`, the handle that `queue()` and `pipeline()` return on hosts and clients.

A pipeline is a queue whose jobs pass through stages. One commit records the result of a stage and
makes it the input of the next.
"""

import asyncio
import builtins
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, Final, Literal, TypedDict, Unpack

from quorate.core.calls.acting_instance import acting_instance, refuse_if_replaced
from quorate.core.calls.background_calls import call_context, wait_for_earlier_turns
from quorate.core.calls.caller import (
    Resource,
    check_read,
    current_caller,
    digest,
    read_listing,
    read_value,
    recorded,
)
from quorate.core.calls.pagination import PAGE_ROWS, Page, Pages
from quorate.core.calls.retry import OutcomeTracker, Retry, retry_of
from quorate.core.errors import (
    LockLost,
    NotFound,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    Refused,
    Unavailable,
    UsageError,
)
from quorate.core.group.fingerprints import FINGERPRINT, TIMELESS, is_reused, reuse_error
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.namespaces import named_resource
from quorate.core.machine.jobs.job_commands import Cursor
from quorate.core.machine.jobs.stage_names import list_stages
from quorate.core.machine.large_values import is_reference
from quorate.core.machine.ops import JOBS_PUT
from quorate.core.system.clock import countdown
from quorate.core.system.fence import current_fence, refuse_if_lost, write_in_flight
from quorate.core.telemetry import tracing
from quorate.core.values import typed
from quorate.core.values.codec import canonical
from quorate.core.values.typed import check_type
from quorate.core.values.value_checks import zero_if_passed
from quorate.hosts.agents.activation.activation import activation_of
from quorate.hosts.agents.model.durable_message import retry_fields
from quorate.hosts.agents.model.hooks import Delivery
from quorate.hosts.queues import checks
from quorate.hosts.queues.handler_runner import WORKERS_MAX, Limits, Stage, Worker
from quorate.hosts.queues.job import Job, QueueRef, revision_of
from quorate.hosts.queues.outbox import (
    JobOutbox,
    check_no_deferred_job,
    committing_turn,
    put_once,
    uncommitted_jobs,
)
from quorate.hosts.queues.request_retries import with_retries
from quorate.hosts.queues.worker_messages import (
    PutOptions,
    View,
    chunks,
    encode_options,
)
from quorate.hosts.user_code.value_validation import VALUE_BYTES_MAX, encoded
lazy from quorate.core.group.transport import GroupTransport
lazy from quorate.hosts.agents.model.turn import Turn
lazy from quorate.hosts.queues.job_service import Jobs

TAKE_TTL_S: Final = 30.0
WORK_TTL_S: Final = 10.0
RETRIES_AT_ONCE: Final = 200
Work = Callable[[Any], Any]


class QueueOptions(TypedDict, total=False):
    """Options that the cluster stores with a queue. An omitted option keeps its stored value."""

    retry: Retry | int | None
    ttl: float | None
    jobs_max: int | None
    key_limit: int | None


def _take_ttl_s(ttl: float | None) -> float:
    return checks.seconds("ttl", TAKE_TTL_S if ttl is None else ttl, 0.1)


def _tries(retry: Retry | None) -> list[float] | None:
    return None if retry is None else [retry.tries, retry.delay, retry.delay_max]


def _on(retry: Retry | None) -> str:
    return "" if retry is None else retry_fields(retry)[3]


def _no_stage(value: object) -> None:
    raise AssertionError("a take past the last stage has received a job")


class Queue[V = Any]:
    """A durable job queue. Get one from `host.queue(name)` or `host.pipeline(name, ...)`.

    Any host or client can put and process jobs. A job runs again if its worker dies, so handlers
    should be idempotent. The cluster accepts exactly one result for each job.

    Example:
        ```python
        import asyncio

        import quorate


        async def read(page: str) -> str:
            return page.upper()


        async def main() -> None:
            async with quorate.Cluster.local(1) as cluster:
                pages = cluster.hosts["a"].queue("pages")
                worker = asyncio.create_task(pages.work(read, concurrency=4))
                job = await pages.put("page one")
                print(await job)
                worker.cancel()


        asyncio.run(main())
        ```
    """

    def __init__(
        self,
        way: GroupTransport,
        jobs: Jobs,
        name: str,
        stages: Sequence[Stage | Work] | None = None,
        *,
        type: Any = None,
        retry: Retry | int | None = None,
        ttl: float | None = None,
        jobs_max: int | None = None,
        key_limit: int | None = None,
    ) -> None:
        self.name = checks.name(name)
        self._job_label = f"a job of queue {name!r}"
        self._transport = way
        self._jobs = jobs
        self._retry = retry_of(retry)
        self._stages = [
            stage if isinstance(stage, Stage) else Stage(stage) for stage in stages or ()
        ]
        self._ref = QueueRef(way, jobs, name, check_type(type))
        rules: dict[str, Any] = {"ttl_s": ttl, "jobs_max": jobs_max, "key_limit": key_limit}
        if policy := self._retry:
            rules |= {
                "tries": policy.tries,
                "delay_s": policy.delay,
                "delay_max_s": policy.delay_max,
            }
            rules["on"] = _on(policy) or None
        if stages is not None:
            rules["stages"] = [_tries(stage.retry) for stage in self._stages]
            stages_on = [_on(stage.retry) for stage in self._stages]
            rules["stages_on"] = stages_on if any(stages_on) else None
        self._rules = checks.rules({key: rule for key, rule in rules.items() if rule is not None})
        self._unsaid = self._rules
        self._most_stages = 0

    async def _declare_rules(self, left_s: float) -> float:
        """Send this handle's options to the cluster once, and return the seconds that remain."""
        left = countdown(self._transport.clock, left_s)
        if self._unsaid:
            self._most_stages = await self._jobs.set_rules(left_s, self.name, self._unsaid)
            self._unsaid = {}
        return left()

    async def put(
        self,
        value: V,
        *,
        priority: Literal["high", "normal", "low"] = "normal",
        delay: float = 0,
        key: str | None = None,
        expires: float | None = None,
        delivery: Delivery | None = None,
        **change: Unpack[WriteKeywords],
    ) -> Job[V]:
        """Add a job, and wait until a majority of the hosts has it on disk.

        Args:
            value: The input for the job's handler.
            priority: "high", "normal" or "low".
            delay: Seconds before a worker can take the job. A negative delay means now.
            key: Groups jobs, for example by tenant. The keys of a queue take turns, and the
                queue's `key_limit` limits how many jobs of one key run at once.
            expires: Seconds from now within which a worker must start the job. Otherwise it fails.
            delivery: By default, a job put in an agent's strong turn is enqueued if the turn
                commits, so the turn cannot await it. `"exactly_once"` makes it part of any turn's
                commit. `"at_most_once"` enqueues it now. By default, a handler or a run puts the
                job once, however often it is retried or replayed.
            **change: `timeout` in seconds, `request_id` and `retry`. The request ID becomes the
                job's ID. While that job is kept, repeating the `put` creates no new one.

        Returns:
            The job. Await it to get its result. If the ID was known, this is the stored job, with
            its own value and status.

        Raises:
            Overloaded: The queue already has `jobs_max` unfinished jobs.
            UsageError: An argument is invalid, the value cannot be encoded or has the wrong type,
                or the ID belongs to a put with other arguments.
            Unavailable: The cluster did not answer in time. `outcome` says whether the change may
                have happened.
        """
        data = self._encoded(value, self._job_label)
        delay = delay and zero_if_passed(delay)
        options = PutOptions(priority, delay, tracing.capture(), key, expires, self._rules or None)
        if (turn := committing_turn(delivery, self._jobs)) is not None:
            return (await self._put_with(turn, {"": data}, options, delivery, change))[0]
        put = partial(self._put, data, options)
        if current_fence.get() is not None:
            put = partial(self._fenced, put)
        if current_caller.get() and (
            jobs := await put_once(self._ref, {"": data}, [value], options, delivery, change, put)
        ):
            return jobs[0]
        return await put(change)

    @property
    def _resource(self) -> Resource:
        return named_resource(self.name)

    async def _fenced[R](
        self, put: Callable[[WriteKeywords], Awaitable[R]], change: WriteKeywords
    ) -> R:
        """Make a put for which the release of the caller's locks waits."""
        if not change.get("request_id"):  # only the cluster can recognise a repeat
            refuse_if_lost(self._transport)
        with write_in_flight():
            return await put(change)

    async def _put(self, data: bytes, options: PutOptions, change: WriteKeywords) -> Job[V]:
        if acting_instance.get():
            refuse_if_replaced()
        if change:
            options = self._with_fingerprint([data], options, change)
        id_ = change["request_id"] = self._id(change.get("request_id"))
        stored = data
        if len(data) > VALUE_BYTES_MAX or self._transport.large.order:
            (stored,) = await self._stored([data], options, change)

        async def attempt(left_s: float) -> Job[V]:
            if self._unsaid:
                left_s = await self._declare_rules(left_s)
            if known := await self._jobs.put(left_s, self.name, id_, stored, options):
                return await self._stored_job(known, options, left_s)
            return Job(self._ref, {"id": id_, "data": data, "key": options.key})

        if call_context.get() or change.keys() - {"timeout", "request_id"}:
            return await self._transport.once.again(attempt, **change)
        try:  # the same without the cost of a retry loop
            return await attempt(self._transport.seconds(change.get("timeout")))
        except OutcomeUnknown as error:
            error.request_id = id_
            raise

    async def _stored(
        self, values: builtins.list[bytes], options: PutOptions, change: WriteKeywords
    ) -> Sequence[bytes]:
        """Upload the large values of a put, and wait for those of earlier puts."""
        flow = (JOBS_PUT, self.name)
        retry = change.get("retry")
        stored, change["timeout"] = await self._transport.large.store(
            flow, [options.key], values, VALUE_BYTES_MAX, change.get("timeout"), retry
        )
        return stored

    def _with_fingerprint(
        self, values: Sequence[bytes], options: PutOptions, change: WriteKeywords
    ) -> PutOptions:
        """Add the fingerprint of a put under the caller's own ID to the context of its jobs."""
        if (id_ := change.get("request_id")) is None:
            return options
        compared, bare = [*map(canonical, values)], options._replace(carried=None)
        intent = [*compared, encode_options(bare)]
        fingerprint = self._transport.once.fingerprint(self.name, checks.job_id(id_), intent)
        carried: dict[str, Any] = {**(options.carried or {}), FINGERPRINT: fingerprint}
        if options.delay_s or options.expires_s is not None:
            timeless = encode_options(bare._replace(delay_s=0, expires_s=None))
            carried[TIMELESS] = digest([*compared, timeless])
        return options._replace(carried=carried) if fingerprint else options

    async def _stored_job(self, view: View, options: PutOptions, timeout: float | None) -> Job[V]:
        """Return the job that a put found, and fetch its value if necessary."""
        if is_reused(view.get("carried"), options.carried):
            raise reuse_error(f"queue {self.name!r}", view["id"])
        if "data" in view and not is_reference(view["data"]):
            return Job(self._ref, view)
        try:
            return await self.get(view["id"], timeout=timeout)
        except (Unavailable, Overloaded, NotFound) as error:
            # This call may have added the job itself, in an attempt whose answer was lost.
            raise OutcomeUnknown(
                f"queue {self.name!r} had job {view['id']!r}, but it could not be read: {error}"
            ) from error

    async def put_many(
        self,
        values: Iterable[V],
        *,
        priority: Literal["high", "normal", "low"] = "normal",
        delay: float = 0,
        key: str | None = None,
        expires: float | None = None,
        delivery: Delivery | None = None,
        **change: Unpack[WriteKeywords],
    ) -> Sequence[Job[V]]:
        """Add one job for each value, in order, with one commit for up to 1,024 jobs.

        The call is not atomic: after an error, the first jobs may have been added. Repeat it with
        the same `request_id` to add the rest.

        Args:
            values: The inputs for the handlers. All are checked before any job is added.
            priority: As in `put`, for all jobs.
            delay: As in `put`.
            key: As in `put`.
            expires: As in `put`.
            delivery: As in `put`. All jobs leave with the turn's commit, or none.
            **change: `timeout` in seconds, `request_id` and `retry`. The IDs of the jobs are the
                request ID followed by `:0`, `:1` and so on.

        Returns:
            The jobs, in the order of the values. For a known ID, that is the stored job.

        Raises:
            Overloaded: The queue has `jobs_max` unfinished jobs. `outcome` is "unknown" if some of
                the jobs were added, and `request_id` is then set.
            UsageError: An argument is invalid, or a value cannot be encoded or has the wrong type.
            Unavailable: The cluster did not answer in time. `outcome` says whether the change may
                have happened.
        """
        if isinstance(values, str | bytes | dict) or not hasattr(values, "__iter__"):
            raise UsageError("put_many() takes a list of values; use put() for a single value")
        delay = zero_if_passed(delay)
        options = PutOptions(priority, delay, tracing.capture(), key, expires, self._rules or None)
        given = list(values)
        data = [
            self._encoded(value, f"values[{at}] for queue {self.name!r}")
            for at, value in enumerate(given)
        ]
        by_suffix = {f":{at}": encoded for at, encoded in enumerate(data)}
        if (turn := committing_turn(delivery, self._jobs)) is not None:
            return await self._put_with(turn, by_suffix, options, delivery, change)
        put = partial(self._fenced, partial(self._put_many, data, options))
        jobs = await put_once(self._ref, by_suffix, [given], options, delivery, change, put)
        return jobs or await put(change)

    async def _put_many(
        self, values: builtins.list[bytes], options: PutOptions, change: WriteKeywords
    ) -> Sequence[Job[V]]:
        refuse_if_replaced()
        options = self._with_fingerprint(values, options, change)
        named = change["request_id"] = self._id(change.get("request_id"))
        ids = [f"{named}:{at}" for at in range(len(values))]
        checks.job_id(ids[-1] if ids else named)
        stored = list(zip(ids, await self._stored(values, options, change), strict=True))
        unsent = chunks(stored, options)
        added = 0
        known: dict[str, View] = {}
        outcome = OutcomeTracker()

        async def attempt(left_s: float) -> None:
            nonlocal added
            left = countdown(self._transport.clock, left_s)
            await self._declare_rules(left_s)
            while unsent:
                chunk = unsent[0]
                count, existing = await self._jobs.put_many(left(), self.name, chunk, options)
                if any(is_reused(job.get("carried"), options.carried) for job in existing):
                    raise reuse_error(f"queue {self.name!r}", named)
                known.update((job["id"], job) for job in existing)
                added += count
                outcome.may_be_applied = added > 0
                unsent[0] = chunk[count:]
                if unsent[0]:
                    raise checks.full(self.name, f"only {added} of {len(ids)} jobs were put")
                del unsent[0]

        try:
            with outcome:
                await self._transport.once.again(attempt, **change)
                return [
                    await self._stored_job(known[id_], options, change.get("timeout"))
                    if id_ in known
                    else Job(self._ref, {"id": id_, "data": data, "key": options.key})
                    for id_, data in zip(ids, values, strict=True)
                ]
        except QuorateError as error:
            if added:
                vars(error)["request_id"] = named
                error.add_note(f"the first {added} jobs were added, with request_id={named!r}")
            raise

    async def _put_with(
        self,
        turn: Turn,
        values: dict[str, bytes],
        options: PutOptions,
        delivery: Delivery | None,
        change: WriteKeywords,
    ) -> Sequence[Job[V]]:
        """Add jobs to the commit of a turn. `values` has each under the suffix of its ID."""
        outbox: JobOutbox = activation_of(turn).host.services.job_outbox
        left_s = self._transport.seconds(change.get("timeout"))
        named = change.get("request_id")
        jobs: dict[str, Job[V]] = {}
        self._unsaid = self._unsaid or outbox.unset(self.name, self._rules)
        await self._declare_rules(left_s)
        stored = await outbox.stored(turn, self._ref, values, change)
        if named is not None:
            options = self._with_fingerprint(list(values.values()), options, change)
            await wait_for_earlier_turns()
            ids = {checks.job_id(named + suffix): suffix for suffix in values}
            for view in await outbox.jobs.known(left_s, self.name, ids):
                jobs[ids[view["id"]]] = await self._stored_job(view, options, left_s)
            for id_, suffix in ids.items():
                if job := uncommitted_jobs(self.name).get(id_):
                    if is_reused(job.carried, options.carried):
                        raise reuse_error(f"queue {self.name!r}", id_)
                    jobs[suffix] = job
        new = [suffix for suffix in values if suffix not in jobs]
        rows = [(named and named + suffix, values[suffix], stored[suffix]) for suffix in new]
        added = outbox.add(turn, self._ref, rows, options, is_default=delivery is None)
        jobs.update(zip(new, added, strict=True))
        return [jobs[suffix] for suffix in values]

    def _encoded(self, value: V, what: str) -> bytes:
        data = encoded(value, what, marks_enums=True)
        if self._ref.type not in (None, object):
            typed.check(value, self._ref.type, what)
        return data

    def _id(self, request_id: str | None) -> str:
        if request_id is not None:
            return checks.job_id(request_id)
        now_ms = int(self._transport.clock.wall() * 1000)
        return f"{now_ms:011x}{self._transport.rng.getrandbits(64):016x}"

    def take(self, *, ttl: float | None = None, wait: bool = True) -> AsyncIterator[Job[V]]:
        """Iterate over jobs. Each job is taken only when the iterator is advanced.

        Jobs that are still taken when the host or client stops gracefully are handed back.

        Args:
            ttl: Seconds within which `done`, `fail` or `extend` must be called; 30 by default.
                After that, the attempt counts as failed and another worker can take the job.
            wait: If False, the iteration ends when no job is ready, instead of waiting for one.

        Returns:
            An async iterator. It raises `Stopped` when the host or client stops. With `wait=False`
            it raises `Unavailable` if the cluster does not answer in time.

        Raises:
            UsageError: `ttl` is invalid, or the running turn has yet to commit a job of this queue.
        """
        ttl_s = _take_ttl_s(ttl)

        async def take() -> Job[V]:
            check_no_deferred_job(self.name, "take()")
            workers = self._jobs.workers
            with workers.consumers.taking(self.name, 0, wait=wait):
                if not wait and not (await self.describe())["depth"]:
                    raise StopAsyncIteration
                await self._declare()
                with workers.declaring(self.name, self._rules):
                    view = await workers.take_by_hand(self.name, ttl_s, wait=wait)
            if view is None:
                raise StopAsyncIteration
            return await _taken_job(self._ref, view)

        return _JobIterator(take)

    async def _declare(self) -> None:
        if self._unsaid:
            transport = self._transport
            what = f"the declaration of queue {self.name!r}"
            await with_retries(
                transport.error_log, what, lambda: self._declare_rules(transport.seconds(None))
            )

    async def work(
        self,
        fn: Callable[[V], Any] | None = None,
        *,
        concurrency: int = 1,
        timeout: float | None = None,
        ttl: float = WORK_TTL_S,
        grace: float | None = None,
    ) -> None:
        """Process jobs with `fn` until this call is cancelled.

        Args:
            fn: The handler. A plain (not async) function runs in a thread. For a pipeline, the
                function of the one stage to process; by default all stages are processed.
            concurrency: How many jobs are processed at once.
            timeout: Seconds for one attempt.
            ttl: Seconds after this process dies until other workers get its jobs.
            grace: Seconds that jobs in progress get to finish when the host or client stops, or
                when this call is cancelled. Unfinished jobs are then handed back, and the attempt
                does not count. The default is the host's `drain_timeout_s`, or 30 on a client,
                but a cancellation then interrupts async handlers at once.

        Raises:
            Stopped: The host has stopped or left the cluster, or the client was closed.
        """
        check_read("queue.work()")
        checks.seconds("ttl", ttl, 0.1)
        checks.seconds("timeout", timeout or 0, 0)
        checks.seconds("grace", 0 if grace is None else grace, 0)
        checks.number("concurrency=", concurrency, WORKERS_MAX)
        stages = self._stages or ([] if fn is None else [Stage(fn, retry=self._retry)])
        own_stages = [(at, stage) for at, stage in enumerate(stages) if fn in (None, stage.fn)]
        if not own_stages:
            raise UsageError(
                "work() takes a function; for a pipeline, pass one of its stages or nothing"
            )
        slots = [
            (at, stage)
            for at, stage in own_stages
            for _ in range(max(concurrency, stage.concurrency))
        ]
        await self._work(slots, Limits(ttl, timeout, grace))

    async def _work(self, slots: Sequence[tuple[int, Stage]], limits: Limits) -> None:
        await self._declare()
        if stages := self._stages:
            limits = limits._replace(stage_names=list_stages(stages, dict(slots)))
            removed = range(len(stages), self._most_stages)
            # A take past the last stage gets no job, but moves those there to their stages.
            slots = [*slots, *((at, Stage(_no_stage)) for at in removed)]
        with self._jobs.workers.declaring(self.name, self._rules):
            await self._jobs.workers.run(
                lambda: Worker(self._ref, slots, limits), self.name, [at for at, _ in slots]
            )

    async def get(self, id: str, *, timeout: float | None = None) -> Job[V]:
        """Look up a job.

        Args:
            id: The ID of the job.
            timeout: Seconds to wait for the cluster. Defaults to the timeout of the host or client.

        Returns:
            The job in its current state.

        Raises:
            NotFound: The job does not exist or has expired.
            Unavailable: The cluster did not answer in time.
            UsageError: The running turn has put the job, and has yet to commit it.
        """
        check_no_deferred_job(self.name, "get()", id)
        if job := uncommitted_jobs(self.name).get(id):
            return job
        ref = self._ref
        read = partial(self._jobs.get, self._transport.seconds(timeout), self.name, id)
        fetch = partial(ref.current, read, partial(ref.with_value, timeout=timeout))
        return Job(ref, await read_value(self, f"job {id}", fetch))

    def list(self, *, status: str = "", after: str = "", limit: int | None = None) -> Pages[Job[V]]:
        """List the jobs in ID order. Values over 1,000,000 bytes are not loaded: see `Job.value`.

        Args:
            status: List only "waiting", "running", "done" or "failed" jobs. By default all are
                listed.
            after: Start after this job ID.
            limit: Return one page of at most this many jobs, from 1 to 10,000.

        Returns:
            The listing. Await it for all jobs or one page, or use `async for` for any number.

        Raises:
            UsageError: `status` or `limit` is invalid.
            LimitExceeded: The listing was awaited without `limit`, and exceeds 14 MiB.
            Unavailable: The cluster did not answer in time when a page was read.
        """
        checks.listing(status, PAGE_ROWS if limit is None else limit)

        async def read(after: str, size: int) -> Page[Job[V]]:
            left_s = self._transport.seconds(None)
            fetch = partial(self._jobs.page, left_s, self.name, status, after, size)
            jobs, last = await read_listing(self, (status, after, size), fetch)
            ref = self._ref._replace(type=self._ref.type or object)  # a listing has plain forms
            return Page([Job(ref, view) for view in jobs], last)

        return Pages(read, after, limit, "Queue.list", shown=attrgetter("_view"))

    @recorded
    async def describe(self, *, timeout: float | None = None) -> dict[str, Any]:
        """Return the queue's current figures.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the timeout of the host or client.

        Returns:
            `depth` (waiting and running jobs), `failed` (dead-lettered jobs), `oldest_s` (the age
            of the oldest ready job), `put_total` and `failures_total` (failed attempts).

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        return await self._jobs.describe(self._transport.seconds(timeout), self.name)

    async def purge(self, *, status: str = "waiting", timeout: float | None = None) -> int:
        """Delete the jobs that have a status. Jobs that are put meanwhile are kept.

        Args:
            status: "waiting" (including delayed jobs), "running", "done", "failed", or "" for all.
                The results of deleted running jobs are rejected.
            timeout: Seconds to wait for the cluster, for each batch of jobs. Defaults to the
                timeout of the host or client.

        Returns:
            The number of jobs deleted.

        Raises:
            UsageError: `status` is invalid.
            Unavailable: The cluster did not answer in time. Some jobs may have been deleted.
        """
        checks.status(status)
        return await self._purge(status, self._transport.seconds(timeout), delete=False)

    async def delete(self, *, timeout: float | None = None) -> None:
        """Delete the queue with all its jobs, options and counters.

        Workers keep waiting, and a later `put` creates the queue again. A handle that has options
        stores them again when it puts or takes a job. Jobs that are put during the call are kept,
        and the options and counters then stay too.

        Args:
            timeout: Seconds to wait for the cluster, for each batch of jobs. Defaults to the
                timeout of the host or client.

        Raises:
            Unavailable: The cluster did not answer in time. Some jobs may have been deleted.
        """
        await self._purge("", self._transport.seconds(timeout), delete=True)

    async def _purge(self, status: str, left_s: float, *, delete: bool, start: Cursor = "") -> int:
        total = 0
        after = start
        with write_in_flight():
            while after is not None:
                with OutcomeTracker(may_be_applied=total > 0):
                    count, after = await self._jobs.purge(left_s, self.name, status, after, delete)
                total += count
        return total

    def __repr__(self) -> str:
        return f"<Queue {self.name!r}>"


async def declare_for_http[V = Any](queue: Queue[V], timeout_s: float) -> None:
    """Store the options of a handle now, instead of at its first use."""
    await queue._declare_rules(timeout_s)  # pyright: ignore[reportPrivateUsage]


async def _taken_job(ref: QueueRef, view: View) -> Job[Any]:
    """Return a job that was just taken. Hand it back if its large value cannot be loaded."""
    try:
        if is_reference(view["data"]):
            view = await ref.wait_for_value(view)
    except BaseException:
        ref.jobs.workers.on_settled(ref.name, view["id"], view["token"], "release")
        ref.jobs.workers.hand_back(ref.name, [view])
        raise
    return Job[Any](ref, view).taken_with(view["token"])


async def take_for_http[V = Any](
    queue: Queue[V], ttl: float | None, *, confirm: bool, wait: bool = True
) -> Job[V] | None:
    """Take a job for a worker that outlives this host.

    Args:
        queue: The queue, on a host.
        ttl: As in `Queue.take`.
        confirm: Whether an expired take counts as an attempt only after it was extended once.
        wait: If False, return None when no job is ready.
    """
    ref = queue._ref  # pyright: ignore[reportPrivateUsage]
    ttl_s = _take_ttl_s(ttl)
    if not wait and not (await queue.describe())["depth"]:
        return None
    view = await ref.jobs.workers.take_for_other(ref.name, ttl_s, confirm=confirm, wait=wait)
    return None if view is None else await _taken_job(ref, view)


async def purge_for_http[V = Any](
    queue: Queue[V],
    status: str,
    request_id: str | None,
    revision: int = 0,
    *,
    delete: bool,
    timeout: float,
) -> int:
    """Purge or delete a queue.

    The jobs that have changed since `revision` are kept. Without it, a repeated request ID keeps
    the jobs that were put since its first use.
    """
    ref, start = queue._ref, ""  # pyright: ignore[reportPrivateUsage]
    if revision:
        # Every job was put after the time 0, so its revision alone decides.
        start = [revision, 0, *((await ref.jobs.purge_start(timeout, ref.name))[2:] or ("", ""))]
    elif request_id is not None:
        start = await ref.jobs.purge_start(timeout, ref.name)
        thing = f"queue.purge.start\0{ref.name}\0{status}\0{delete}"
        start = await ref.transport.once.first(thing, request_id, start, timeout)
    return await queue._purge(status, timeout, delete=delete, start=start)  # pyright: ignore[reportPrivateUsage]


async def retry_failed_for_http[V = Any](queue: Queue[V], revision: int, *, timeout: float) -> int:
    """Requeue the failed jobs, each at most once, and return their number.

    The jobs that have changed since `revision` are skipped.
    """
    jobs = queue._ref.jobs  # pyright: ignore[reportPrivateUsage]

    async def retry(job: Job[V]) -> bool:
        if 0 < revision < revision_of(job):
            return False
        try:
            with write_in_flight():
                await jobs.retry(timeout, queue.name, job.id, "", revision)
        except LockLost:
            raise
        except NotFound, Refused:  # somebody else has retried or deleted it
            return False
        return True

    total = 0
    after = ""
    # The count ends the loop while jobs keep failing. With a revision, those are only skipped.
    left = sys.maxsize if revision else (await queue.describe(timeout=timeout))["failed"]
    with OutcomeTracker() as outcome:
        while left and after is not None:
            page = await queue.list(status="failed", after=after, limit=min(left, RETRIES_AT_ONCE))
            left -= len(page)
            after = page.after
            ends = await asyncio.gather(*map(retry, page), return_exceptions=True)
            total += ends.count(True)
            outcome.may_be_applied = total > 0
            if errors := [end for end in ends if isinstance(end, BaseException)]:
                raise errors[0]
    return total


async def hand_back_for_http[V = Any](queue: Queue[V], job: Job[V]) -> None:
    """Release a job that never reached its worker, and that can therefore still expire."""
    ref = queue._ref  # pyright: ignore[reportPrivateUsage]
    await ref.jobs.settle(
        ref.transport.seconds(None), ref.name, job.id, job.token, ("release", None)
    )


class _JobIterator[V = Any](AsyncIterator[Job[V]]):
    """The iterator of `take`. It is not a generator, because a cancelled wait would end one."""

    def __init__(self, take: Callable[[], Awaitable[Job[V]]]) -> None:
        self._take = take

    async def __anext__(self) -> Job[V]:
        check_read("queue.take()")
        return await self._take()
