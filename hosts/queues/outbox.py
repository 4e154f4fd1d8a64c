"""Enqueues the jobs that leave an agent's turn with its commit.

Such a job is a row in the turn's commit. One command later moves it from this outbox into its
queue, so any host may repeat that command. The agent's host sends it when the turn ends, and the
leader sends it for whatever remains. A job stays in the outbox while its queue is full.
"""

import asyncio
import heapq
import types
from collections.abc import Awaitable, Callable, Coroutine, Generator, Mapping, Sequence
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Unpack

from quorate.core.calls.background_calls import until_answered
from quorate.core.calls.caller import calling_as
from quorate.core.errors import NoQuorum, QuorateError, Refused, UsageError
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.machine.jobs.job_commands import BYTES_MAX, JOBS_MAX, OUTBOX, NewJob, outbox_key
from quorate.core.machine.large_values import is_reference
from quorate.core.system.tasks import start_task
from quorate.core.values import codec
from quorate.hosts.agents.activation.activation import activation_of, strong_turn
from quorate.hosts.agents.messaging.options import DELIVERIES
from quorate.hosts.agents.model.repeated_attempts import (
    Recipient,
    idempotent_attempt,
    note_named_message,
)
from quorate.hosts.agents.model.turn import RETURNED, Turn, current_turn
from quorate.hosts.agents.state.buffer import OutboxEntry, TurnBuffer
from quorate.hosts.queues import checks
from quorate.hosts.queues.job import Job, QueueRef
from quorate.hosts.queues.job_service import Jobs
from quorate.hosts.queues.worker_messages import CALL_S, PutOptions, View, encode_options
from quorate.hosts.queues.writes import position_of, read_job, size_of_job
from quorate.hosts.runs.call_scopes import BodyScope, content_of, current_scope
from quorate.hosts.workers.leader_task import LeaderTask

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext

PAGE_ROWS: Final = 16


def committing_turn(delivery: str | None, jobs: Jobs) -> Turn | None:
    """Return the turn whose commit carries a job with this `delivery`, or None to put it now."""
    if delivery is None:
        turn = strong_turn()
        return turn if turn and activation_of(turn).host.services.job_outbox.jobs is jobs else None
    if delivery not in DELIVERIES:
        raise UsageError(f"delivery={delivery!r:.60}: use one of {', '.join(DELIVERIES)}")
    if delivery != "exactly_once":
        return None
    turn = current_turn.get()
    if turn is None or not turn.can_write:
        return None
    if activation_of(turn).anonymous:
        raise UsageError(
            'delivery="exactly_once" needs the commit of a turn, which an anonymous agent does not '
            "have: give the agent a name, or omit delivery=. No job was put"
        )
    return turn


async def put_once(
    ref: QueueRef,
    values: Mapping[str, bytes],
    given: Sequence[object],
    options: PutOptions,
    delivery: str | None,
    change: WriteKeywords,
    put: Callable[[WriteKeywords], Awaitable[Any]],
) -> list[Job[Any]]:
    """Call `put` once for all attempts of the running handler, step or body.

    Args:
        ref: The queue.
        values: The encoded values, by what follows the request ID in the IDs of their jobs.
        given: The same values before they were encoded.
        options: The options of the jobs.
        delivery: What the caller has named.
        change: The caller's keywords.
        put: Puts the jobs with such keywords.

    Returns:
        The jobs, or none if the caller must put them as usual.
    """
    scope = current_scope()
    asked_id = change.get("request_id")
    work = idempotent_attempt({"delivery": delivery})
    is_plain = not (delivery or asked_id)
    recipient = Recipient(f"put into {ref.name}", f"queue {ref.name!r}", "put", is_plain, "put")

    def plain_content() -> str:
        canonical = map(codec.canonical, values.values())
        return content_of("", [options.key], *canonical, given=(given, {}))

    if delivery:
        note_named_message(recipient)
        if work is not None and work.was_plain(recipient, plain_content):
            scope = None
    stored: list[Job[Any]] = []
    if delivery == "exactly_once" and scope is not None and scope.records("put"):
        content = content_of(
            f"queue {ref.name!r}", [options.key, asked_id], *values.values(), given=(given, {})
        )
        name = scope.name("put", content)
        id_ = await scope.put(name, content, change, put)
        children = scope.children
        is_earlier = children is not None and children.precedes_retry(name)
        retry_id = children.journal.run.retry_id if children and is_earlier else ""
        work = None
    elif values and work is not None and not work.leaves_to_turn():
        caller = work.call_as(change)

        async def effect(derived_id: str) -> str:
            with calling_as(caller):
                made = await put({**change, "request_id": asked_id or derived_id})
            stored.extend([made] if "" in values else made)
            return asked_id or derived_id

        id_ = await work.once_under(asked_id, ref.transport, recipient, plain_content(), effect)
        retry_id = "" if stored else work.retry_id()
    else:
        return []
    views = [job._view for job in stored] or [  # pyright: ignore[reportPrivateUsage]
        {"id": id_ + suffix, "data": data, "key": options.key} for suffix, data in values.items()
    ]
    return [RecordedJob(ref, view, retry_id, is_implicit=work is not None) for view in views]


