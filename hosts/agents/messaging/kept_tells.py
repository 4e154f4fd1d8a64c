"""Keeps this host's plain tells until their agent's host has acknowledged them.

A kept tell travels like any other, and is sent again only if it is returned or was never sent. The
sender inquires about one that takes long, because a broken link can lose the tell or its
acknowledgement. `acknowledgements.py` is the other side.

Invariant: while this host runs, a kept tell is acknowledged or becomes a dead letter here.
"""

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from itertools import batched
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import Overloaded, QuorateError
from quorate.core.system.clock import NO_TIMER
from quorate.core.telemetry.error_logging import Cause
from quorate.core.telemetry.tracing import CARRIED
from quorate.core.version import CALL_RULES_VERSION
from quorate.hosts.agents.messaging.outgoing_message import OutgoingMessage
from quorate.hosts.agents.messaging.proxy_types import NO_TYPE_INFO, ProxyTypeInfo
from quorate.hosts.agents.messaging.stored_tells import stored_form
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.message import (
    BEHIND,
    HELD,
    NO_CODE,
    STRANDED,
    TELL_KEPT_S,
    UNKNOWN_OUTCOME,
    WAITING_BYTES_MAX,
    Message,
)

if TYPE_CHECKING:
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.model.context import AgentContext

SENT_TELLS_BYTES_MAX: Final = 4 * WAITING_BYTES_MAX
"""The limit for all tells that are on other hosts. A burst can fill several mailboxes."""
CHECK_S: Final = 1.0
CHECK_PER_TELL_S: Final = 2e-5
"""The pause between two checks grows by this much for each kept tell."""
INQUIRY_S: Final = 5.0
"""The time before the first inquiry about a tell, and between two."""
FORWARDED_S: Final = 60.0
"""How long a forwarded tell gets to reach its next host. An inquiry would overtake it."""
OF_ONE_ATTEMPT: Final = (BEHIND, HELD, NO_CODE, STRANDED)
"""The options that the retry of a dead letter does not repeat."""


class UnhandledTell(NamedTuple):
    """What the retry of a dead letter sends."""

    sender: str
    """The agent that sent it, or "" for other code."""
    target: str
    method: str
    body: bytes
    options: dict[str, Any]
    known: ProxyTypeInfo | None


