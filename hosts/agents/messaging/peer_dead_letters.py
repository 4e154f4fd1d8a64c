"""Lists, retries and discards the dead letters that other hosts keep in memory.

agents.letters [agent or None, ID, skip, with arguments] -> [their number, the next newest ones]
agents.letter [ID, action] -> None
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core.errors import QuorateError, Refused
from quorate.core.system.tasks import start_task
from quorate.core.values.value_checks import writable
from quorate.hosts.agents.messaging.dead_letters import (
    Action,
    DeadLetter,
    DeadLetters,
    ListedLetter,
    oldest_first,
)
from quorate.hosts.agents.model.durable_message import DEAD_OVERHEAD_BYTES, WHY_CHARS_MAX

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext

LIST: Final = "agents.letters"
ACT: Final = "agents.letter"
PAGE_BYTES: Final = 512 << 10
"""The size at which a reply ends. Larger arguments are not sent."""
LIST_S: Final = 2.0
"""A silent host must not use up the timeout of the caller."""


class PeerLetters(NamedTuple):
    """What the other hosts have answered."""

    letters: list[ListedLetter]
    total: int
    """How many letters they have, of which `letters` may be only the newest."""
    unanswered: list[str]
    """The hosts that are unreachable, or of the previous release."""


class PeerDeadLetters:
    """Makes and answers those requests for one host."""

    def __init__(self, context: AgentContext, own: DeadLetters) -> None:
        self._context = context
        self._own = own
        self._requests = context.group.requests
        self._requests.handle(LIST, self._on_list)
        self._requests.handle(ACT, self._on_act)

    async def read(
        self, name: str | None, newest: int, *, id_: str = "", with_arguments: bool = False
    ) -> PeerLetters:
        """Return at least this many of each host's letters: of one agent, with one ID, or all."""
        letters: list[ListedLetter] = []
        totals: list[int] = []
        unanswered: list[str] = []

        async def read_host(host: str) -> None:
            skip = 0
            try:
                while True:
                    asked = [name, id_, skip, with_arguments]
                    total, rows = await self._requests.ask(host, LIST, asked, LIST_S)
                    for *fields, handle, body in rows:
                        act = partial(self._act, host, handle)
                        letters.append(ListedLetter.of(DeadLetter(*fields), handle, body, act))
                    skip += len(rows)
                    if skip >= min(total, newest):
                        totals.append(total)
                        return
            except QuorateError:
                unanswered.append(host)

        peers = [host for host in self._context.members() if host != self._context.host_id]
        await asyncio.gather(*map(read_host, peers))
        # A letter is on two pages if others were added between the reads.
        unique = {letter.handle: letter for letter in reversed(letters)}
        return PeerLetters(list(unique.values()), sum(totals), sorted(unanswered))

    async def _act(self, host: str, id_: str, action: Action) -> None:
        await self._requests.ask(host, ACT, [id_, action], self._context.settings.timeout_s)

    def _on_list(self, _: str, args: list[Any], reply: Callable[[object], None]) -> None:
        name, id_, skip, with_arguments = args[:4]
        letters = oldest_first(self._own.with_id(id_) if id_ else self._own.all(), name)
        rows: list[list[Any]] = []
        size_bytes = 0
        for letter in letters[::-1][skip:]:
            body = letter.body
            if body and (not with_arguments or len(body) > PAGE_BYTES):
                body = b""
            why = writable(letter.why[:WHY_CHARS_MAX])
            rows.append([*letter[:-1], why, letter.handle, body])
            size_bytes += DEAD_OVERHEAD_BYTES + len(why) + len(body or b"")
            if size_bytes >= PAGE_BYTES:
                break
        reply([len(letters), rows])

    def _on_act(self, _: str, args: list[Any], reply: Callable[[object], None]) -> None:
        id_, action = args[:2]

        async def act() -> None:
            try:
                if not (letters := self._own.with_id(id_)):
                    raise Refused(f"{id_} is no longer a dead letter")
                reply(await letters[0].act(action))
            except QuorateError as error:
                reply(error)

        start_task(self._context.loop, act())
