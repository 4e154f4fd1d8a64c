"""Finds out what has become of the plain tells of a host that has stopped.

A client's host keeps the client's tells, and passes their numbers to the client when it stops. The
client then asks about them through another host, until each has ended or no host has it.
"""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from quorate.core.group.rpc import Reply
from quorate.hosts.agents.messaging.acknowledgements import TellAcknowledger

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext

STATUS: Final = "agents.tell_status"
WAIT_S: Final = 3.0
"""How long a host delays its answer while it still has one of the tells."""
ANSWER_S: Final = WAIT_S + 2.0


class OrphanedTells:
    """Asks and answers about such tells. `acknowledger_of` takes the ID of the sending host."""

    def __init__(
        self, context: AgentContext, acknowledger_of: Callable[[str], TellAcknowledger | None]
    ) -> None:
        self._context = context
        self._group = context.group
        self._acknowledger_of = acknowledger_of
        context.group.requests.handle(STATUS, self._on_asked)

    async def status(self, origin: str, ids: list[int]) -> tuple[list[int], list[int]]:
        """Return the tells of `origin` that have ended, and those that a reachable host has."""
        hosts = {
            self._context.host_id,
            *filter(self._context.reaches, self._group.versions.peers()),
        }
        answers: list[Any] = await asyncio.gather(
            *(
                self._group.requests.ask(host, STATUS, [origin, ids], ANSWER_S)
                for host in sorted(hosts)
            ),
            return_exceptions=True,
        )
        ended: list[int] = []
        unfinished: list[int] = []
        for answer in answers:
            if not isinstance(answer, BaseException):
                ended += answer[0]
                unfinished += answer[1]
        return ended, unfinished

    def _on_asked(self, peer: str, args: list[Any], reply: Reply) -> None:
        origin, ids = args
        tells = self._acknowledger_of(origin)
        if tells is None:
            reply([list[int](), list[int]()])
            return

        def answer() -> None:
            timer.cancel()
            del tells.listeners[answer_if_done]
            reply([tells.ended_among(ids), sorted(tells.unfinished.intersection(ids))])

        def answer_if_done() -> None:  # at once, because this host may be about to stop
            if tells.unfinished.isdisjoint(ids):
                answer()

        timer = self._group.scheduler.call_later(WAIT_S, answer)
        tells.listeners[answer_if_done] = None
        answer_if_done()