class KeptTells:
    """The plain tells of one host. It is their `TellObserver` while they are on this host."""

    def __init__(
        self, context: AgentContext, parts: AgentParts, resend: Callable[[UnhandledTell], None]
    ) -> None:
        self._context = context
        self._now = context.group.clock.monotonic
        self._envelopes = parts.envelopes
        self._directory = parts.directory
        self._dead_letters = parts.dead_letters
        self._resend = resend
        self.sent: dict[int, OutgoingMessage] = {}
        """The tells that are on other hosts, by number, in the order of sending."""
        self._sent_bytes = 0
        self._down_since: dict[str, float] = {}
        self._timer = NO_TIMER

    def adopt(self, tell: OutgoingMessage) -> None:
        """Become the keeper of a new tell, if all hosts acknowledge tells. Raises `Overloaded`."""
        if self._context.group.machine.command_version < CALL_RULES_VERSION:
            return
        if self._sent_bytes >= SENT_TELLS_BYTES_MAX:
            raise Overloaded(
                f"{tell.label}: {self._sent_bytes} bytes of this host's tells are still waiting to "
                "be handled; the tell was not sent",
                retry_after=FULL_RETRY_AFTER_S,
            )
        tell.keeper = self
        tell.kept_type_info = tell.known
        tell.kept_body = tell.body

    # --- on other hosts ---------------------------------------------------------------------------

    def on_sent(self, tell: OutgoingMessage, peer: str, now: float) -> None:
        """Keep a tell that is leaving for another host."""
        tell.peer = peer
        tell.kept_body = tell.body
        tell.args = ()
        tell.inquire_at = now + INQUIRY_S
        tell.was_inquired = False
        self.sent[tell.id] = tell
        self._sent_bytes += tell.size_bytes()
        if self._timer is NO_TIMER:
            self._timer = self._context.group.scheduler.call_later(CHECK_S, self._check)

    def is_elsewhere(self, tell: Message) -> bool:
        """Return whether a tell is on another host, which can still be reached."""
        sent = self.sent.get(tell.id)
        return sent is not None and sent is tell and self._context.reaches(sent.peer)

    def take(self, id_: int) -> OutgoingMessage | None:
        """Remove and return a tell that is no longer on another host, unless it was given up."""
        tell = self.sent.pop(id_, None)
        if tell is not None:
            self._sent_bytes -= tell.size_bytes()
        return tell

    def on_forwarded(self, tell: OutgoingMessage) -> None:
        """Void the inquiries about a tell that is on its way to another host."""
        tell.inquire_at = self._now() + FORWARDED_S
        tell.was_inquired = False

    def on_acknowledged(self, ids: list[int]) -> None:
        """Forget tells whose method has returned or raised."""
        for id_ in ids:
            if (tell := self.take(id_)) is not None:
                tell.end(True, None)

    def give_up(self, id_: int, why: str) -> None:
        """Make a dead letter of a tell that is on another host, unless it is one already."""
        if (tell := self.take(id_)) is not None:
            self.on_unhandled(tell.target, tell, why, "")

    def on_missing(self, peer: str, ids: list[int]) -> None:
        """Give up the tells of which a host knows nothing, although they were sent there."""
        for id_ in ids:
            tell = self.sent.get(id_)
            if tell is not None and tell.was_inquired and tell.peer == peer:
                why = f"host {peer!r} has no record of it, after a restart or a broken connection"
                self.give_up(id_, f"{UNKNOWN_OUTCOME}: {why}")

    def _check(self) -> None:
        """Inquire about the tells that take long, and give up those whose host is lost."""
        now = self._now()
        by_peer: defaultdict[str, list[OutgoingMessage]] = defaultdict(list)
        for tell in self.sent.values():
            by_peer[tell.peer].append(tell)
        self._down_since = {
            peer: self._down_since.get(peer, now)
            for peer in by_peer
            if not self._context.reaches(peer)
        }
        for peer, tells in by_peer.items():
            if peer not in self._down_since:
                self._inquire(peer, tells, now)
            elif self._is_lost(peer, now - self._down_since[peer]):
                why = f"{UNKNOWN_OUTCOME}: host {peer!r} was lost before it acknowledged the tell"
                for tell in tells:
                    self.give_up(tell.id, why)
        self._timer = NO_TIMER
        if self.sent:
            pause_s = max(CHECK_S, CHECK_PER_TELL_S * len(self.sent))
            self._timer = self._context.group.scheduler.call_later(pause_s, self._check)

    def _is_lost(self, peer: str, down_s: float) -> bool:
        # The last acknowledgements of a host that has left get until the next check.
        return down_s >= TELL_KEPT_S or (down_s > 0 and not self._directory.has_lease(peer))

    def _inquire(self, peer: str, tells: list[OutgoingMessage], now: float) -> None:
        if peer in self._envelopes.congested and self._envelopes.is_busy(peer):
            return  # the inquiries would pile up behind the tells
        due = [tell for tell in tells if tell.inquire_at <= now]
        for tell in due:
            tell.inquire_at = now + INQUIRY_S
            tell.was_inquired = True
        for some in batched(due, wire.IDS_MAX, strict=False):
            self._envelopes.add(peer, [wire.INQUIRY, [tell.id for tell in some]])

    # --- outcomes ---------------------------------------------------------------------------------

    def on_ended(self, tell: Message) -> None:
        """See `TellObserver`. A tell that ends on this host needs no acknowledgement."""

    def on_unhandled(self, target: str, tell: Message, why: str, cause: Cause) -> None:
        """See `TellObserver`. The tell becomes a dead letter that can be retried."""
        assert isinstance(tell, OutgoingMessage) and tell.sender is not None
        body = tell.kept_body or wire.encode_call(tell.args, {}, tell.method)
        given = tell.options or {}
        options = {name: value for name, value in given.items() if name not in OF_ONE_ATTEMPT}
        again = UnhandledTell(
            tell.sender.name, target, tell.method, body, options, tell.kept_type_info
        )
        letter = self._dead_letters.report(target, tell, why, cause)
        known = tell.kept_type_info or NO_TYPE_INFO
        stored = stored_form(self._context.group, tell.sender, tell.method, body, options, known)
        stored = stored._replace(carried=options.get(CARRIED))
        self._dead_letters.keep(letter, stored, partial(self._resend, again))
        tell.fail(QuorateError(why))

    def stop(self) -> None:
        """Forget the tells, which stay in their mailboxes. Safe to call twice."""
        self._timer.cancel()
        self.sent.clear()
        self._sent_bytes = 0
