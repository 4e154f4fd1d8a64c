"""The target host's side of a move: receives the agent's checkpoint before the new binding.

The target runs nothing until it applies that binding. It discards the checkpoint if the source
abandons the move.
"""

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import NotCommitted, Refused
from quorate.core.group.rpc import Reply
from quorate.core.system.tasks import answers_of
from quorate.core.values import codec
from quorate.hosts.agents.messaging.route_flushes import FLUSH_TIMEOUT_S
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.messaging.routing import MessageRouter
    from quorate.hosts.agents.model.context import AgentContext

PREPARE: Final = "agent.prepare"
COVER: Final = "agent.cover"
FORGET: Final = "agent.forget"
CONFIRM: Final = "agent.confirm"
ALL_AGENTS: Final = ""
"""The name in a `CONFIRM` from a host that is about to close its links."""
ARRIVING_S: Final = 30.0
"""For this long after the preparation of a move, messages may still be following the agent."""
CALL_TIMEOUT_S: Final = 5.0
DISMISS_MIN_S: Final = 0.1


@dataclass(eq=False, slots=True)
class _Arrival:
    collection: asyncio.Task[None] | None = None
    """Waits for the messages that follow the agent, once something depends on them."""


@dataclass(eq=False, repr=False)
class MigrationTarget(TaskOwner):
    """Receives moving agents."""

    context: AgentContext
    parts: AgentParts
    router: MessageRouter

    def __post_init__(self) -> None:
        super().__init__(self.context.group, "move")
        self.received = 0
        self._arriving: dict[str, _Arrival] = {}
        requests = self._group.requests
        requests.handle(PREPARE, self._on_prepare)
        requests.handle(COVER, self._on_cover)
        requests.handle(FORGET, self._on_forget)
        requests.handle(CONFIRM, self._on_confirm)

    def _on_cover(self, peer: str, args: list[Any], reply: Reply) -> None:
        (token,) = args
        self._answer(self._cover(bytes(token)), reply)

    async def _cover(self, token: bytes) -> bool:
        if token:
            await self.parts.states.shared.cover(token, self._now() + CALL_TIMEOUT_S)
        return True

    def _on_prepare(self, peer: str, args: list[Any], reply: Reply) -> None:
        name, life, kind, checkpoint = args
        self._answer(self._prepare(str(name), int(life), str(kind), checkpoint), reply)

    async def _prepare(self, name: str, life: int, kind: str, checkpoint: list[Any]) -> bool:
        epoch, data, local, token = checkpoint
        self.parts.classes.find(kind)
        if self.parts.lease.draining:
            raise Refused(f"host {self.context.host_id!r} is being drained")
        if not self.parts.lease.valid():
            raise NotCommitted(f"host {self.context.host_id!r} cannot run agents now")
        await self._cover(bytes(token))
        if epoch:
            value = (codec.decode_value(data), codec.decode_value(local))
            self.parts.activations.prepare(name, life, int(epoch), value)
        self.received += 1
        arrival = self._arriving[name] = _Arrival()
        self._group.scheduler.call_later(ARRIVING_S, partial(self._forget, name, arrival))
        return True

    # --- the messages that follow the agent -------------------------------------------------------

    def late_messages(self, activation: Activation) -> asyncio.Task[None] | None:
        """Return what a stored tell or `on_down` must wait for, if the agent has just arrived.

        Its sender has confirmed only that earlier messages were in the agent's former mailbox.
        """
        arrival = self._arriving.get(activation.name)
        if arrival is None:
            return None
        if arrival.collection is None:
            arrival.collection = self._tasks.spawn(self.collect(activation.name, activation.epoch))
        return None if arrival.collection.done() else arrival.collection

    async def collect(self, name: str, epoch: int) -> None:
        """Wait until every host knows a binding, and has confirmed its messages to that agent.

        A host that fails or does not answer in time is not waited for.
        """
        await self._ask_to_confirm(self.parts.hosts.rows, [name, epoch], 2 * FLUSH_TIMEOUT_S)

    async def dismiss_senders(self) -> None:
        """Wait until the other hosts send nothing more here, and have the answers to their asks.

        An ask that is unanswered when the links close would have an unknown outcome.
        """
        context = self.context
        timeout_s = max(DISMISS_MIN_S, min(2 * FLUSH_TIMEOUT_S, context.departure.left_s))
        peers = (host for host in context.members() if host != context.host_id)
        args = [ALL_AGENTS, self._group.machine.revision]
        await self._ask_to_confirm(filter(context.is_up, peers), args, timeout_s)

    async def _ask_to_confirm(
        self, hosts: Iterable[str], args: list[Any], timeout_s: float
    ) -> None:
        await answers_of(
            hosts, lambda host: self._group.requests.ask(host, CONFIRM, args, timeout_s)
        )

    def _on_confirm(self, peer: str, args: list[Any], reply: Reply) -> None:
        name, epoch = args
        if name == ALL_AGENTS:
            self._answer(self.router.stop_sending_to(peer, int(epoch)), reply)
        else:
            self._answer(self._confirm(str(name), int(epoch)), reply)

    async def _confirm(self, name: str, epoch: int) -> None:
        until = self._now() + FLUSH_TIMEOUT_S
        # The former host forwards its mailbox only when it learns of the move.
        while self._group.machine.revision < epoch:
            if not await self.parts.directory.wait(name, until):
                return
        await self.router.confirm_arrival(name, has_moved=True)

    def _forget(self, name: str, arrival: _Arrival) -> None:
        if self._arriving.get(name) is arrival:
            del self._arriving[name]

    def _on_forget(self, peer: str, args: list[Any], reply: Reply) -> None:
        name, life = args
        self.parts.activations.forget(str(name), int(life))
        reply(True)

    def statistics(self) -> dict[str, object]:
        return {"received_total": self.received}
