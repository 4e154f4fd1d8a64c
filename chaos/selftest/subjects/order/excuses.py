"""Records the faults after which a message may be passed or repeated."""
# pyright: reportPrivateUsage=false

from collections.abc import Awaitable, Callable
from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.selftest.subjects.order.checker import (
    QUEUED,
    STORED,
    UNSTORED,
    OrderChecker,
    ask_of_job,
)
from quorate.core.errors import OutcomeUnknown
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.messaging import invocation
from quorate.hosts.agents.messaging.ask_retry import HOST_LOST, through_failovers
from quorate.hosts.agents.messaging.route_flushes import FLUSH_TIMEOUT_S
from quorate.hosts.agents.messaging.routing import MessageRouter
from quorate.hosts.agents.messaging.tell_queues import PendingTell, TellQueues
from quorate.hosts.agents.model.message import Message
from quorate.hosts.agents.reminders.durable_messages import DurableMessages


def probes(checker: OrderChecker) -> tuple[Change, ...]:
    """Return the patches that report those faults to the checker."""
    attempt = TellQueues._attempt
    take = DurableMessages.take_earlier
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

    def take_watched(messages: DurableMessages, activation: Activation, later: Message) -> object:
        earlier = take(messages, activation, later)
        for key in messages.schedule.keys(activation.name):
            tell = messages.schedule.get(activation.name, key)
            # After a failover, a tell is suspect because it may have been tried on the lost host.
            if tell.undelivered or tell.suspect or tell.guard:
                checker.excuse(activation.name, (STORED,))
        return earlier

    async def confirm_watched(router: MessageRouter, target: str, **options: bool) -> None:
        until = router._now() + FLUSH_TIMEOUT_S
        await confirm(router, target, **options)
        if router._now() >= until or not router._can_route(target):
            checker.excuse(target, UNSTORED)

    async def repeat_watched(
        attempt: Callable[[float | None], Awaitable[Any]], timeout: float | None
    ) -> Any:
        async def attempt_and_count(left_s: float | None) -> Any:
            try:
                return await attempt(left_s)
            except OutcomeUnknown as error:
                # The result of a turn without an effect is not stored, so the turn runs again.
                if HOST_LOST in vars(error) and (message := ask_of_job.get()):
                    message.repeats_allowed += 1
                raise

        return await through_failovers(attempt_and_count, timeout)

    return (
        (invocation, "through_failovers", repeat_watched),
        (TellQueues, "_attempt", attempt_watched),
        (DurableMessages, "take_earlier", take_watched),
        (MessageRouter, "confirm_arrival", confirm_watched),
    )
