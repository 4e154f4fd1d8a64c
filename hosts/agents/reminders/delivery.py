"""Delivers work that the group stores as turns of this host's agents.

Invariants: the turn that does the work also commits that it is done, under the epoch of the agent's
binding, so the work takes effect once. A failed attempt changes nothing, and
`core/calls/retry_policy.py` decides what follows it. Nothing starts while the host may not act.
"""

import asyncio
import math
from collections.abc import Awaitable, Coroutine, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.background_calls import begin_background, end_background
from quorate.core.calls.retry import Retry
from quorate.core.calls.retry_policy import after_failure
from quorate.core.errors import QuorateError, StorageFull, TooManyCrashes
from quorate.core.structures.dicts import totals
from quorate.core.system.clock import NO_TIMER
from quorate.core.values.value_checks import writable
from quorate.hosts.agents.activation.failed_turns import counts
from quorate.hosts.agents.model.crashes import key_of
from quorate.hosts.agents.model.durable_message import WHY_CHARS_MAX
from quorate.hosts.agents.model.message import Message
from quorate.hosts.agents.model.turn import Turn, current_turn
from quorate.hosts.agents.reminders import failure_counts
from quorate.hosts.agents.reminders.due_queue import Delivery, DueQueue, Key
from quorate.hosts.agents.reminders.fairness import AGENT_DELIVERIES_MAX, SLOT_S, FairQueue
from quorate.hosts.agents.reminders.host_interface import DeliveryHost
from quorate.hosts.agents.reminders.retries import describe_error, undelivered_ms
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.activation.crashes import Guard
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.model.hooks import AgentHooks

DELIVERIES_PER_CHECK_MAX: Final = 1000
NO_LEASE_CHECK_S: Final = 1.0
"""How often a host with work that is due checks whether its lease is valid again."""
LOADS_PER_CHECK_MAX: Final = 200
SCAN_PAGE_AGENTS: Final = 500


@dataclass(eq=False, repr=False, slots=True)
class _Attempt:
    turn: Turn | None = None
    """Set when the work starts."""


