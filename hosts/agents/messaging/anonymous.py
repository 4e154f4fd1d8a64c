"""Unnamed agents, which exist only in this host's memory for the duration of a request.

An unnamed agent is not in the directory and has no stored state. It ends with the turn or task that
created it. Like a named agent, it has turns, a mailbox, and proxies that work from any host.
"""

import asyncio
from typing import TYPE_CHECKING, Any, cast

from quorate.core.errors import Refused, UsageError
from quorate.core.machine.records import AgentRecord
from quorate.core.structures.dicts import drop_oldest
from quorate.core.values.codec import decode_with_bytes
from quorate.hosts.agents.activation import message_loop
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.model.hooks import AgentHooks
from quorate.hosts.agents.model.lifecycle import LifecycleEvent
from quorate.hosts.agents.model.names import anonymous
from quorate.hosts.agents.model.start_spec import Spec
from quorate.hosts.agents.model.turn import Turn, current_turn
from quorate.hosts.agents.state.deduplication import Answer, encoded

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activations import Activations
    from quorate.hosts.agents.messaging.calls import Calls
    from quorate.hosts.agents.model.classes import Classes

ANONYMOUS_AGENTS_MAX = 100_000
ANSWERS_MAX = 1000
"""The number of results that one unnamed agent keeps for request IDs."""


class NoState:
    """Replaces `self.state` in an unnamed agent, and rejects every use."""

    def __init__(self) -> None:
        self._answers: dict[str, bytes] = {}

    def __getattr__(self, name: str) -> Any:
        raise UsageError(
            f"self.state.{name}: an agent without a name has no state; start it under a name"
        )

    def once(self) -> NoState:
        """Return the substitute for `StoredResults`, which keeps the results in memory."""
        return self

    async def find(self, id_: str, *_: object) -> Answer | None:
        answer = self._answers.get(id_)
        return None if answer is None else Answer(decode_with_bytes(answer))

    async def keep(self, id_: str, value: object, turn: Turn, *_: object) -> None:
        self._answers[id_] = encoded(value, turn.message.method)
        drop_oldest(self._answers, ANSWERS_MAX)

    def begin(self, turn: Turn) -> Any:
        raise UsageError("an agent without a name has no state to commit")

    def close(self) -> None:
        return None

    def statistics(self) -> dict[str, object]:
        return {}


class AnonymousAgents:
    """The unnamed agents of one host."""

    def __init__(self, classes: Classes, activations: Activations, calls: Calls) -> None:
        self._classes = classes
        self._activations = activations
        self._calls = calls
        self._number = activations.context.group.rng.getrandbits(32) << 16
        self._alive: dict[str, Activation] = {}

    async def spawn(self, cls: type[AgentHooks], args: dict[str, Any]) -> AgentProxy:
        """See `Agents.spawn`. Raises `StartFailed`, `Refused`."""
        found = self._classes.of(cls)
        host = self._activations
        host_id = host.context.host_id
        if len(self._alive) >= ANONYMOUS_AGENTS_MAX:
            raise Refused(f"this host already has {ANONYMOUS_AGENTS_MAX} unnamed agents")
        self._number += 1
        name = anonymous(host_id, self._number)
        starts = "starting" if "on_start" in found.overrides else "placed"
        record = AgentRecord(name, 0, 0, host_id, 0, starts, found.kind, b"", b"", (), "stop", 0, 0)
        activation = Activation(host, record, found, Spec(args=args))
        activation.anonymous = True
        activation.state = cast(Any, NoState())
        self._alive[name] = host.live[name] = activation
        self._tie(name)
        message_loop.start(activation)
        try:
            await activation.brought_up
        except BaseException:
            self.end(name)
            raise
        return AgentProxy(self._calls, name, None)

    def _tie(self, name: str) -> None:
        """End the agent together with the current turn, or else with the current task."""
        if (turn := current_turn.get()) is not None:
            turn.on_closed.append(lambda: self.end(name))
        elif (task := asyncio.current_task()) is not None:
            task.add_done_callback(lambda _: self.end(name))

    def end(self, name: str) -> None:
        """End the agent, and fail the messages that it has not started."""
        activation = self._alive.pop(name, None)
        if activation is None:
            return
        self._activations.take_away(name)
        for message in activation.drop(LifecycleEvent.LOST):
            error = Refused(f"agent {name!r} has ended")
            if message.kind == "tell":
                self._activations.on_dead(name, message, str(error))
            message.fail(error)

    def __len__(self) -> int:
        return len(self._alive)

    def stop(self) -> None:
        for name in list(self._alive):
            self.end(name)
