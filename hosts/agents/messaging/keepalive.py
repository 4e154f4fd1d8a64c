"""Extends the deadline of a guaranteed tell while its agent's host still has the message.

The sender's deadline then passes only when the message or its acknowledgement was lost. A long
wait in the mailbox or a slow method causes no second delivery.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from quorate.hosts.agents.messaging.call import Sent
from quorate.hosts.model import envelope as wire

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.messaging.outbox import Outbox
    from quorate.hosts.model.context import AgentWorld
    from quorate.hosts.model.message import Message

FIRST_S: Final = 0.5
"""A message that is handled sooner costs no traffic."""
EVERY_S: Final = 10.0
EXTENSION_S: Final = 30.0


class Keepalive:
    """Extends deadlines for the guaranteed tells that one host receives."""

    def __init__(self, world: AgentWorld, outbox: Outbox) -> None:
        self._now = world.group.clock.monotonic
        self._scheduler = world.group.scheduler
        self._outbox = outbox

    def watch(self, activation: Activation, message: Message) -> None:
        """Keep the sender of a message waiting until it ends or leaves this activation."""
        if isinstance(message, Sent) or message.deadline - self._now() < 4 * FIRST_S:
            self._extend(message)
        self._scheduler.call_later(FIRST_S, partial(self._check, activation, message))

    def _check(self, activation: Activation, message: Message) -> None:
        if message.ended or not activation.alive:
            return
        if activation.turn_of(message) is not None or message in iter(activation.queue):
            self._extend(message)
            self._scheduler.call_later(EVERY_S, partial(self._check, activation, message))

    def _extend(self, message: Message) -> None:
        wait_s = max(EXTENSION_S, message.deadline - self._now())
        if isinstance(message, Sent):
            message.allow(wait_s)
        elif message.origin is not None:
            message.deadline = self._now() + wait_s
            terms = [wire.TERMS, message.id, int(wait_s * 1000), message.stops]
            self._outbox.add(message.origin.host, terms)
