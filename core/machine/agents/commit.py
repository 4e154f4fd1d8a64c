"""The fenced commit, which atomically applies the strong writes and marks of an agent's turn.

Invariants:

- A commit is rejected unless it names the agent's current epoch and that binding's lease is valid.
- All checks happen before the first write.
- The turn that a reminder caused acknowledges it by its due time, so a second turn for the same
  firing is rejected.
"""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from quorate.core.errors import UsageError
from quorate.core.machine.agents.agent_checks import check_writes
from quorate.core.machine.agents.agent_rows import DOWN, REMINDER, AgentRows, number
from quorate.core.machine.agents.bindings import placed
from quorate.core.machine.lease_attachments import Attachments
from quorate.core.machine.limits import AGENT_REMINDERS_MAX
from quorate.core.machine.records import Reminder
from quorate.core.machine.results import (
    LEASE_EXPIRED,
    MALFORMED,
    NOT_FOUND,
    REMINDERS_FULL,
    Result,
    failed,
)
from quorate.core.machine.timestamped_records import TimestampedRecords
from quorate.core.machine.write_batch import AGENT_MESSAGES, WriteBatch
from quorate.core.values import codec

REPORTED_WRITES_MAX: Final = 127
"""A result has at most 255 items. A larger commit reports its first version and highest stamp."""


class _Marks(NamedTuple):
    """The combined effect of a commit's marks."""

    reminders: dict[str, Reminder | None]
    """The reminders that change. None deletes the reminder."""
    more: int
    """The change in the number of reminders."""
    downs: list[int]
    started: bool


class AgentCommit:
    """Fenced writes and marks."""

    __slots__ = ("_attachments", "_fx", "_large_value", "_rows", "_write")

    def __init__(
        self,
        fx: WriteBatch,
        attachments: Attachments,
        rows: AgentRows,
        stamped: TimestampedRecords,
        large_value: Callable[[bytes], bytes | None],
    ) -> None:
        self._large_value = large_value
        self._fx = fx
        self._attachments = attachments
        self._rows = rows
        self._write = stamped.write

    def commit(self, command: list[Any]) -> Result:
        """Return `[revision, version, stamp, version, stamp, ...]`, with a pair for each write.

        The list is flat because nested lists encode half as fast. The failures are not_found,
        stale_epoch with the current epoch, lease_expired, reminder_gone with the ID, and
        reminders_full.
        """
        _, _, name, epoch, writes, marks = command
        fx = self._fx
        fence = self._rows.fence(name)
        if fence is None:
            return NOT_FOUND
        present_epoch, life, lease, _, reminders, _ = fence
        if present_epoch != epoch:
            return failed("stale_epoch", present_epoch)
        if not lease or not self._attachments.granted_before(lease, epoch):
            return LEASE_EXPIRED
        if type(writes) is bytes:  # too many for one command, so they were uploaded
            try:
                writes = codec.loads(self._large_value(writes) or b"")
                check_writes(writes)
            except codec.Malformed, UsageError, TypeError, ValueError:
                return MALFORMED
        if marks:
            planned = self._plan(life, reminders, marks)
            if not isinstance(planned, _Marks):
                return planned
        else:
            planned = None
            if not writes:
                return [fx.revision]
        fx.revision = revision = fx.revision + 1
        result: Result = [revision]
        write = self._write
        for ns, key, value, stamp in writes:
            result += write(revision, ns, key, value, stamp)
        if len(writes) > REPORTED_WRITES_MAX:
            result[1:] = result[1], max(result[2::2])
        if writes and writes[-1][0] == AGENT_MESSAGES:  # messages are always the last writes
            message_keys = [
                key for ns, key, value, _ in writes if ns == AGENT_MESSAGES and value is not None
            ]
            fx.agent_messages = (*fx.agent_messages, *message_keys)
        if planned is not None and not self._mark(name, life, planned) and not writes:
            fx.event("agent.marked", name, b"", epoch, lease)
        return result

    # --- marks ------------------------------------------------------------------------------------

    def _plan(self, life: int, reminders: int, marks: list[list[Any]]) -> _Marks | Result:
        """Compute the effect of the marks, or return the failure.

        A "reminded" mark is checked against the state before this commit. It does not override a
        reminder that the same turn has set or deleted.
        """
        changed: dict[str, Reminder | None] = {}
        before: dict[str, Reminder | None] = {}
        downs: list[int] = []
        started = False
        for kind, *rest in marks:
            if kind == "down":
                downs.append(rest[0])
                continue
            if kind == "started":
                started = True
                continue
            id_ = rest[0]
            if id_ not in before:
                before[id_] = self._reminder(life, id_)
            if kind == "remind":
                changed[id_] = Reminder(id_, *rest[1:])
            elif kind == "forget":
                changed[id_] = None
            else:
                present = before[id_]
                if present is None or present.due_ms != rest[1]:
                    return failed("reminder_gone", id_)
                changed.setdefault(id_, _after(present, rest[2] if len(rest) > 2 else 0))
        more = sum((now is not None) - (before[id_] is not None) for id_, now in changed.items())
        if more > 0 and reminders + more > AGENT_REMINDERS_MAX:
            return REMINDERS_FULL
        return _Marks(changed, more, downs, started)

    def _reminder(self, life: int, id_: str) -> Reminder | None:
        data = self._rows.row(life, REMINDER, id_.encode())
        return None if data is None else Reminder(id_, *codec.loads(data))

    def _mark(self, name: str, life: int, marks: _Marks) -> bool:
        """Apply the planned marks. Return whether the record changed, which emits an event."""
        rows = self._rows
        for id_, reminder in marks.reminders.items():
            value = None if reminder is None else codec.dumps(reminder[1:])
            rows.put_reminder(life, id_, value)
        for seq in marks.downs:
            rows.remove(life, DOWN, number(seq))
        if not marks.more and not marks.started:
            return False
        record = rows.get(name)
        if record is None:
            return False
        changed = record._replace(reminders=record.reminders + marks.more)
        if marks.started and record.status == "starting":
            changed = placed(changed)
        if changed == record:
            return False
        rows.put(changed._replace(revision=self._fx.revision), "updated")
        return True


def _after(fired: Reminder, next_due_ms: int) -> Reminder | None:
    """Return a reminder's state after it has fired, or None for a one-shot reminder.

    A periodic reminder is due a whole number of periods later, but not before `next_due_ms`.
    """
    if not fired.period_ms:
        return None
    missed = max(0, next_due_ms - fired.due_ms - 1) // fired.period_ms
    return fired._replace(due_ms=fired.due_ms + (missed + 1) * fired.period_ms)
