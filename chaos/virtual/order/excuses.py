"""Records the faults after which a message may be passed."""
# pyright: reportPrivateUsage=false

from __future__ import annotations

from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.virtual.order.checker import QUEUED, STORED, UNSTORED, OrderChecker
from quorate.hosts.agents.messaging.routing import MessageRouter
from quorate.hosts.agents.messaging.tell_queues import PendingTell, TellQueues
from quorate.hosts.agents.reminders.due_queue import Delivery
from quorate.hosts.agents.reminders.durable_messages import DurableMessages


def probes(checker: OrderChecker) -> tuple[Change, ...]:
    """Return the patches that report those faults to the checker."""
    attempt = TellQueues._attempt
    run = DurableMessages._run
    confirm = MessageRouter.confirm_arrival

    def attempt_watched(queues: TellQueues, tell: PendingTell, options: dict[str, Any]) -> None:
        def excuse(_: object) -> None:
            checker.excuse(tell.target, QUEUED, tell.sender)

        is_repeated = tell.attempt is not None
        attempt(queues, tell, options)
        assert tell.attempt is not None
        if is_repeated:
            excuse(None)
            tell.attempt.add_done_callback(excuse)  # for the tells that are queued meanwhile

    async def run_watched(messages: DurableMessages, delivery: Delivery, agent: Any) -> None:
        # After a failover, a tell has a guard because it may have been tried on the lost host.
        if delivery.undelivered or delivery.suspect or delivery.guard:
            checker.excuse(delivery.name, (STORED,))
        await run(messages, delivery, agent)

    async def confirm_watched(router: MessageRouter, target: str) -> object:
        is_confirmed: object = await confirm(router, target)
        if is_confirmed is False:  # the route did not answer in time
            checker.excuse(target, UNSTORED)
        return is_confirmed

    return (
        (TellQueues, "_attempt", attempt_watched),
        (DurableMessages, "_run", run_watched),
        (MessageRouter, "confirm_arrival", confirm_watched),
    )
