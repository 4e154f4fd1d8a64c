"""Gives quorate's own code the parts of an agent's state that are not public."""

# pyright: reportPrivateUsage=false
from collections.abc import Iterable

from quorate.consistency.events.event import STRONG
from quorate.consistency.events.event import Keys as LogKeys
from quorate.core.errors import LimitExceeded
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.state.agent_state import AgentState
from quorate.hosts.agents.state.options import WriteSpec
from quorate.hosts.agents.state.quota import check_usage


async def size_after_turn(state: AgentState) -> int:
    """In a turn: return the size of the state in bytes, with the turn's writes so far."""
    try:
        used = await check_usage(state._progress, state.begin(current_turn.get()))
    except LimitExceeded:
        return max(state.used_bytes, state._progress.usage.bytes_max)
    return used.local + used.strong


def has_strong_value(state: AgentState, key: str) -> bool:
    """Return whether the group stores a value for the key, even one that a weak write hides."""
    return state._progress.keyspace.record(state._keys.full(key)).value is not None


def delete_events(state: AgentState, log: str, numbers: Iterable[int]) -> None:
    """In a turn: delete events of a strong log. Its readers must not ask for them again."""
    buffer = state._writing_alone(log)
    keys = LogKeys(log, state._keys.prefix)
    for number in numbers:
        buffer.put(keys.event(STRONG, number), None, WriteSpec("strong"))
