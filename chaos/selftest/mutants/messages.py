"""Injected bugs in exactly-once delivery."""

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any

from quorate.chaos.selftest.mutants.mutant import (
    mutant,
)
from quorate.core.calls import retry as retries
from quorate.core.calls.retry import OutcomeTracker
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.hosts.agents.directory.directory import Change
from quorate.hosts.agents.messaging import calls
from quorate.hosts.agents.messaging.guaranteed_tells import GuaranteedSender
from quorate.hosts.agents.model.durable_message import target_of
from quorate.hosts.agents.model.turn import Turn, current_turn
from quorate.hosts.agents.reminders.due_queue import Delivery
from quorate.hosts.agents.reminders.durable_messages import DurableMessages
from quorate.hosts.agents.state import agent_state
from quorate.hosts.agents.state.deduplication import StoredResults
from quorate.hosts.node.engine import components


class ForgetfulResults(StoredResults):
    """An agent forgets its answered request IDs when it moves."""

    __slots__ = ()

    def _key(self, id_: str) -> str:
        return super()._key(f"{self._progress.holder.epoch} {id_}")


class UncommittedSender(GuaranteedSender):
    """A message is sent immediately, even if its turn is rolled back."""

    def _with_commit(self, turn: Turn, *args: Any, **kwargs: Any) -> None:
        before = turn.buffer
        turn.buffer = None
        super()._with_commit(turn, *args, **kwargs)
        alone: Any = turn.buffer
        turn.buffer = before
        self._context.loop.create_task(alone.commit(self._group.clock.monotonic() + 5, []))


class NonAtomicMessages(DurableMessages):
    """A message is marked as handled in a separate commit, after its turn."""

    async def _run(self, delivery: Delivery, agent: Any) -> None:
        await super()._run(delivery, agent)
        turn: Any = current_turn.get()
        handled, turn.buffer = turn.buffer, None
        later = turn.activation.state.begin(turn)
        turn.buffer = handled
        later.rows = [row for row in handled.rows if row[0] == AGENT_MESSAGES and row[2] is None]
        handled.rows = [row for row in handled.rows if row not in later.rows]
        until = self._group.clock.monotonic() + 5
        turn.on_closed.append(
            lambda: self._context.loop.create_task(later.commit(until, [])) if later.rows else None
        )


class UnorderedMessages(DurableMessages):
    """Every message is delivered immediately, ignoring its sender's order."""

    def on_applied(self, changes: Iterable[Change], keys: Sequence[str]) -> None:
        super().on_applied(changes, ())
        for key in keys:
            record = self._group.machine.agent(target_of(key))
            if record is not None and self._this_host.placed_here(record):
                self.schedule.add(record.name, key, 0)
                self._check_soon()


class LastOutcomeTracker(OutcomeTracker):
    """A call reports the outcome of its last attempt only."""

    __slots__ = ()

    def record(self, error: BaseException) -> None:
        pass


FEW: dict[str, Any] = {"clerks": 8, "seconds": 3.0}
"""Few agents, so that they exchange messages often."""


_mutant = partial(mutant, "messages")

MUTANTS = (
    _mutant(
        "request-forgotten-on-moves", (agent_state, "StoredResults", ForgetfulResults), world=FEW
    ),
    _mutant("told-before-the-commit", (calls, "GuaranteedSender", UncommittedSender), world=FEW),
    _mutant(
        "told-and-settled-later", (components, "DurableMessages", NonAtomicMessages), world=FEW
    ),
    _mutant("told-all-at-once", (components, "DurableMessages", UnorderedMessages), world=FEW),
    _mutant("last-attempt-decides", (retries, "OutcomeTracker", LastOutcomeTracker), world=FEW),
)
