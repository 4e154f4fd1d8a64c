"""Lets the work of a host's agents finish in a graceful shutdown.

The agents move to other hosts for as long as that is possible. Those that remain, as on a single
host, finish their running steps and the messages that they have accepted. They then fail over when
the lease ends, or continue when the host returns.
"""

import asyncio
import math
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from quorate.core.system.tasks import cancel_and_wait, start_task
from quorate.hosts.agents.migration.quiesce import HAND_OVER_S
from quorate.hosts.agents.model.lifecycle import NO_MOVE, PAUSING
from quorate.hosts.workers.departure import Phase

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.node.engine.components import AgentComponents

POLL_S: Final = 0.02
TELLS_S: Final = 1.0
"""How long a stop waits for its last tells, even if the running work took all the time."""
LETTERS_S: Final = 3.0
"""How long a stop waits for the next batch of dead letters to be stored."""
TURNS_S: Final = 1.0
"""How long it then waits for the running turns of the agents that have not moved."""


@dataclass(eq=False, repr=False)
class AgentShutdown:
    """The graceful shutdown of one host's agents."""

    context: AgentContext
    _: KW_ONLY
    parts: AgentComponents

    def __post_init__(self) -> None:
        self._now = self.context.group.clock.monotonic
        self._departure = self.context.departure
        self._early_move: asyncio.Task[None] | None = None
        self._is_running = False
        """Whether `run` has begun, so that the program needs no more agents here."""
        self._gate = self.parts.local_runs.gate

    async def run(self, timeout_s: float, handlers: asyncio.Task[None]) -> None:
        """Move the agents or finish their work, and interrupt what outlasts the timeout.

        Args:
            timeout_s: How long running work may take.
            handlers: Ends when the host's clients, jobs and topic handlers have finished.
        """
        departure = self._departure
        self._is_running = True
        until = self._now() + min(timeout_s, departure.left_s)
        if self._early_move is not None:
            await asyncio.wait([self._early_move])
        await self.move(until - self._now())
        has_time = self._now() < until
        await handlers  # first, because they may wait for runs that no other host continues
        departure.advance(Phase.FINISHING_STEPS)
        if has_time:
            until = self._now() + min(timeout_s, departure.left_s)
        await self._wait_while(lambda: bool(self._gate.running), until)
        tells = self.parts.calls.guaranteed  # they wait in this host's memory
        await self._wait_while(tells.has_unacknowledged, until)
        await self._finish_mailboxes(until)
        departure.advance(Phase.DELIVERING_TELLS)
        until = max(until, self._now() + min(TELLS_S, departure.left_s))
        await self._wait_while(tells.has_unacknowledged, until)  # those of the last turns
        await self.parts.local_runs.interrupt(list(self._gate.running), "its host stopped")
        await self._wait_while(self.parts.calls.router.has_backlog, until)
        if self.parts.calls.router.has_backlog():
            self.context.on_problem("the host stops with unsent messages, so tells may be lost")
        await self._store_dead_letters()

    async def _store_dead_letters(self) -> None:
        """Wait for the dead letters in this host's memory, for as long as the group takes them."""
        writer = self.parts.dead_letters.writer
        stored = -1
        while stored < (stored := writer.stored_total):
            await self._wait_while(
                writer.is_busy, self._now() + min(LETTERS_S, self._departure.left_s)
            )

    async def move(self, timeout_s: float) -> None:
        """Drain for as long as another host can take agents, and log any failure."""
        if not self.parts.lease.lease or self._why_agents_stay():
            return
        self.parts.lease.is_leaving = True
        work = self.parts.drain.run(self._now() + timeout_s, is_leaving=True)
        drain = start_task(self.context.loop, work)
        why = ""
        try:
            while not drain.done() and not (why := self._why_agents_stay()):
                await asyncio.wait([drain], timeout=POLL_S)
                if len(self.parts.drain.stranded) >= self._remaining() > 0:
                    why = "no other host can run them"
                    break
                if self._departure.is_hurried:
                    why = "the shutdown was told not to wait"
                    await asyncio.wait([drain], timeout=HAND_OVER_S)
                    break
        finally:
            (end,) = await cancel_and_wait([drain])
        if self._remaining() and not isinstance(end, int):
            cause = why if isinstance(end, asyncio.CancelledError) else end
            self.context.on_problem(f"not all agents could be moved: {cause}")
        elif self._remaining() and self.parts.drain.stranded:
            self.context.on_problem("not all agents could be moved: no other host can run them")

    def move_early(self, timeout_s: float) -> None:
        """Begin to move the agents while the program still runs, unless it needs this host."""
        can_leave = self.parts.placement.candidates.others_run_all_classes

        async def move() -> None:
            await self.move(timeout_s)
            await self._wait_while(lambda: not self._is_running and can_leave(), math.inf)
            if not (self._is_running or self._departure.is_hurried):
                self.stay()  # the others have begun to leave too

        if self._early_move is None and not self._is_running and can_leave():
            self._early_move = start_task(self.context.loop, move(), name="move agents")

    async def release_agents(self) -> None:
        """Let the running turns end, and return all other messages for the agents' next hosts."""
        activations = self.parts.activations
        remaining = [agent for agent in activations.live.values() if not agent.anonymous]

        def pause_and_check_turns() -> bool:
            for agent in remaining:
                if agent.move is NO_MOVE:  # also after a move that was abandoned meanwhile
                    agent.advance_move(PAUSING)
            return any(agent.alive and agent.has_turns for agent in remaining)

        until = self._now() + min(TURNS_S, self._departure.left_s / 2)
        await self._wait_while(pause_and_check_turns, until)
        activations.lose_all()
        await self.parts.lease.released.wait()

    async def wait_stopped(self) -> None:
        await cancel_and_wait([self._early_move] if self._early_move else [])

    def _remaining(self) -> int:
        return self.context.group.machine.agents_on_count(self.parts.lease.lease)

    def stay(self) -> None:
        """Take agents again after `move`."""
        self.parts.lease.is_leaving = False
        self.parts.drain.leaves_dormant = False
        self.parts.lease.tell_soon()

    def _why_agents_stay(self) -> str:
        """Return why no agent can leave this host now, or an empty string."""
        if self.context.cut_off():
            return "this host cannot reach a majority"
        if not self.parts.placement.candidates.others():
            return "no other host that takes agents can be reached"
        return ""

    async def _finish_mailboxes(self, until: float) -> None:
        """Deliver no more stored work, and wait for the messages that the agents have accepted."""
        self.parts.reminders.stop()
        self.parts.durable_messages.stop()
        busy = dict.fromkeys(
            activation
            for activation in self.parts.activations.live.values()
            if activation.alive and not (activation.idle or activation.anonymous)
        )

        def on_reached(activation: Activation, _: BaseException | None) -> None:
            del busy[activation]

        for activation in list(busy):
            done = partial(on_reached, activation)
            activation.post(lambda _: asyncio.sleep(0), label="shutdown", done=done)
        await self._wait_while(lambda: bool(busy), until)

    async def _wait_while(self, is_busy: Callable[[], bool], until: float) -> None:
        while is_busy() and self._now() < until:
            if self._departure.is_hurried or self.context.cut_off():  # nothing could be committed
                return
            await asyncio.sleep(POLL_S)
