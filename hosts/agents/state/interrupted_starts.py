"""Reads from a supervisor's state whether a child has lost its host during an earlier start."""

from typing import Final

from quorate.core.machine.machine import Machine
from quorate.core.machine.records import AgentRecord
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.values import codec
from quorate.hosts.agents.model.crashes import CRASHES, key_of
from quorate.hosts.agents.model.failed_starts import is_supervised_start
from quorate.hosts.agents.state.keys import NAMESPACE, Keys, scope_of

WAITING: Final = "waiting"
"""The supervisor's state key: child -> [due_ms, failures, life, losses]."""
_LOSSES: Final = 3


def follows_lost_start(machine: Machine, name: str, record: AgentRecord) -> bool:
    """Return whether a supervisor is starting this child again after it lost its host."""
    if not is_supervised_start(machine, record):
        return False
    owner = record.owners[0].removeprefix("agent:")
    if (supervisor := machine.agent(owner)) is None:
        return False
    keys = Keys(owner, scope_of(owner, supervisor.life, kept=False))
    row = machine.kv_get(keys.full(WAITING), NAMESPACE)
    data = None if row is None else read_stamped(row.value)[1]
    waiting: list[int] = [] if data is None else codec.decode_value(data).get(name, [])
    return len(waiting) > _LOSSES and waiting[_LOSSES] > 0


def has_begun(machine: Machine, record: AgentRecord) -> bool:
    """Return whether the child's code began, in a start that follows a lost one."""
    return machine.kv_get(key_of(record.life, "on_start"), CRASHES) is not None