class Deliveries(TaskOwner):
    """One per host and kind of work. A subclass defines what the group stores (`_standing` and
    `_due`), the turn (`_run`), and the retry policy (`_retry_of`)."""

    what: str = "delivery"
    has_sender = False
    """Whether the work must stay behind the earlier messages of the agent that caused it."""

    def __init__(self, context: AgentContext, this_host: DeliveryHost) -> None:
        super().__init__(context.group, "delivery")
        self._context = context
        self._this_host = this_host
        self.schedule = DueQueue()
        self._changed: dict[str, bool] = {}
        """Agents to be looked up again, in order, and whether each was just taken over."""
        self._queue = FairQueue()
        self._timer = NO_TIMER
        self._soon = False
        self._counts = dict.fromkeys(("done", "failed", "put_off", "told"), 0)

    # --- methods for subclasses -------------------------------------------------------------------

    def _standing(self, record: AgentRecord) -> Mapping[Key, int]:
        """Return key -> due time (ms) of all the agent's work that the group stores."""
        raise NotImplementedError

    def _due(self, name: str, key: Key) -> int | None:
        """Return the stored due time of one piece of work, or None if it no longer exists."""
        raise NotImplementedError

    async def _run(self, delivery: Delivery, agent: AgentHooks) -> None:
        """Do the work and mark it as done, or make it a dead letter if `delivery.why_dead` is set.

        Advance the turn to `RUNNING` before calling user code.
        """
        raise NotImplementedError

    def _binding(self, name: str) -> AgentRecord | None:
        return self._group.machine.agent(name)

    def _local_record(self, name: str) -> AgentRecord | None:
        """Return the record of an agent that is placed on this host."""
        record = self._group.machine.agent(name)
        return record if record is not None and self._this_host.placed_here(record) else None

    def _retry_of(self, delivery: Delivery, error: BaseException) -> Retry | None:
        """Return the policy for this error. None: the work has no attempts, and is never dead."""
        return None

    def _guard_of(self, delivery: Delivery, activation: Activation) -> Guard | None:
        """Return the guard that counts the crashes of this work, if it is suspect."""
        crashes = activation.host.crashes
        if not delivery.suspect and activation not in crashes.watched:
            return None
        work = self._work_of(delivery)
        return crashes.guard(activation, work, f"the {self.what}", suspect=delivery.suspect)

    def _is_stored(self, delivery: Delivery) -> bool:
        """Return whether the replicated state still has the work, with the same due time."""
        return self._due(delivery.name, delivery.key) == delivery.due_ms

    def _may_start(self, delivery: Delivery) -> bool:
        """Return whether the turn of an attempt is still to do the work."""
        return self.schedule.has(delivery) and self._is_stored(delivery)

    def _enqueue(self, delivery: Delivery, activation: Activation, message: Message) -> int:
        """Put an attempt into the mailbox, and return how many may be there. Raises `Fenced`."""
        activation.accept(message)
        return AGENT_DELIVERIES_MAX

    def _work_of(self, delivery: Delivery) -> str:
        return f"{self.what} {delivery.key} {delivery.due_ms}"

    # --- events -----------------------------------------------------------------------------------

    def on_held(self) -> None:
        """Resume deliveries now that the host holds its lease."""
        self._check_soon()

    def on_snapshot_installed(self) -> None:
        """Reload the work of all agents placed here, after a snapshot skipped log entries."""
        self.schedule.clear()
        self._scan("")

    def _scan(self, after: str) -> None:
        lease = self._this_host.lease()
        if self._stopped or not lease:
            return
        page = self._group.machine.agents_on(lease, after=after, limit=SCAN_PAGE_AGENTS)
        self._load_again(record.name for record in page)
        if len(page) == SCAN_PAGE_AGENTS:
            self._group.scheduler.call_soon(partial(self._scan, page[-1].name))

    def _follow_bindings(self, changes: Iterable[Change], namespace: str) -> None:
        """Drop the work of agents that left, and load what arrivals have in `namespace`."""
        came = [record.name for record, why in self._keep_local(changes) if why != "updated"]
        if came and self._group.machine.kv_range(ns=namespace, limit=1):
            self._load_again(came)

    def _keep_local(self, changes: Iterable[Change]) -> list[tuple[AgentRecord, str]]:
        """Drop the work of agents that left this host, and return the others' changes."""
        local: list[tuple[AgentRecord, str]] = []
        for name, record, why in changes:
            if record is not None and self._this_host.placed_here(record):
                local.append((record, why))
            elif name in self.schedule:
                self.schedule.drop(name)
        return local

    def _load_again(self, names: Iterable[str]) -> None:
        taken = set(self._group.machine.agent_taken)
        changed = self._changed
        for name in names:
            changed[name] = name in taken or changed.get(name, False)
        self._check_soon()

    # --- scheduling -------------------------------------------------------------------------------

    def now_ms(self) -> int:
        return self._group.time.now_ms()

    def has_due(self, record: AgentRecord) -> bool:
        """Return whether any stored work of an agent is due, wherever the agent is."""
        return min(self._standing(record).values(), default=math.inf) <= self.now_ms()

    def _check_soon(self) -> None:
        if not self._soon and not self._stopped:
            self._soon = True
            self._group.scheduler.call_soon(self._deliver_due)

    def _deliver_due(self) -> None:
        self._soon = False
        self._timer.cancel()
        self._timer = NO_TIMER
        if self._stopped:
            return
        for name in list(islice(self._changed, LOADS_PER_CHECK_MAX)):
            is_taken = self._changed.pop(name)
            self._load(name)
            if is_taken:
                self.schedule.suspect(name, self.now_ms())
        has_more = self._this_host.valid() and self._start_due()
        if self._changed or has_more:
            self._check_soon()
        else:
            self._plan()

    def _start_due(self) -> bool:
        """Start one batch of the work that is due. Return whether more may be ready."""
        queue = self._queue
        due = self.schedule.take(self.now_ms(), DELIVERIES_PER_CHECK_MAX)
        for delivery in due:
            queue.add(delivery)
        if queue.is_blocked:
            queue.release_slow(self._now(), self._is_busy)
        for _ in range(DELIVERIES_PER_CHECK_MAX):
            delivery = queue.pop()
            if delivery is None:
                return len(due) == DELIVERIES_PER_CHECK_MAX
            if self.schedule.has(delivery) and delivery.message is None:
                self._begin(delivery)
        return True

    def _is_busy(self, name: str) -> bool:
        try:
            activation = self._this_host.activate(name)
        except QuorateError:
            return True  # it does not wait for the cluster either
        turn = activation.turn
        return bool(activation.throttle_s) if turn is None else not turn.is_committing

    def _load(self, name: str) -> None:
        """Load an agent's stored work if the agent is on this host."""
        if (record := self._local_record(name)) is not None:
            self.schedule.set(name, self._standing(record))
        else:
            self.schedule.drop(name)

    def _plan(self) -> None:
        group = self._group
        at_ms = self.schedule.next_at_ms()
        left_s = math.inf if at_ms is None else (at_ms - self.now_ms()) / 1000
        if not self._this_host.valid() and (left_s <= 0 or self._queue.is_blocked):
            self._timer = group.scheduler.call_later(NO_LEASE_CHECK_S, self._deliver_due)
        elif self._queue.is_blocked:
            self._timer = group.scheduler.call_later(
                min(SLOT_S, max(0.001, left_s)), self._deliver_due
            )
        elif at_ms is not None:
            self._timer = group.timers.call_at(at_ms, self._deliver_due)

    # --- attempts ---------------------------------------------------------------------------------

    def _begin(self, delivery: Delivery, *, is_next: bool = False) -> None:
        """Start an attempt. `is_next` is whether a later message of its sender has arrived."""
        record = self._binding(delivery.name)
        if record is None or not self._this_host.placed_here(record):
            self.schedule.drop(delivery.name)
            return
        if self._restore_failures(delivery, record):
            return
        if delivery.needs_space and self._group.space.is_full:
            self._put_off(delivery)
            return
        try:
            activation = self._this_host.activate(delivery.name)
        except QuorateError as error:
            self._on_undelivered(delivery, error)
            return
        if self.has_sender and not is_next and (late := self._this_host.late_messages(activation)):
            self._spawn(self._begin_after(delivery, late), "wait for forwarded messages")
            return
        if not delivery.why_dead:
            delivery.guard = self._guard_of(delivery, activation)
        if delivery.guard is None or delivery.why_dead or not delivery.guard.needs_isolation():
            self._post(delivery, activation)
        else:
            self._spawn(self._post_suspect(delivery, activation, delivery.guard), "crash suspect")

    async def _begin_after(self, delivery: Delivery, late_messages: Awaitable[object]) -> None:
        await late_messages
        if self.schedule.has(delivery) and delivery.running and delivery.message is None:
            self._begin(delivery)

    def _restore_failures(self, delivery: Delivery, record: AgentRecord) -> bool:
        """Continue the count of an earlier host. Return True if its backoff is not over."""
        if delivery.life:
            return False
        delivery.life = record.life
        if record.epoch == record.life:  # the agent has never been anywhere else
            return False
        delivery.failures, resume_ms = failure_counts.read(self._group, self._count_key(delivery))
        if resume_ms <= self.now_ms():
            return False
        self.schedule.again(delivery, resume_ms)
        return True

    def _count_key(self, delivery: Delivery) -> str:
        return key_of(delivery.life, self._work_of(delivery))

    async def _post_suspect(self, delivery: Delivery, activation: Activation, guard: Guard) -> None:
        await asyncio.wait([activation.brought_up])  # its hooks may need isolation first
        if activation.alive:
            await guard.admit()
        self._post(delivery, activation)

    def _on_undelivered(self, delivery: Delivery, error: QuorateError) -> None:
        if delivery.guard is not None:
            delivery.guard.pause()
        self._note_failure(delivery, error)
        self._put_off(delivery)
        self._check_soon()

    def _post(self, delivery: Delivery, activation: Activation) -> None:
        attempt = _Attempt()
        message = Message("call", f"{self.what} {delivery.key}")
        message.work = partial(self._work, delivery, attempt)
        message.on_end = partial(self._on_done, delivery, attempt)
        try:
            limit = self._enqueue(delivery, activation, message)
        except QuorateError as error:
            self._on_undelivered(delivery, error)
            return
        delivery.message = message
        self._queue.started(delivery.name, self._now(), limit)

    def _note_failure(self, delivery: Delivery, error: BaseException) -> None:
        # Work that left with its agent has not kept failing, even if the agent comes back.
        is_pending = partial(self.schedule.has, delivery)
        self._context.error_log.ended(self._subject(delivery), error, is_pending=is_pending)

    def _subject(self, delivery: Delivery) -> str:
        return f"the delivery of a {self.what} to agent {delivery.name!r}"

    async def _work(self, delivery: Delivery, attempt: _Attempt, agent: AgentHooks) -> None:
        if not self._may_start(delivery):
            return
        if delivery.guard is not None and not delivery.why_dead:
            try:
                await delivery.guard.start(blocks_agent=True)
            except TooManyCrashes as error:
                self.give_up(delivery, error)
        attempt.turn = current_turn.get()
        token = begin_background(self._group.rng, agent.turn_timeout_s)
        try:
            await self._run(delivery, agent)
        finally:
            end_background(token)

    def _on_done(self, delivery: Delivery, attempt: _Attempt, error: BaseException | None) -> None:
        self._queue.ended(delivery.name)
        delivery.message = None
        if delivery.guard is not None:
            if not self._is_stored(delivery):
                delivery.guard.finish()
            delivery.guard.pause()
        if delivery.failures and not self._is_stored(delivery):
            self._spawn(
                failure_counts.delete(self._group, self._count_key(delivery)), "failure count"
            )
        self._refresh(delivery)
        delivery.needs_space = isinstance(error, StorageFull)
        turn = attempt.turn
        attempt.turn = None  # the turn's message refers to the attempt
        if error is None:
            self._context.error_log.succeeded(self._subject(delivery))
            self._counts["done"] += turn is not None
            self._put_off(delivery)
        elif turn is not None and not delivery.why_dead and counts(turn, error):
            self._on_failure(delivery, error)
        elif self.schedule.has(delivery):
            self._note_failure(delivery, error)
            self._put_off(delivery)
        self._check_soon()

    def _refresh(self, delivery: Delivery) -> None:
        """Update a delivery from the Raft group's current state."""
        if not self.schedule.has(delivery):
            return
        due_ms = self._due(delivery.name, delivery.key)
        if due_ms is None:
            self.schedule.remove(delivery.name, delivery.key)
        else:
            self.schedule.add(delivery.name, delivery.key, due_ms)

    def _put_off(self, delivery: Delivery) -> None:
        """Retry later without counting an attempt, if the work is still pending."""
        if self.schedule.has(delivery):
            self._counts["put_off"] += 1
            delivery.undelivered += 1
            self.schedule.again(delivery, self.now_ms() + undelivered_ms(delivery.undelivered))

    def _on_failure(self, delivery: Delivery, error: BaseException) -> None:
        """User code failed: retry the work, or make it a dead letter."""
        retry = self._retry_of(delivery, error) if self.schedule.has(delivery) else None
        if retry is None:
            self._note_failure(delivery, error)
            self._put_off(delivery)
            return
        self._context.error_log.succeeded(self._subject(delivery))
        failures, wait_s = after_failure(error, delivery.failures, retry, self._group.rng.random())
        self._counts["failed"] += failures - delivery.failures
        # The time is rounded down, so one more millisecond keeps a wait from ending early.
        resume_ms = self.now_ms() + (math.ceil(1000 * wait_s) + 1 if wait_s else 0)
        if wait_s is not None and failures > delivery.failures:
            self._group.failures.attempt_failed(self._name(delivery), error)
            key = self._count_key(delivery)
            self._spawn(
                failure_counts.write(self._group, key, failures, resume_ms), "failure count"
            )
        delivery.failures = failures
        delivery.undelivered = 0
        if wait_s is None:
            self.give_up(delivery, error)
        self.schedule.again(delivery, resume_ms)

    def give_up(self, delivery: Delivery, error: BaseException) -> None:
        """Have the next turn of this delivery make it a dead letter, without running user code."""
        self._counts["told"] += 1
        delivery.why_dead = writable(describe_error(error)[:WHY_CHARS_MAX])
        text = f"{self._name(delivery)} was dead-lettered"
        self._group.failures.failed("messages", text, error)
        self._context.on_problem(f"{text}: {delivery.why_dead}")

    def _name(self, delivery: Delivery) -> str:
        return f"{self.what} {delivery.key!r} of agent {delivery.name!r}"

    # --- background tasks -------------------------------------------------------------------------

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> None:
        if self._stopped:
            work.close()
        else:
            self._tasks.spawn(work).set_name(name)

    # --- shutdown ---------------------------------------------------------------------------------

    def stop(self) -> None:
        """Stop starting deliveries. Safe to call twice."""
        self._timer.cancel()
        super().stop()

    def statistics(self) -> dict[str, Any]:
        return {
            "waiting": len(self.schedule),
            "running": self._queue.running,
            **totals(self._counts),
        }
