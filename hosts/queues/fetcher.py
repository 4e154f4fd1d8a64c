"""Gets jobs for the idle workers of one stage, and sends the reports of those that have finished.

One request is in flight at a time. It carries all reports and asks for a job for each idle worker.
Without reports, the fetcher asks only when it is its turn, so idle processes do not compete. If its
terms accept offers, its turn can bring the jobs themselves, which its next request confirms.

Invariant: a job that was taken reaches a worker or is handed back, also after a cancellation.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Protocol

from quorate.core.errors import QuorateError
from quorate.core.machine.jobs import job_commands
from quorate.core.machine.jobs.job_commands import Take
from quorate.core.machine.jobs.job_rows import DECLINED_MAX_S, Verb
from quorate.core.machine.limits import JOB_QUEUE_IDLE_MS
from quorate.core.system.tasks import resolve, settle, start_task
from quorate.hosts.queues.capacity import Capacity
from quorate.hosts.queues.worker_messages import CALL_S, Report, Source, Turn, View, size_of
from quorate.hosts.workers.crash_gate import GateTicket

LAST_CALL_S: Final = 1.0
CONFIRM_S: Final = 0.1
"""How long the confirmation of an offer waits for a report with which it can share a command."""
HEAD_START_S: Final = 0.25
"""How long a fetcher whose worker could not read a job leaves new jobs to other processes."""
REJOIN_S: Final = JOB_QUEUE_IDLE_MS / 2000
"""How often several idle workers repeat their take, because an unused queue forgets its waiters."""


class Process(Protocol):
    """The parts of `Workers` that a fetcher uses."""

    source: Source

    def new_id(self) -> int: ...
    def is_open(self) -> bool: ...
    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]: ...
    def send(
        self, left_s: float, queue: str, reports: Sequence[Report], take: Take | None
    ) -> Awaitable[list[View]]: ...
    async def exchange(
        self, queue: str, reports: Sequence[Report], take: Take, *, on_full: Callable[[], None]
    ) -> list[View]: ...
    async def report(self, queue: str, id_: str, token: int, verdict: tuple[Verb, Any]) -> None: ...
    def enter(self) -> GateTicket: ...
    def hand_back(
        self, queue: str, jobs: Sequence[Any], ticket: GateTicket | None = None
    ) -> object: ...


@dataclass(eq=False, repr=False)
class JobFetcher:
    """The workers of one process that take jobs of one stage on the same terms.

    Args:
        workers: All workers of the process.
        queue: The name of the queue.
        terms: The take to send, apart from its count, taker and mode. If its `process` is 0, the
            jobs run elsewhere, so neither a suspect nor a shutdown holds them back.
        on_idle: Called when nobody waits and all reports are confirmed.
        capacity: A limit that this fetcher shares with others. Jobs beyond it are handed back.
    """

    _workers: Process
    _queue: str
    _terms: Take
    _on_idle: Callable[[], object]
    _capacity: Capacity | None

    def __post_init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[asyncio.Future[View | None], object] = {}
        """With a capacity, each value is the task that waits."""
        self._unsent: deque[tuple[Report, GateTicket]] = deque()
        self._confirmed: asyncio.Future[None] | None = None
        """Done when the reports in `_unsent` are confirmed."""
        self._woken: asyncio.Future[int | None] | None = None
        self._has_ended = False
        self._is_listed = False
        """Whether the queue expects this fetcher to ask when its turn comes."""
        self._confirming: asyncio.TimerHandle | None = None
        """Set from an offer until the next request."""
        self._head_start_until = 0.0
        self._rejoin(None)
        self._renew_waiter()
        self._task = start_task(self._loop, self._run(), name=f"queue {self._queue}")
        self._task.add_done_callback(self._end)  # in case it is cancelled before it starts

    async def next(self) -> View | None:
        """Wait for a job. Return None if this process may not start jobs now."""
        job: asyncio.Future[View | None] = self._loop.create_future()
        if not self._waiting:
            self.wake()
        self._waiting[job] = slot = self._capacity and asyncio.current_task()
        if self._capacity:
            self._capacity.release(slot)
        try:
            return await job
        except asyncio.CancelledError:
            self._waiting.pop(job, None)
            # The job may have arrived in the same iteration as the cancellation.
            if job.done() and not job.cancelled() and not job.exception() and job.result():
                self._workers.hand_back(self._queue, [job.result()])
            if not self._waiting:
                self.wake()
            raise

    def post(self, report: Report, ticket: GateTicket) -> asyncio.Future[None]:
        """Send a report with the next request, and leave `ticket` when it is confirmed.

        Returns:
            A future that is then done. Reports share it, so it must not be cancelled.
        """
        self._unsent.append((report, ticket))
        if report[2] == "decline":
            self._head_start_until = self._loop.time() + 2 * DECLINED_MAX_S
        if self._confirmed is None:
            self._confirmed = self._loop.create_future()
            self.wake()
        return self._confirmed

    def wake(self, mode: int | None = None) -> None:
        """End the wait for a turn. With a `mode`, send such a take."""
        resolve(self._woken, mode)

    def on_connected(self) -> None:
        """Send a take, which releases an offer that was lost with the last connection."""
        if self._terms.accepts_offers and self._is_listed:
            self.wake(job_commands.FIRST)

    async def _run(self) -> None:
        try:
            quiet_max = 0 if self._terms.stage_names else 1
            if self._terms.process and not self._unsent and self._jobs_to_ask() > quiet_max:
                # Join the waiting list now, or one process would take all of a queue's first batch.
                # The take also records that a pipeline's stage is worked, before it has any job.
                await self._workers.spawn(self._exchange([], job_commands.FIRST))
            while self._unsent or self._idle_slots() or self._is_listed:
                if self._unsent:
                    await self._send_reports()
                elif not self._waiting and not self._confirming:
                    await self._leave_list()
                elif isinstance(turn := await self._wait_turn(), list):
                    self._accept(turn)
                elif turn is None or self._unsent:
                    continue
                elif self._capacity and not self._is_listed and not self._jobs_to_ask():
                    # A listed fetcher first asks for no jobs, so that others need not wait for it.
                    self._capacity.blocked[self.wake] = None
                else:
                    await self._workers.spawn(self._exchange([], turn))
        except Exception as error:
            self._fail(error)
        finally:
            self._end()

    def close(self, error: Exception) -> None:
        """End at once. The waiting workers get `error`."""
        self._fail(error)
        self._end()
        self._task.cancel()

    def _fail(self, error: Exception) -> None:
        for waiter in self._waiting:
            settle(waiter, error)

    def _end(self, _: object = None) -> None:
        if self._has_ended:
            return
        self._has_ended = True
        self._rejoining.cancel()
        self._on_idle()
        if self._capacity:
            self._capacity.blocked.pop(self.wake, None)
            self._capacity.wake_next()
        for waiter in self._waiting:
            waiter.cancel()
        for _, ticket in self._unsent:
            ticket.leave()
        resolve(self._confirmed)

    def _idle_slots(self) -> int:
        """Return how many workers want a job. Send them away if they may not start any."""
        if self._terms.process and not self._workers.is_open():
            for waiter in self._waiting:
                resolve(waiter)
            self._waiting.clear()
        return min(len(self._waiting), job_commands.JOBS_MAX)

    def _jobs_to_ask(self) -> int:
        """Return how many jobs to ask for."""
        count = self._idle_slots()
        return min(count, self._capacity.room_for(self.wake)) if self._capacity else count

    async def _wait_turn(self) -> Turn | None:
        """Wait for this fetcher's turn. After `wake`, return its argument."""
        source = self._workers.source
        terms = self._terms
        woken = self._woken = self._loop.create_future()
        if not self._waiting:
            return await woken
        if self._capacity and self.wake in self._capacity.blocked:
            return job_commands.FIRST if self._capacity.room_for(self.wake) else await woken
        asked_at = self._loop.time()
        turn = asyncio.ensure_future(source.turn(self._queue, terms.stage, terms.waiter))
        turn.add_done_callback(lambda _: resolve(woken))
        try:
            if not turn.done():
                await woken
        finally:
            is_done = not turn.cancel()
        if not is_done:
            return woken.result()
        result = turn.result()
        age_s = self._loop.time() - max(asked_at, source.fresh_since)
        if isinstance(result, list) and age_s > terms.ttl_ms / 3000:
            return job_commands.FIRST  # the offer may have expired while this process was stalled
        if isinstance(result, int) and self._loop.time() < self._head_start_until:
            await asyncio.sleep(HEAD_START_S)
        return result

    def _rejoin(self, earlier_wait: object) -> None:
        """Repeat the take if one wait has lasted since the last call. It saves a timer per job."""
        if earlier_wait is self._woken and len(self._waiting) > 1:
            self.wake(job_commands.FIRST)
        self._rejoining = self._loop.call_later(REJOIN_S / 2, self._rejoin, self._woken)

    def _accept(self, jobs: list[View]) -> None:
        """Start offered jobs at once. Their confirmation follows."""
        reservation = self._workers.enter()
        token = jobs[0]["token"]
        self._terms = self._terms._replace(revision=token)
        self._is_listed = True
        # Any report causes a request, whose take confirms the whole offer.
        report: Report = jobs[0]["id"], token, "extend", None
        if self._confirming is not None:  # a transaction has finished the job of the last offer
            self._confirming.cancel()
        self._confirming = self._loop.call_later(CONFIRM_S, self.post, report, reservation)
        self._idle_slots()
        self._hand_out(jobs, reservation)

    def _renew_waiter(self) -> None:
        """Change the waiter's ID, so that a late request under the last one releases no offer."""
        if self._terms.accepts_offers:
            self._terms = self._terms.with_offers(self._workers.new_id())

    async def _leave_list(self) -> None:
        """Spare the others the wait for this fetcher's turn."""
        self._is_listed = False
        take = self._terms._replace(count=0, taker=self._workers.new_id())
        self._renew_waiter()
        with suppress(QuorateError):
            await self._workers.send(CALL_S, self._queue, [], take)

    async def _send_reports(self) -> None:
        count = size_bytes = 0
        for report, _ in self._unsent:
            size_bytes += size_of(report)
            if count == job_commands.JOBS_MAX or (count and size_bytes > job_commands.BYTES_MAX):
                break
            count += 1
        sent = [self._unsent.popleft() for _ in range(count)]
        confirmed = None
        if not self._unsent:
            confirmed = self._confirmed
            self._confirmed = None
        try:
            await self._workers.spawn(self._exchange(sent, job_commands.FIRST))
        except asyncio.CancelledError:  # the event loop is ending all its tasks
            with suppress(QuorateError):
                reports = [report for report, _ in sent]
                await self._workers.send(LAST_CALL_S, self._queue, reports, None)
            raise
        finally:
            resolve(confirmed)

    async def _exchange(self, sent: list[tuple[Report, GateTicket]], mode: int) -> None:
        # A worker's next job starts only after its last report, so that a crash cannot blame both.
        workers = self._workers
        count = 0 if sent and self._unsent else self._jobs_to_ask()
        take = self._terms._replace(count=count, taker=workers.new_id(), mode=mode)
        if self._confirming is not None:
            self._confirming.cancel()
            self._confirming = None
        # The jobs are this process's from their take on, so a suspect must wait for them.
        reservation = workers.enter() if take.process else None
        if (capacity := self._capacity) and count:
            capacity.requested += count
            capacity.blocked.pop(self.wake, None)
        reports = [report for report, _ in sent]
        on_full = partial(self._report_singly, reports, set())
        try:
            jobs = await workers.exchange(self._queue, reports, take, on_full=on_full)
        except BaseException:
            if reservation is not None:
                reservation.leave()
            raise
        finally:
            for _, ticket in sent:
                ticket.leave()
            if capacity:
                capacity.requested -= count
                capacity.wake_next()
        self._is_listed = len(jobs) < count
        self._hand_out(jobs, reservation)

    def _report_singly(self, refused: list[Report], started: set[str]) -> None:
        """Keep the jobs behind a refused request from expiring. Their later copies are ignored."""

        async def send(id_: str, token: int, verb: Verb, payload: Any) -> None:
            with suppress(QuorateError):
                await self._workers.report(self._queue, id_, token, (verb, payload))

        for report in (*refused, *(report for report, _ in self._unsent)):
            if report[0] not in started:
                started.add(report[0])
                self._workers.spawn(send(*report))

    def _hand_out(self, jobs: list[View], reservation: GateTicket | None) -> None:
        """Hand out ordinary jobs first, so that a suspect sees them but not `reservation`."""
        pairs = list(
            zip((future for future in self._waiting if not future.done()), jobs, strict=False)
        )
        if self._capacity:  # a put offers jobs without knowing what other queues have delivered
            del pairs[self._capacity.free :]
            for waiter, _ in pairs:
                self._capacity.holders.add(self._waiting[waiter])
        for waiter, job in pairs:
            del self._waiting[waiter]
            if not job.get("deaths"):
                waiter.set_result(job)
        if spare := jobs[len(pairs) :]:
            self._workers.hand_back(self._queue, spare, reservation)
        elif reservation is not None:
            self._loop.call_soon(reservation.leave)
        for waiter, job in pairs:
            resolve(waiter, job)
