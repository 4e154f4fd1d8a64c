"""Delivers `on_down` notices to agents that monitor other agents.

The Raft group keeps each notice until the watcher commits the turn that handles it. `on_down`
therefore takes effect once, even if the watcher changes hosts.
"""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from quorate.core.calls.retry import Retry, retry_of
from quorate.core.errors import QuorateError, UsageError
from quorate.hosts.agents.model.durable_message import RETRY, DurableMessage
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.agents.model.message import BEHIND
from quorate.hosts.agents.model.turn import RUNNING, current_turn
from quorate.hosts.agents.reminders.dead_letters import keep_dead_hook
from quorate.hosts.agents.reminders.delivery import Deliveries
from quorate.hosts.agents.reminders.due_queue import Delivery, Key

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentDown, AgentRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.model.hooks import AgentHooks

AT_ONCE_MS = 0


class DownNotices(Deliveries):
    """The notices for one host's agents. `explain(reason)` makes a reason more readable."""

    what = "down notice"
    has_sender = True

    def explain(self, reason: str) -> str:
        return reason

    def on_applied(self, changes: Iterable[Change], downs: Iterable[AgentDown]) -> None:
        """Handle the binding changes and the notices of an applied log entry."""
        came = [record.name for record, why in self._keep_local(changes) if why == "moved"]
        if came:
            self._load_again(came)
        for watcher, seq, _, _ in downs:
            if self._local_record(watcher) is not None:
                self.schedule.add(watcher, seq, AT_ONCE_MS)
                self._check_soon()

    def _standing(self, record: AgentRecord) -> Mapping[Key, int]:
        return {down.seq: AT_ONCE_MS for down in self._group.machine.downs_for(record.name)}

    def _due(self, name: str, key: Key) -> int | None:
        return None if self._group.machine.down(name, int(key)) is None else AT_ONCE_MS

    def _post(self, delivery: Delivery, activation: Activation) -> None:
        super()._post(delivery, activation)
        notice = self._group.machine.down(delivery.name, int(delivery.key))
        if delivery.message is not None and notice is not None:
            delivery.message.options = {BEHIND: notice.target}

    async def _run(self, delivery: Delivery, agent: AgentHooks) -> None:
        turn = current_turn.get()
        row = self._group.machine.down(delivery.name, int(delivery.key))
        if turn is None or row is None:
            raise UsageError("an on_down notice must be handled in a turn")
        turn.marks.append(["down", row.seq])
        args = (row.target, self.explain(row.reason))
        holder = turn.activation
        if not delivery.why_dead:
            turn.advance(RUNNING)
            await agent.on_down(*args)
            return
        call = "on_down", encode_call(args, {}, "on_down")
        message = DurableMessage(
            self.now_ms(), holder.host_id, row.target, 0, *call, why=delivery.why_dead
        )
        keep_dead_hook(self._context, turn, delivery, message.retried(_policy(type(agent))))

    def _retry_of(self, delivery: Delivery, error: BaseException) -> Retry | None:
        try:
            return _policy(self._this_host.activate(delivery.name).cls.cls)
        except QuorateError:  # the agent is being restarted
            return RETRY


def _policy(cls: type[AgentHooks]) -> Retry:
    return retry_of(cls.down_retry) or RETRY
