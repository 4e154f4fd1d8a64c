"""The workers of one host or client: how they take jobs, and how they stop.

Invariant: a job that was taken reaches its taker or is handed back, also after a cancellation.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Generator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from quorate.core.errors import NotFound, QuorateError, Stopped, StorageFull, Unavailable
from quorate.core.machine.jobs import job_commands
from quorate.core.machine.jobs.job_commands import Take
from quorate.core.machine.jobs.job_rows import Verb, unset_options
from quorate.core.system.tasks import retrieve_error, shield, start_task
from quorate.hosts.queues import checks, sigterm
from quorate.hosts.queues.capacity import Capacity
from quorate.hosts.queues.consumers import ConsumerRegistry
from quorate.hosts.queues.fetcher import JobFetcher
from quorate.hosts.queues.request_retries import with_retries
from quorate.hosts.queues.worker_messages import CALL_S, Report, Source, View
from quorate.hosts.workers.crash_gate import CrashGate, GateTicket

if TYPE_CHECKING:
    from quorate.core.group.transport import GroupTransport

log = logging.getLogger("quorate.queues")

GRACE_S: Final = 30.0
"""The default grace period of a client's handlers. A host uses its `drain_timeout_s`."""
REPORT_S: Final = 6.0
"""How long a stop waits, after the grace period, for the cluster to confirm the last reports."""
STOPPED: Final = "the host or client of this worker has stopped"
SUSPECT_POLL_S: Final = 1.0
_KIND: Final = "job"
BY_HAND_ALONE_RATIO: Final = 1 / 30
"""The part of its ttl for which a job of `take()` keeps others out. The program may be collecting
a batch, so the wait must be short."""


class WorkerHandle(Protocol):
    """The parts of `Worker` that `Workers` uses."""

    tasks: list[asyncio.Task[None]]

    @property
    def grace_s(self) -> float: ...
    def stop(self, *, is_cancelled: bool = False) -> None: ...
    def interrupt(self) -> None: ...


class _HeldJob(NamedTuple):
    ticket: GateTicket
    ttl_s: float
    expiry: asyncio.TimerHandle


