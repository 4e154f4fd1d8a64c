"""The row in which a turn's strong commit records that the turn has called `self.stop()`.

The stop itself is a later command. Whoever runs the agent after a crash, or after a commit whose
outcome was unknown, reads this row to learn whether that command is due. The row is deleted with
the agent's state. It names the incarnation, because the state of a `keep_state` class outlasts it.
"""

from quorate.core.machine.machine import Machine
from quorate.core.machine.records import AgentRecord
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.values import codec
from quorate.hosts.agents.state.buffer import TurnBuffer
from quorate.hosts.agents.state.keys import NAMESPACE, STOP, Keys, scope_of


def record_stop(buffer: TurnBuffer, record: AgentRecord, reason: str, *, keep_state: bool) -> None:
    """Add the row to a turn's commit."""
    buffer.add_row(NAMESPACE, _key(record, keep_state), codec.encode_value([record.life, reason]))


def recorded_stop(machine: Machine, record: AgentRecord, *, keep_state: bool) -> str | None:
    """Return the reason of the stop that this incarnation has committed, if it has."""
    row = machine.kv_get(_key(record, keep_state), NAMESPACE)
    if row is None or (value := read_stamped(row.value)[1]) is None:
        return None
    life, reason = codec.decode_value(value)
    return reason if life == record.life else None


def _key(record: AgentRecord, keep_state: bool) -> str:
    return Keys(record.name, scope_of(record.name, record.life, kept=keep_state)).prefix + STOP
