"""Enqueues the jobs that leave an agent's turn with its commit.

Such a job is a row in the turn's commit. One command later moves it from this outbox into its
queue, so any host may repeat that command. The agent's host sends it when the turn ends, and the
leader sends it for whatever remains. A job stays in the outbox while its queue is full.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Generator, Sequence
from contextlib import suppress
from contextvars import Context
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, TypeVar, Unpack

from quorate.core import codec
from quorate.core.background_calls import until_answered
from quorate.core.errors import NoQuorum, QuorateError, Refused, UsageError
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.machine.jobs.job_commands import BYTES_MAX, JOBS_MAX, OUTBOX, NewJob, outbox_key
from quorate.core.machine.large_values import is_reference
from quorate.core.tasks import start_task
from quorate.hosts.agents.activation.activation import activation_of
from quorate.hosts.agents.runs.call_scopes import BodyScope, content_of, current_scope
from quorate.hosts.model.leader_task import LeaderTask
from quorate.hosts.model.turn import Turn, current_turn
from quorate.hosts.queues import checks
from quorate.hosts.queues.job import Job, QueueRef
from quorate.hosts.queues.job_service import Jobs
from quorate.hosts.queues.worker_messages import CALL_S, PutOptions, View, encode_options
from quorate.hosts.queues.writes import read_job, size_of_job

if TYPE_CHECKING:
    from quorate.hosts.model.context import AgentContext

T = TypeVar("T")
PAGE_ROWS: Final = 16


def committing_turn(delivery: str | None) -> Turn | None:
    """Return the turn whose commit carries a job with this `delivery`, or None to put it now."""
    if delivery is None:
        return None
    if delivery != "exactly_once":
        raise UsageError(f'delivery={delivery!r:.60}: use "exactly_once", or omit it')
    turn = current_turn.get()
    if turn is None or not turn.can_write:
        return None
    if activation_of(turn).anonymous:
        raise UsageError(
            'delivery="exactly_once" needs the commit of a turn, which an anonymous agent does not '
            "have: give the agent a name, or omit delivery=. No job was put"
        )
    return turn


async def put_in_run(
    queue: str,
    values: Sequence[bytes],
    options: PutOptions,
    change: WriteKeywords,
    put: Callable[[WriteKeywords], Awaitable[object]],
) -> tuple[str, bool] | None:
    """Call `put` once for all executions of the running body or step.

    Returns:
        The request ID of the put, and whether it was made before the run's last `retry()`. None if
        nothing was done because the caller is not in a run.
    """
    scope, asked_id = current_scope(), change.get("request_id")
    if scope is None or not scope.records("put"):
        return None
    content = content_of(f"queue {queue!r}", [options.key, asked_id], *values)
    name = scope.name("put", content)
    id_ = await scope.put(name, content, change, put)
    return id_, scope.children is not None and scope.children.precedes_retry(name)


class RunJob(Job[T]):
    """A job that a run has put once. A body that awaits it records the result.

    If the job has failed before the run's last `retry()`, awaiting it retries it once.
    """

    def __init__(self, home: QueueRef, shown: View, precedes_retry: bool) -> None:
        super().__init__(home, shown)
        self._precedes_retry = precedes_retry

    def __await__(self) -> Generator[Any, None, Any]:
        if isinstance(scope := current_scope(), BodyScope):
            return (yield from scope.job_result(self.id, lambda: self).__await__())
        if scope is not None and self._precedes_retry:
            run = scope.children.journal.run
            retry = partial(self.retry, request_id=f"run {run.at_ms} retry {run.retries}")
            with suppress(Refused):  # it has not failed
                yield from until_answered(retry).__await__()
        return (yield from super().__await__())


class JobOutbox(LeaderTask):
    """Adds jobs to the commits of this host's turns, and moves committed jobs into their queues."""

    namespaces = (OUTBOX,)

    def __init__(self, context: AgentContext, jobs: Jobs) -> None:
        super().__init__(context, "the outbox of jobs")
        self._jobs = jobs
        self._number = 0
        self._due: dict[str, None] = {}
        """The queues for which turns of this host have just committed jobs."""
        self._sending: asyncio.Task[None] | None = None
        self._is_stopped = False

    def unset(self, queue: str, given: dict[str, Any]) -> dict[str, Any]:
        """Return the given options that the queue lacks, because it was deleted."""
        return self._group.machine.jobs.unset(queue, given)

    def add(
        self,
        turn: Turn,
        ref: QueueRef,
        values: Sequence[bytes],
        stored: Sequence[bytes],
        options: PutOptions,
    ) -> list[Job[Any]]:
        """Add jobs to a turn's commit. After an error, none has been added.

        `stored` has the values, with a reference in place of each large one.
        """
        holder = activation_of(turn)
        if ref.jobs is not self._jobs:
            raise UsageError(
                f"queue {ref.name!r}: only a handle of the agent's own host can put a job with "
                "the turn's commit; use self.agents.queue()"
            )
        if holder.degraded:
            raise NoQuorum(f"agent {holder.name!r}: without a majority a turn cannot commit a job")
        encoded = encode_options(options)
        if self._room(ref.name) < len(values):
            raise checks.full(ref.name)
        views: list[View] = [{"id": self._id(), "data": one, "key": options.key} for one in values]
        rows = [
            (outbox_key(ref.name, one["id"]), codec.dumps([data, encoded]))
            for one, data in zip(views, stored, strict=True)
        ]
        buffer = holder.state.begin(turn)
        buffer.tell_all(rows, OUTBOX)
        buffer.uploads += tuple(filter(is_reference, stored))
        turn.on_closed.append(partial(self._send_soon, ref.name))
        return [_TurnJob(ref, one, turn) for one in views]

    def _id(self) -> str:
        """Return a new ID. The outbox is read in ID order, which is the order of the puts."""
        group = self._group
        self._number = (self._number + 1) % 2**32
        return f"{group.time.now_ms():011x}{self._number:08x}{group.rng.getrandbits(64):016x}"

    def _room(self, queue: str) -> int:
        figures = self._jobs.writes.figures(queue)
        return self._group.machine.jobs.rules(queue).jobs_max - figures["depth"] - figures["failed"]

    # --- from the outbox into the queue -----------------------------------------------------------

    def _send_soon(self, queue: str) -> None:
        self._due[queue] = None
        if not self._is_stopped and (self._sending is None or self._sending.done()):
            self._sending = start_task(
                self._context.loop,
                self._send_due(),
                name="enqueue the jobs of turns",
                context=Context(),
            )

    async def _send_due(self) -> None:
        while self._due:
            del self._due[queue := next(iter(self._due))]
            with suppress(QuorateError):  # the leader's next round sends them
                await self._send(queue)

    def _round(self) -> Coroutine[Any, Any, None]:
        return self._attempt("the delivery of the jobs of turns", self._send_all())

    async def _send_all(self) -> None:
        """Give the queues one command each in turn, until no queue can take more."""
        start, has_sent = "", False
        while self._group.leads:
            if page := self._group.machine.kv_range(start=start, ns=OUTBOX, limit=1):
                queue = page[0].key.partition("*")[0]
                has_sent |= await self._send(queue) == JOBS_MAX
                start = f"{queue}+"  # the character after the star
                await asyncio.sleep(0)
            elif has_sent:
                start, has_sent = "", False
            else:
                return

    async def _send(self, queue: str) -> int:
        """Move the first jobs of a queue's outbox with one command, and return their number."""
        if jobs := self._first(queue, min(self._room(queue), JOBS_MAX)):
            await self._jobs.deliver(CALL_S, queue, jobs)
        return len(jobs)

    def _first(self, queue: str, count: int) -> list[NewJob]:
        jobs, size_bytes = list[NewJob](), 0
        rows = self._group.machine.kv_rows(outbox_key(queue, ""), OUTBOX, step=PAGE_ROWS)
        for job in map(read_job, islice(rows, max(0, count))):
            size_bytes += size_of_job(job)
            if size_bytes > BYTES_MAX:
                break
            jobs.append(job)
        return jobs

    def stop(self) -> None:
        super().stop()
        self._is_stopped = True
        if self._sending is not None:
            self._sending.cancel()

    async def wait_stopped(self) -> None:
        await super().wait_stopped()
        if self._sending is not None:
            await asyncio.gather(self._sending, return_exceptions=True)


class _TurnJob(Job[T]):
    """A job that exists only once its turn has committed."""

    def __init__(self, ref: QueueRef, view: View, turn: Turn) -> None:
        super().__init__(ref, view)
        self._turn = turn

    def _check_turn_ended(self) -> None:
        if not self._turn.closed:
            raise UsageError(
                f"job {self.id!r} does not exist until its turn commits: keep its ID, and use "
                "the job after the turn"
            )

    def __await__(self) -> Generator[Any, None, Any]:
        self._check_turn_ended()
        return super().__await__()

    async def cancel(self, **change: Unpack[WriteKeywords]) -> None:
        self._check_turn_ended()
        await super().cancel(**change)
