"""Stores a reminder or an `on_down` notice that ran out of attempts as a dead letter.

The dead letter is a stored message (`model/durable_message.py`) whose method is the hook. The turn
that settles the reminder or the notice writes it, so the work is never both pending and dead.
"""

from hashlib import blake2b
from typing import TYPE_CHECKING

from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.hosts.agents.activation.activation import activation_of
from quorate.hosts.agents.model.durable_message import DEAD, DurableMessage, dead_key, read_message
from quorate.hosts.agents.model.turn import Turn
from quorate.hosts.agents.reminders.due_queue import Delivery

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext


def keep_dead_hook(
    context: AgentContext,
    turn: Turn,
    delivery: Delivery,
    message: DurableMessage,
    *,
    repeats: bool = False,
) -> None:
    """Add the dead letter to the commit of `turn`.

    Args:
        context: The host.
        turn: The turn that settles the work.
        delivery: The work.
        message: The call of the hook, with the reason.
        repeats: Replace the dead letter of an earlier firing, so that one periodic reminder cannot
            push all other dead letters out of the list.
    """
    holder = activation_of(turn)
    digest = blake2b(f"{holder.life}*{delivery.key}*{repeats}".encode(), digest_size=10).hexdigest()
    line = f"{holder.name}*{message.method}.{digest}*"
    key = f"{line}{delivery.due_ms:016x}"
    for row in context.group.machine.kv_rows(line, AGENT_MESSAGES) if repeats else ():
        earlier = read_message(row.value)
        if earlier is not None and earlier.why:
            key = row.key
            message = message._replace(at_ms=earlier.at_ms)
            break
    buffer = holder.state.begin(turn)
    buffer.add_row(DEAD, dead_key(message, key), holder.record.kind.encode())
    buffer.add_row(AGENT_MESSAGES, key, message.encode())