class RecordedJob[T](Job[T]):
    """A job that was put once. Its result is recorded, because its queue keeps it only for a while.

    With `retry_id`, an earlier attempt has put it. Awaiting it then retries it if it has failed.
    """

    def __init__(self, home: QueueRef, shown: View, retry_id: str, *, is_implicit: bool) -> None:
        super().__init__(home, shown)
        self._retry_id = retry_id
        self._is_implicit = is_implicit

    def __await__(self) -> Generator[Any, None, Any]:
        scope = current_scope()
        work = idempotent_attempt()
        if self._is_implicit and work is not None:
            what = Recipient(f"result from {self._ref.name}")
            return work.once(self._ref.transport, what, self.id, self._result).__await__()
        if isinstance(scope, BodyScope):
            return scope.job_result(self.id, self._result).__await__()
        return self._result().__await__()

    @types.coroutine
    def _wait(self) -> Generator[Any, None, Any]:
        return (yield from super().__await__())

    async def _result(self, _: str = "") -> Any:
        if self._retry_id:
            with suppress(Refused):  # it has not failed
                await until_answered(partial(self.retry, request_id=self._retry_id))
        return await self._wait()


class JobOutbox(LeaderTask):
    """Adds jobs to the commits of this host's turns, and moves committed jobs into their queues."""

    namespaces = (OUTBOX,)

    def __init__(self, context: AgentContext, jobs: Jobs) -> None:
        super().__init__(context.group, "the outbox of jobs")
        self._loop = context.loop
        self.jobs = jobs
        self._number = 0
        self._due: dict[str, None] = {}
        """The queues for which turns of this host have just committed jobs."""
        self._sending: asyncio.Task[None] | None = None

    def unset(self, queue: str, given: dict[str, Any]) -> dict[str, Any]:
        """Return the given options that the queue lacks, because it was deleted."""
        return self._group.machine.jobs.unset(queue, given)

    async def stored(
        self, turn: Turn, ref: QueueRef, values: Mapping[str, bytes], change: WriteKeywords
    ) -> dict[str, bytes]:
        """Return the values as a turn's commit carries them: uploaded, if they do not fit it."""
        buffer = activation_of(turn).state.begin(turn)
        stored: dict[str, bytes] = {}
        size_bytes = uploads = 0
        for suffix, data in values.items():
            if buffer.must_upload(len(data), size_bytes, uploads):
                stored[suffix] = await self._group.large.upload(data, change.get("timeout"))
                uploads += 1
            else:
                stored[suffix] = await ref.stored(data, change)
            size_bytes += len(stored[suffix])
        return stored

    def add(
        self,
        turn: Turn,
        ref: QueueRef,
        jobs: Sequence[tuple[str | None, bytes, bytes]],
        options: PutOptions,
        *,
        is_default: bool,
    ) -> list[Job[Any]]:
        """Add jobs to a turn's commit. After an error, none has been added.

        A job is its own ID if it has one, its value, and the value or its reference. `is_default`
        is whether the caller has named no `delivery`.
        """
        holder = activation_of(turn)
        if ref.jobs is not self.jobs:
            raise UsageError(
                f"queue {ref.name!r}: only a handle of the agent's own host can put a job with "
                "the turn's commit; use self.agents.queue()"
            )
        if holder.degraded:
            raise NoQuorum(f"agent {holder.name!r}: without a majority a turn cannot commit a job")
        encoded = encode_options(options)
        if jobs and self._room(ref.name) < len(jobs):
            raise checks.full(ref.name)
        rows: list[tuple[str, bytes]] = []
        commits: list[OutboxEntry] = []
        added: list[Job[Any]] = []
        for own_id, value, stored in jobs:
            position = self._id()
            view: View = {"id": own_id or position, "data": value, "key": options.key}
            key = outbox_key(ref.name, view["id"])
            rows.append((key, codec.dumps([stored, encoded, *([position] if own_id else ())])))
            outgoing = OutboxEntry(key, partial(self._send_soon, ref.name))
            if is_reference(stored):
                outgoing.prepare = partial(_add_upload, stored)
            view["carried"] = options.carried
            commits.append(outgoing)
            added.append(_TurnJob(ref, view, turn, outgoing.key, is_default=is_default))
        buffer = holder.state.begin(turn)
        buffer.tell_all(rows, OUTBOX)
        buffer.outgoing += commits
        buffer.commits_alone |= any(outgoing.prepare for outgoing in commits)
        turn.jobs = turn.jobs or {}
        turn.jobs.setdefault(ref.name, {}).update((job.id, job) for job in added)
        return added

    def _id(self) -> str:
        """Return a new ID or position. These sort in the order of the puts."""
        group = self._group
        self._number = (self._number + 1) % 2**32
        return f"{group.time.now_ms():011x}{self._number:08x}{group.rng.getrandbits(64):016x}"

    def _room(self, queue: str) -> int:
        figures = self.jobs.writes.figures(queue)
        return self._group.machine.jobs.rules(queue).jobs_max - figures["depth"] - figures["failed"]

    # --- from the outbox into the queue -----------------------------------------------------------

    def _send_soon(self, queue: str) -> None:
        self._due[queue] = None
        if not self._stopped and (self._sending is None or self._sending.done()):
            self._sending = start_task(
                self._loop,
                self._send_due(),
                name="enqueue the jobs of turns",
                context=Context(),
            )

    async def _send_due(self) -> None:
        while self._due:
            del self._due[queue := next(iter(self._due))]
            with suppress(QuorateError):  # the leader's next round sends them
                if await self._send(queue):  # there may be more than one command takes
                    self._due[queue] = None

    def _round(self) -> Coroutine[Any, Any, None]:
        return self._attempt("the delivery of the jobs of turns", self._send_all())

    async def _send_all(self) -> None:
        """Give the queues one command each in turn, until no queue can take more."""
        start = ""
        has_sent = False
        while self._group.leads:
            if page := self._group.machine.kv_range(start=start, ns=OUTBOX, limit=1):
                queue = page[0].key.partition("*")[0]
                has_sent |= await self._send(queue) == JOBS_MAX
                start = f"{queue}+"  # the character after the star
                await asyncio.sleep(0)
            elif has_sent:
                start = ""
                has_sent = False
            else:
                return

    async def _send(self, queue: str) -> int:
        """Move the first jobs of a queue's outbox with one command, and return their number."""
        if jobs := self._first(queue, min(self._room(queue), JOBS_MAX)):
            await self.jobs.deliver(CALL_S, queue, jobs)
        return len(jobs)

    def _first(self, queue: str, count: int) -> list[NewJob]:
        jobs: list[NewJob] = []
        size_bytes = 0
        rows = self._group.machine.kv_rows(outbox_key(queue, ""), OUTBOX, step=PAGE_ROWS)
        for job in map(read_job, heapq.nsmallest(count, rows, key=position_of)):
            size_bytes += size_of_job(job)
            if size_bytes > BYTES_MAX:
                break
            jobs.append(job)
        return jobs

    def stop(self) -> None:
        super().stop()
        if self._sending is not None:
            self._sending.cancel()

    async def wait_stopped(self) -> None:
        await super().wait_stopped()
        if self._sending is not None:
            await asyncio.gather(self._sending, return_exceptions=True)


