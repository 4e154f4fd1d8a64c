"""Stores the trace context and the retry policy of reminders.

They are kept in rows of their own, apart from a reminder's data. A row is written in the commit
that sets its reminder. It is valid only while a reminder with the same incarnation, ID and schedule
exists. The leader deletes other rows.
"""

import asyncio
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from quorate.core.calls.retry import Retry
from quorate.core.coordination.key_pages import key_pages
from quorate.core.machine.records import AgentRecord, KvRecord, Reminder
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.telemetry import tracing
from quorate.core.values import codec
from quorate.hosts.agents.model.durable_message import RETRY, retry_fields
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.agents.model.transactions import deletion_of

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.model.activation_protocol import ActivationProtocol
    from quorate.hosts.agents.model.turn import Turn
    from quorate.hosts.agents.state.buffer import TurnBuffer

NAMESPACE: Final = "quorate.reminders.carried"
PAGE_ROWS: Final = 64
PAUSE_S: Final = 0.02
REST_S: Final = 30.0
CALL_S: Final = 5.0


class Row(NamedTuple):
    agent: str
    life: int
    id: str
    due_ms: int
    """The first due time."""
    period_ms: int
    carried: tracing.Carried
    retry: list[Any] | None = None
    """The `retry_fields` of its own policy."""

    def is_of(self, reminder: Reminder | None) -> bool:
        if reminder is None or reminder.period_ms != self.period_ms:
            return False
        later_ms = reminder.due_ms - self.due_ms
        return not (later_ms % self.period_ms if self.period_ms else later_ms)


def _key(holder: ActivationProtocol | AgentRecord, id_: str) -> str:
    return blake2b(f"{holder.name}*{holder.life}*{id_}".encode(), digest_size=16).hexdigest()


def _read(record: KvRecord | None) -> Row | None:
    data = None if record is None else read_stamped(record.value)[1]
    return None if data is None else from_fields(Row, codec.loads(data))


def keep(
    group: Group, activation: Activation, turn: Turn, reminder: Reminder, retry: Retry | None
) -> None:
    """Write the row of a reminder that the turn sets. Raises `LimitExceeded`."""
    carried = tracing.capture()
    key = _key(activation, reminder.id)
    fields = None if retry is None else list(retry_fields(retry))
    before = _pending(group, turn, key)
    if not (carried or fields or before):
        return
    row = Row(activation.name, activation.life, *reminder[:3], carried, fields)
    data = codec.dumps(list(row)) if carried or fields else None
    buffer = activation.state.begin(turn)
    if fields or (before and before.retry):  # unlike a trace, a policy must not be dropped
        buffer.replace_row(NAMESPACE, key, data)
    else:
        buffer.add_note(NAMESPACE, key, data)


def has_retry(group: Group, turn: Turn, reminder: Reminder, retry: Retry | None) -> bool:
    """Return whether the reminder has this policy, as the turn sees it."""
    row = _pending(group, turn, _key(turn.activation, reminder.id))
    stored = row.retry if row is not None and row.is_of(reminder) else None
    return stored == (retry and list(retry_fields(retry)))


def retry_of(group: Group, name: str, reminder: Reminder) -> tuple[int, int, int, str]:
    """Return the `retry_fields` of a reminder of the agent with this name."""
    agent = group.machine.agent(name)
    row = agent and _read(group.machine.kv_get(_key(agent, reminder.id), NAMESPACE))
    return tuple(row.retry) if row and row.retry and row.is_of(reminder) else retry_fields(RETRY)


def _pending(group: Group, turn: Turn, key: str) -> Row | None:
    """Return the row with the turn's own writes applied."""
    written: list[bytes | None] = []
    if (buffer := cast("TurnBuffer | None", turn.buffer)) is not None:
        written = [value for space, name, value in buffer.rows if (space, name) == (NAMESPACE, key)]
        if (NAMESPACE, key) in buffer.notes:
            written.append(buffer.notes[NAMESPACE, key])
    if not written:
        return _read(group.machine.kv_get(key, NAMESPACE))
    return None if written[-1] is None else Row(*codec.loads(written[-1]))


def kept(group: Group, holder: ActivationProtocol, reminder: Reminder) -> tracing.Carried:
    """Return the trace context for this firing."""
    row = _read(group.machine.kv_get(_key(holder, reminder.id), NAMESPACE))
    if row is None or not row.is_of(reminder):
        return None
    return row.carried if row.due_ms == reminder.due_ms else tracing.without_trace(row.carried)


def _counts(group: Group, row: Row | None) -> bool:
    if row is None or (agent := group.machine.agent(row.agent)) is None:
        return False
    return agent.life == row.life and row.is_of(group.machine.reminder(row.agent, row.id))


async def forget_old(group: Group) -> None:
    """Delete obsolete rows in one pass, and then pause. Failures are left to the next pass."""
    async for page in key_pages(group.machine, NAMESPACE, "", PAGE_ROWS, PAUSE_S):
        if old := [one for one in page if not _counts(group, _read(one))]:
            with group.error_log.attempt("the cleanup after finished reminders"):
                await group.propose(deletion_of(old, NAMESPACE), 160 * len(old), CALL_S)
    await asyncio.sleep(REST_S)
