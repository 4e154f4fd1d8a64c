"""Tells another host what has become of the plain tells that it keeps: see `kept_tells.py`.

Invariant: a tell is reported as missing only behind every other notice about it on the same link.
"""

from collections.abc import Callable
from itertools import batched
from typing import TYPE_CHECKING, Final

from quorate.core.telemetry.error_logging import Cause
from quorate.core.values.value_checks import writable
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.message import Message

if TYPE_CHECKING:
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.model.context import AgentContext

REMEMBERED_TELLS_MAX: Final = 32_768
REMEMBERED_S: Final = 90.0
"""An acknowledgement can be repeated for this long, unless that many others have followed it."""


class TellAcknowledger:
    """Acknowledges the kept tells that one host has sent here, as their `TellObserver`."""

    def __init__(self, context: AgentContext, parts: AgentParts, origin: str) -> None:
        self._origin = origin
        self._call_soon = context.loop.call_soon
        self._envelopes = parts.envelopes
        self._dead_letters = parts.dead_letters
        self.unfinished: set[int] = set()
        """The tells that wait in a mailbox of this host, or are running."""
        self.listeners: dict[Callable[[], object], None] = {}
        """Called soon after tells have left `unfinished`."""
        self._unsent: list[int] = []
        self._recent: list[int] = []
        self._older: list[int] = []
        self._recent_since = 0.0

    @property
    def is_in_use(self) -> bool:
        """Whether the other host has recently sent a kept tell here."""
        return bool(self.unfinished or self._unsent or self._recent or self._older)

    def on_ended(self, tell: Message) -> None:
        """See `TellObserver`. The tells that end in one loop iteration share an envelope."""
        if tell.id in self.unfinished:
            self.unfinished.remove(tell.id)
            if not self._unsent:
                self._call_soon(self._flush)
            self._unsent.append(tell.id)

    def on_unhandled(self, target: str, tell: Message, why: str, cause: Cause) -> None:
        """See `TellObserver`. This host lists the dead letter only if the sender is unreachable."""
        self.on_left(tell)
        self._envelopes.add(
            self._origin,
            [wire.UNHANDLED, tell.id, target, tell.method, writable(why[: wire.TEXT_CHARS_MAX])],
            lambda: self._dead_letters.add_lost(target, tell, why, cause),
        )

    def on_left(self, tell: Message) -> None:
        """Forget a tell that this host will not handle."""
        self.unfinished.discard(tell.id)
        if self.listeners:
            self._call_soon(self._flush)

    def ended_among(self, ids: list[int]) -> list[int]:
        """Return those of these tells that have recently ended here."""
        return sorted(set(ids).intersection([*self._older, *self._recent, *self._unsent]))

    def on_inquiry(self, ids: list[int]) -> None:
        """Repeat lost acknowledgements, and report the tells that this host does not know."""
        self._flush()
        absent = [id_ for id_ in ids if id_ not in self.unfinished]
        if not absent:
            return
        ended = set(self.ended_among(absent))
        if ended:
            self._envelopes.add(self._origin, [wire.ENDED, sorted(ended)])
        if missing := [id_ for id_ in absent if id_ not in ended]:
            self._envelopes.add(self._origin, [wire.MISSING, missing])

    def _flush(self) -> None:
        for ids in batched(self._unsent, wire.IDS_MAX, strict=False):
            self._envelopes.add(self._origin, [wire.ENDED, list(ids)])
        self._recent += self._unsent
        self._unsent.clear()
        for listener in list(self.listeners):
            listener()
        if len(self._recent) >= REMEMBERED_TELLS_MAX:
            self._forget_older()

    def sweep(self, now: float) -> None:
        """Forget old acknowledgements."""
        if now >= self._recent_since + REMEMBERED_S:
            self._recent_since = now
            self._forget_older()

    def _forget_older(self) -> None:
        self._older = self._recent
        self._recent = []