class Workers:
    """Takes jobs for one host or client, and drains its workers at shutdown."""

    def __init__(self, transport: GroupTransport, source: Source, gate: CrashGate) -> None:
        self._transport = transport
        self.source = source
        self.consumers = ConsumerRegistry(transport.clock.monotonic)
        self._gate = gate
        self._fetchers: dict[tuple[str, Take, Capacity | None], JobFetcher] = {}
        self._declared: dict[str, list[dict[str, Any]]] = {}
        """By queue, the options of the handles that are taking jobs."""
        self._running: dict[WorkerHandle, None] = {}
        self._held: dict[tuple[str, str, int], _HeldJob] = {}
        """The jobs that `take()` gave to the program, by queue, ID and token."""
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._is_active = asyncio.Event()
        """Cleared from `drain` until `resume` or `close`."""
        self._is_active.set()
        self._is_closed = False
        self.default_grace_s = GRACE_S
        self.on_drain: Callable[[], None] = lambda: None
        """Called when a shutdown begins, before it waits for the jobs."""

    @property
    def grace_s(self) -> float:
        """The longest grace period of a worker."""
        return max((worker.grace_s for worker in self._running), default=0.0)

    @property
    def is_busy(self) -> bool:
        return bool(self._tasks or self._held)

    def new_id(self) -> int:
        return self._transport.new_id()

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task that `drain` waits for."""
        task = start_task(asyncio.get_running_loop(), work)
        self._tasks[task] = None
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        del self._tasks[task]
        retrieve_error(task)  # its owner may have stopped waiting

    # --- taking -----------------------------------------------------------------------------------

    @contextmanager
    def declaring(self, queue: str, options: dict[str, Any]) -> Generator[None]:
        """Send a handle's options with each take, which restores them if the queue was deleted."""
        declared = self._declared.setdefault(queue, [])
        declared.append(options)
        try:
            yield
        finally:
            declared.remove(options)
            if not declared:
                del self._declared[queue]

    def terms(self, stage: int, ttl_s: float, confirm: int | None = None) -> Take:
        """Return the terms of a take for this process or, with `confirm`, for another one."""
        own = self.consumers.process = self.consumers.process or self.new_id()
        ttl_ms = int(checks.seconds("ttl", ttl_s, 0.1) * 1000)
        process = 0
        if confirm is None:
            confirm = job_commands.CONFIRM_SUSPECTS
            process = own
        waiter = own ^ (ttl_ms << 2 | confirm) or 1
        return Take(stage, 1, ttl_ms, 0, process, waiter, confirm)

    def fetcher(self, queue: str, terms: Take, capacity: Capacity | None = None) -> JobFetcher:
        """Return the fetcher for these terms. Use it at once, because an idle fetcher ends."""
        key = (queue, terms, capacity)
        if (fetcher := self._fetchers.get(key)) is None:
            self._transport.own_loop.check()
            self._check_open()
            fetcher = self._fetchers[key] = JobFetcher(
                self, queue, terms, lambda: self._fetchers.pop(key), capacity
            )
        return fetcher

    def on_connected(self) -> None:
        """Tell the fetchers that their client has a new connection."""
        for fetcher in self._fetchers.values():
            fetcher.on_connected()

    def is_open(self) -> bool:
        """Return whether this process may start jobs."""
        return self.is_taking() and not self._gate.closed_s(_KIND)

    def enter(self) -> GateTicket:
        """Make a suspect job wait for an ordinary one, from before its claim until its end."""
        return self._gate.enter(GateTicket(self._gate, _KIND))

    async def take(
        self,
        queue: str,
        terms: Take,
        alone_s: float,
        *,
        wait: bool = True,
        capacity: Capacity | None = None,
    ) -> tuple[View, GateTicket] | None:
        """Take a job for this process.

        Args:
            queue: The name of the queue.
            terms: From `terms`.
            alone_s: How long this job and a suspect job keep each other out of the process.
            wait: If False, return None when no job is ready.
            capacity: A limit that the job counts against, until the calling task takes again.

        Returns:
            The job, and its ticket, which the caller must leave when the job has ended.
        """
        gate = self._gate
        while True:
            while not self.is_open():
                await self._wait_active()
                await gate.wait(lambda: gate.closed_s(_KIND))
            if wait:
                job = await self.fetcher(queue, terms, capacity).next()
            elif (job := await self.take_now(queue, terms)) is None:
                return None
            if job is None:
                continue
            if not job.get("deaths"):
                ticket = self.enter()
                gate.start(ticket, alone_s)
                return job, ticket
            if not self.is_open():
                self.hand_back(queue, [job])
                continue
            ticket = gate.enter(
                GateTicket(gate, _KIND, job["deaths"]), is_isolated=job["is_suspect"]
            )
            admitted = None
            try:
                admitted = await self._admit(queue, terms, job, ticket, alone_s)
            finally:
                if admitted is None:
                    ticket.leave()
            if admitted is not None:
                return admitted, ticket

    async def _admit(
        self, queue: str, terms: Take, job: View, ticket: GateTicket, alone_s: float
    ) -> View | None:
        """Isolate a job whose worker has died before, and only then let its attempt count.

        The job is handed back while it has to wait. Returns None if it went elsewhere meanwhile.
        """
        gate = self._gate
        is_alone = not (job["is_suspect"] and gate.shared_s(ticket))
        named = terms._replace(id=job["id"], confirm=job_commands.CONFIRM_NONE)
        if is_alone and gate.try_keep_apart(ticket):
            gate.start(ticket, alone_s)
            try:
                return await self.take_now(queue, named._replace(revision=job["token"]))
            except asyncio.CancelledError:
                self.hand_back(queue, [job])
                raise
        await shield(self.hand_back(queue, [job]))
        while not is_alone and not await gate.wait(lambda: gate.shared_s(ticket), SUSPECT_POLL_S):
            if await self._still_waiting(queue, job) is None:
                return None
        if self.is_taking():
            await gate.keep_apart(ticket)
        if not self.is_taking() or (now := await self._still_waiting(queue, job)) is None:
            return None
        gate.start(ticket, alone_s)
        return await self.take_now(queue, named._replace(revision=now["revision"]))

    async def _still_waiting(self, queue: str, job: View) -> View | None:
        with suppress(NotFound, Unavailable):
            now = await self.source.get(CALL_S, queue, job["id"])
            if (now["status"], now.get("deaths")) == ("waiting", job["deaths"]):
                return now
        return None

    async def take_now(self, queue: str, terms: Take) -> View | None:
        """Take one job without waiting for a turn, or return None if none is ready."""
        take = terms._replace(taker=self.new_id(), waiter=0)
        # In its own task, so that a job that arrives after a cancellation is handed back.
        taking = self.spawn(self.exchange(queue, [], take, insists=True))
        coming = self.enter()
        try:
            return next(iter(await shield(taking)), None)
        except asyncio.CancelledError:
            self.spawn(self._hand_back_later(queue, taking))
            raise
        finally:
            coming.leave()

    async def take_by_hand(self, queue: str, ttl_s: float, *, wait: bool = True) -> View | None:
        """Take a job that the program ends itself. `drain` hands it back."""
        sigterm.protect(self)
        terms = self.terms(0, ttl_s)
        alone_s = ttl_s * BY_HAND_ALONE_RATIO
        while (taken := await self.take(queue, terms, alone_s, wait=wait)) is not None:
            job, ticket = taken
            if self.is_taking():
                self._hold((queue, job["id"], job["token"]), ticket, ttl_s)
                return job
            self.hand_back(queue, [job], ticket)
        return None

    async def take_for_other(
        self, queue: str, ttl_s: float, *, confirm: bool, wait: bool
    ) -> View | None:
        """Take a job for a process that asks over HTTP."""
        confirm_mode = job_commands.CONFIRM_ALL if confirm else job_commands.CONFIRM_NONE
        queue = checks.name(queue)
        terms = self.terms(0, ttl_s, confirm_mode)
        return await (self.fetcher(queue, terms).next() if wait else self.take_now(queue, terms))

    async def exchange(
        self,
        queue: str,
        reports: Sequence[Report],
        take: Take,
        *,
        insists: bool = False,
        on_full: Callable[[], None] = lambda: None,
    ) -> list[View]:
        """Send reports and a take until the cluster answers, and return the jobs taken.

        After an error, the take only recovers what it may have taken, unless it `insists`.
        `on_full` is called after each attempt that full disks have refused.
        """

        async def attempt() -> list[View]:
            nonlocal take
            while True:
                # Mark the take before it is sent: an error leaves open whether it got jobs.
                sent, take = take, take._replace(mode=job_commands.REPEATED)
                try:
                    jobs = await self.send(CALL_S, queue, reports, sent)
                except StorageFull:
                    on_full()
                    raise
                if jobs or not insists or sent.mode != job_commands.REPEATED:
                    return jobs
                take = take._replace(taker=self.new_id(), mode=job_commands.FIRST)

        what = f"the {'update' if reports else 'claim'} of a job of queue {queue!r}"
        return await with_retries(self._transport.error_log, what, attempt)

    def send(
        self, left_s: float, queue: str, reports: Sequence[Report], take: Take | None
    ) -> Awaitable[list[View]]:
        """Make one attempt of an `exchange`."""
        self._check_open()
        declared: dict[str, Any] = {}
        for options in reversed(self._declared.get(queue, ())):
            declared |= unset_options(options, declared)
        if take is not None and declared:
            take = take._replace(declared=declared)
        return self.source.exchange(left_s, queue, reports, take)

    def hand_back(
        self, queue: str, jobs: Sequence[Any], ticket: GateTicket | None = None
    ) -> asyncio.Task[None]:
        """Release jobs that were not started, and then leave `ticket`."""
        return self.spawn(self._release(queue, jobs, ticket))

    async def _release(self, queue: str, jobs: Sequence[View], ticket: GateTicket | None) -> None:
        reports: list[Report] = [(job["id"], job["token"], "release", None) for job in jobs]
        try:
            await with_retries(
                self._transport.error_log,
                f"the release of a job of queue {queue!r}",
                lambda: self.send(CALL_S, queue, reports, None),
            )
        finally:
            if ticket is not None:
                ticket.leave()

    async def _hand_back_later(self, queue: str, taking: asyncio.Task[list[View]]) -> None:
        with suppress(QuorateError):
            if jobs := await taking:
                await self._release(queue, jobs, None)

    async def report(self, queue: str, id_: str, token: int, verdict: tuple[Verb, Any]) -> None:
        """Send a report until the cluster answers. Raises `JobLost` or `Stopped`."""

        async def attempt() -> None:
            nonlocal verdict
            self._check_open()
            try:
                await self.source.settle(CALL_S, queue, id_, token, verdict)
            except StorageFull:
                if verdict[0] == "finish" and not self.is_taking():
                    verdict = "release", 0  # an expiry after the shutdown would use an attempt
                raise

        await with_retries(
            self._transport.error_log, f"the update of a job of queue {queue!r}", attempt
        )

    def _hold(self, key: tuple[str, str, int], ticket: GateTicket, ttl_s: float) -> None:
        expiry = asyncio.get_running_loop().call_later(ttl_s, self.on_settled, *key, "release")
        self._held[key] = _HeldJob(ticket, ttl_s, expiry)

    def on_settled(self, queue: str, id_: str, token: int, verb: Verb) -> None:
        """Record that the program ended or extended a job of `take()`."""
        if (held := self._held.pop((queue, id_, token), None)) is not None:
            held.expiry.cancel()
            if verb == "extend":
                self._hold((queue, id_, token), held.ticket, held.ttl_s)
            else:
                held.ticket.leave()

    # --- running and stopping ---------------------------------------------------------------------

    async def run(
        self, start: Callable[[], WorkerHandle], queue: str, stages: Sequence[int]
    ) -> None:
        """Run a worker until this call is cancelled, and start it again after each `resume`.

        `stages` has the stage of each of the worker's slots.

        Raises:
            Stopped: `close` was called.
        """
        self._transport.own_loop.check()
        sigterm.protect(self)
        while True:
            await self._wait_active()
            worker = start()
            self._running[worker] = None
            try:
                with self.consumers.working(queue, stages):
                    await asyncio.wait(worker.tasks, return_when=asyncio.FIRST_COMPLETED)
                for task in worker.tasks:
                    if task.done() and not task.cancelled():
                        task.result()
            finally:
                await self._end(worker)

    async def _end(self, worker: WorkerHandle) -> None:
        """Stop a worker. Reports that the cluster has not confirmed go on in the background."""
        worker.stop(is_cancelled=True)
        try:
            await asyncio.wait(worker.tasks, timeout=worker.grace_s + REPORT_S)
        finally:
            worker.interrupt()  # after a second cancellation
            del self._running[worker]

    def is_taking(self) -> bool:
        """Return whether this process still takes jobs."""
        return self._is_active.is_set() and not self._is_closed

    async def _wait_active(self) -> None:
        while not self._is_active.is_set():
            await self._is_active.wait()
        self._check_open()

    def _check_open(self) -> None:
        if self._is_closed:
            raise Stopped(STOPPED)

    async def drain(self) -> None:
        """Take no more jobs, and finish or hand back all that this process has.

        Returns within the longest grace period plus `REPORT_S`.
        """
        if self._is_closed:
            return
        self._is_active.clear()
        self.on_drain()
        loop = asyncio.get_running_loop()
        until = loop.time() + self.grace_s + REPORT_S
        for worker in self._running:
            worker.stop()
        # The program can still end its jobs of `take()` while the handlers finish.
        if slots := [task for worker in self._running for task in worker.tasks]:
            await asyncio.wait(slots, timeout=until - loop.time())
        for key in list(self._held):
            self.on_settled(*key, "release")
            self.spawn(self.report(*key, ("release", 0)))
        while self._tasks and loop.time() < until:
            await asyncio.wait(self._tasks, timeout=until - loop.time())
        if self._tasks:
            log.warning(
                "the cluster did not confirm how the last jobs of this process ended; other "
                "workers get them after their ttl"
            )

    def interrupt(self) -> None:
        """Take no more jobs, and end the grace period of the running ones now."""
        if not self._is_closed:
            self._is_active.clear()
        for worker in self._running:
            worker.interrupt()

    def resume(self) -> None:
        """Take jobs again after `drain`."""
        self._is_active.set()

    def close(self) -> None:
        """End all workers and reports at once. `work()` and `take()` raise `Stopped`."""
        self._is_closed = True
        self._is_active.set()
        sigterm.release(self)
        self.interrupt()
        for fetcher in list(self._fetchers.values()):
            fetcher.close(Stopped(STOPPED))
        for key in list(self._held):
            self.on_settled(*key, "release")