async def _add_upload(reference: bytes, buffer: TurnBuffer) -> None:
    buffer.uploads += (reference,)


def uncommitted_jobs(queue: str) -> Mapping[str, Job[Any]]:
    """Return the jobs of a queue that are in the running turn's commit, by ID."""
    turn = current_turn.get()
    return turn.jobs.get(queue, {}) if turn and turn.jobs and turn.can_write else {}


def check_no_deferred_job(queue: str, what: str, id_: str | None = None) -> None:
    """Raise `UsageError` if a call looks for a job, or any job, that its turn has yet to commit.

    A job that names `exactly_once` is not looked for, because its caller has asked for the delay.
    """
    jobs = uncommitted_jobs(queue)
    for job in jobs.values() if id_ is None else [jobs.get(id_)]:
        if isinstance(job, _TurnJob) and job.is_default:
            raise _deferred_error(queue, job.id, what)


def _deferred_error(queue: str, id_: str, what: str) -> UsageError:
    return UsageError(
        f"queue {queue!r}: {what} needs job {id_!r}, which does not exist until its turn commits. "
        'Keep its ID and use the job after the turn, or put it with delivery="at_most_once" to '
        "add it at once. A durable method can also wait for a job"
    )


class _TurnJob[T](Job[T]):
    """A job that exists only once its turn has committed."""

    def __init__(
        self, ref: QueueRef, view: View, turn: Turn, row_key: str, *, is_default: bool
    ) -> None:
        super().__init__(ref, view)
        self._row_key = row_key
        self._turn = turn
        self.is_default = is_default

    async def _wait_for_commit(self, what: str) -> None:
        turn = self._turn
        if turn.can_write and turn.phase is not RETURNED:
            raise _deferred_error(self._ref.name, self.id, what)
        if not turn.closed:
            closed = asyncio.Event()
            turn.on_closed.append(closed.set)
            await closed.wait()
        if turn.held_by is not None:
            await turn.held_by.ended.wait()

    def __await__(self) -> Generator[Any, None, Any]:
        yield from self._wait_for_commit("await").__await__()
        return (yield from super().__await__())

    async def cancel(self, **change: Unpack[WriteKeywords]) -> None:
        turn = self._turn
        jobs = (turn.jobs or {}).get(self._ref.name, {})
        if self.is_default and turn.can_write and self.id in jobs:
            del jobs[self.id]
            activation_of(turn).state.begin(turn).take_back({self._row_key})
        else:
            await self._wait_for_commit("cancel()")
            await super().cancel(**change)
