"""Reminders: durable timers, which the Raft group stores with the agent's binding.

Invariants: a reminder is set, cancelled and completed by marks in a turn's commit, so it changes
atomically with that turn's writes. The agent's host fires reminders by cluster time. The turn of
`on_reminder` carries the mark that completes the firing for that due time.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple

from quorate.core.calls.retry import Retry, retry_of
from quorate.core.errors import UsageError
from quorate.core.machine.records import Reminder
from quorate.core.telemetry.tracing import Carried
from quorate.core.values import codec
from quorate.hosts.agents.model.durable import fitting_id
from quorate.hosts.agents.model.durable_message import DurableMessage
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.agents.model.log_context import working
from quorate.hosts.agents.model.turn import RUNNING, Mark, Turn, current_turn
from quorate.hosts.agents.reminders import due_times, metadata
from quorate.hosts.agents.reminders.dead_letters import keep_dead_hook
from quorate.hosts.agents.reminders.delivery import Deliveries
from quorate.hosts.agents.reminders.due_queue import Delivery, Key
from quorate.hosts.agents.reminders.host_interface import open_turn
from quorate.hosts.agents.reminders.retries import stored_retry

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.model.hooks import AgentHooks


class Fired(NamedTuple):
    """The current firing of a reminder: `self.reminder` in `on_reminder`."""

    id: str
    due: float
    """When it was due, as a Unix timestamp."""
    missed: int
    """The number of further due times that have passed. They are not made up."""
    failures: int
    """The number of earlier failed attempts at this firing on this host."""


class Waiting(NamedTuple):
    """A reminder that is set."""

    id: str
    due: float
    """When it is next due, as a Unix timestamp."""
    every: float | None
    data: Any


current_firing: ContextVar[Fired | None] = ContextVar("quorate_firing", default=None)


class Reminders(Deliveries):
    """Sets and fires the reminders of one host's agents.

    A firing that runs out of attempts becomes a dead letter. A periodic reminder then continues
    with its next period.
    """

    what = "reminder"

    # --- for agents -------------------------------------------------------------------------------

    async def remind(
        self,
        activation: Activation,
        id_: str,
        *,
        after: float | None = None,
        at: float | None = None,
        every: float | None = None,
        data: Any = None,
        retry: Retry | int | None = None,
    ) -> None:
        """Set or replace a reminder in this turn's commit.

        A reminder with an unchanged period and data keeps its schedule. Raises `UsageError`,
        `LimitExceeded`.
        """
        turn = open_turn(activation, "remind()")
        wanted = due_times.plan(self.now_ms(), after=after, at=at, every=every)
        if at is not None:
            wanted = wanted._replace(due_ms=max(0, self._group.time.from_wall_ms(wanted.due_ms)))
        id_ = due_times.check_id(id_)
        encoded = due_times.encode_data(id_, data)
        policy = retry_of(retry)
        present = self._shown(activation.name, id_, turn.marks)
        if present is not None and due_times.stands_already(
            present, wanted, encoded, at=at is not None
        ):
            if not metadata.has_retry(self._group, turn, present, policy):
                metadata.keep(self._group, activation, turn, present, policy)
            return
        metadata.keep(self._group, activation, turn, Reminder(id_, *wanted, encoded), policy)
        self._mark(turn, ["remind", id_, *wanted, encoded])

    async def forget(self, activation: Activation, id_: str) -> None:
        """Cancel a reminder, if it exists, in this turn's commit. Raises `UsageError`."""
        turn = open_turn(activation, "forget()")
        id_ = due_times.check_id(id_)
        if self._shown(activation.name, id_, turn.marks) is None:
            return
        self._mark(turn, ["forget", id_])

    def _mark(self, turn: Turn, mark: Mark) -> None:
        """Replace the turn's earlier change of the same reminder, and reschedule after the turn."""
        marks = turn.marks
        marks[:] = [m for m in marks if not (m[0] in ("remind", "forget") and m[1] == mark[1])]
        marks.append(mark)
        turn.on_closed.append(lambda: self._load_again((turn.activation.name,)))

    def of(self, activation: Activation) -> list[Waiting]:
        """Return an agent's reminders sorted by ID, including the current turn's changes."""
        turn = current_turn.get()
        marks = turn.marks if turn is not None and turn.activation is activation else []
        rows = {row.id: row for row in self._group.machine.reminders(activation.name)}
        for mark in marks:
            if mark[0] == "remind":
                rows[mark[1]] = Reminder(*mark[1:])
            elif mark[0] == "forget":
                rows.pop(mark[1], None)
        return [
            Waiting(
                row.id,
                self._group.time.to_wall_ms(row.due_ms) / 1000,
                row.period_ms / 1000 if row.period_ms else None,
                codec.show_value(row.data, "reminder", row.id) if row.data else None,
            )
            for _, row in sorted(rows.items())
        ]

    def firing(self, activation: Activation) -> Fired | None:
        """Return the firing that the current turn handles, or None."""
        turn = current_turn.get()
        return current_firing.get() if turn is not None and turn.activation is activation else None

    def _shown(self, name: str, id_: str, marks: list[Mark]) -> Reminder | None:
        """The reminder as this turn sees it."""
        for mark in reversed(marks):
            if mark[0] in ("remind", "forget") and mark[1] == id_:
                return Reminder(*mark[1:]) if mark[0] == "remind" else None
        return self._group.machine.reminder(name, id_)

    # --- events -----------------------------------------------------------------------------------

    def on_applied(self, changes: Iterable[Change]) -> None:
        """Handle the binding changes of an applied log entry."""
        mine = [record.name for record, _ in self._keep_local(changes) if record.reminders]
        if mine:
            self._load_again(mine)

    def on_beat(self) -> None:
        """On the leader, delete stored context and retry policies that are no longer needed."""
        group = self._group
        if (
            group.leads
            and not self._tasks
            and group.machine.kv_range(ns=metadata.NAMESPACE, limit=1)
        ):
            self._spawn(metadata.forget_old(group), "clean up reminder contexts")

    # --- firing -----------------------------------------------------------------------------------

    def _standing(self, record: AgentRecord) -> Mapping[Key, int]:
        if not record.reminders:
            return {}
        return {row.id: row.due_ms for row in self._group.machine.reminders(record.name)}

    def _due(self, name: str, key: Key) -> int | None:
        row = self._group.machine.reminder(name, str(key))
        return None if row is None else row.due_ms

    async def _run(self, delivery: Delivery, agent: AgentHooks) -> None:
        turn = current_turn.get()
        row = self._group.machine.reminder(delivery.name, str(delivery.key))
        if turn is None or row is None:
            raise UsageError("a reminder must fire in a turn")
        later = due_times.after_firing(row, self.now_ms())
        turn.marks.append(["reminded", row.id, row.due_ms, later.due_ms])
        holder = turn.activation
        wall_ms = self._group.time.to_wall_ms(row.due_ms)
        brought = metadata.kept(self._group, holder, row)
        if not delivery.why_dead:
            data = codec.read_value(row.data, "reminder", row.id) if row.data else None
            fired = Fired(row.id, wall_ms / 1000, later.missed, delivery.failures)
            await fire(turn, agent, fired, data, brought)
            return
        if delivery.guard is not None and delivery.guard.is_given_up:
            turn.marks.append(["forget", row.id])  # or every period would crash hosts again
        data = None
        with suppress(UsageError):  # unreadable data may be why it failed
            data = codec.read_value(row.data, "reminder", row.id) if row.data else None
        body = encode_call((row.id, data), {"due_ms": wall_ms, "missed": later.missed}, "")
        tries, delay_ms, max_ms, on = metadata.retry_of(self._group, holder.name, row)
        message = DurableMessage(
            *(self.now_ms(), holder.host_id, holder.name, holder.epoch, "on_reminder", body, None),
            *(tries, delay_ms, max_ms, delivery.why_dead, brought, on),
        )
        keep_dead_hook(self._context, turn, delivery, message, repeats=bool(row.period_ms))

    def _retry_of(self, delivery: Delivery, error: BaseException) -> Retry | None:
        row = self._group.machine.reminder(delivery.name, str(delivery.key))
        return row and stored_retry(*metadata.retry_of(self._group, delivery.name, row), error)


async def fire(turn: Turn, agent: AgentHooks, fired: Fired, data: Any, brought: Carried) -> None:
    """Call `on_reminder` with the request ID of this firing and the trace context `brought`."""
    holder = turn.activation
    id_ = fitting_id(f"{holder.name}/{holder.life}/{fired.id}/{round(fired.due * 1000)}")
    with current_firing.set(fired), working(holder, "on_reminder", brought, id_):
        turn.advance(RUNNING)
        await agent.on_reminder(fired.id, data)
