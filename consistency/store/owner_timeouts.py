"""Finds owners that have stopped answering although their links are still up.

A link takes seconds to notice a partition that drops packets, which is as long as a call's default
timeout. Calls that depend on an owner therefore ping it. An idle host sends nothing. The answer
to a ping also says whether the owner's disk has stalled, so that updates can avoid that owner.
An owner that has recently answered late or lost its link is avoided too, even while it answers.

Invariant: silence only decides which owner is asked. It never ends a request that was sent.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from math import inf
from typing import Any, Final

from quorate.core.errors import OutcomeUnknown, QuorateError
from quorate.core.group.group import Group

PING: Final = "store.ping"
SILENT_S: Final = 0.2
"""A host is silent if it leaves a ping unanswered for this long, plus two round-trip times."""
RECENT_S: Final = 0.5
"""How long an answer counts as evidence that a host can be reached."""
LATE_S: Final = 0.02
"""That evidence lapses when a later update is unanswered for this long, plus two round trips."""
REPORT_AGE_MAX_S: Final = 2 * RECENT_S
"""It also lapses when the host's last report on its disk is this old."""
FAILURE_MEMORY_S: Final = 30.0
"""How long a host is avoided after its link broke or a ping took longer than `RECENT_S`."""
PING_AGAIN_S: Final = 0.25
PING_TIMEOUT_S: Final = 10.0


class OwnerTimeouts:
    """When each peer last answered this host, and which pings it has not answered since."""

    def __init__(
        self,
        group: Group,
        rtt_s: Callable[[str], float | None],
        on_pong: Callable[[], None],
        disk_has_stalled: Callable[[], bool],
    ) -> None:
        self._requests = group.requests
        self._now = group.clock.monotonic
        self._rtt_s = rtt_s
        self._on_pong = on_pong
        self._answered_at: dict[str, float] = {}
        self._asked_at: dict[str, float] = {}
        """When the first update since the last answer was sent."""
        self._pings: dict[str, list[float]] = {}
        """When the unanswered pings were sent, oldest first."""
        self._pong_at: dict[str, float] = {}
        self._failed_at: dict[str, float] = {}
        self.stalled: set[str] = set()
        """The peers whose last answer to a ping reported a stalled disk."""
        group.requests.handle(PING, lambda peer, args, reply: reply(disk_has_stalled()))

    def on_update(self, peer: str) -> None:
        """Record that an update is being sent to `peer`."""
        self._asked_at.setdefault(peer, self._now())

    def on_answer(self, peer: str) -> None:
        """Record that `peer` has answered a request."""
        self._answered_at[peer] = self._now()
        self._asked_at.pop(peer, None)
        self._pings.pop(peer, None)
        self.refresh(peer)  # a peer with a stalled disk still answers reads

    def on_failure(self, peer: str) -> None:
        """Record that the link to `peer` broke, or that `peer` did not answer a ping in time."""
        self._failed_at[peer] = self._now()

    def has_failed(self, peer: str) -> bool:
        """Return whether `peer` has had a failure within `FAILURE_MEMORY_S`."""
        return self._age_s(self._failed_at, peer) < FAILURE_MEMORY_S

    def refresh(self, peer: str) -> None:
        """Ping `peer` if its last report on its disk is older than `RECENT_S`."""
        if self._age_s(self._pong_at, peer) > RECENT_S:
            self.ping(peer)

    def _age_s(self, times: dict[str, float], peer: str) -> float:
        """Return the seconds since the peer's time in `times`, or infinity if it has none."""
        return self._now() - times.get(peer, -inf)

    def is_silent(self, peer: str, for_s: float = SILENT_S) -> bool:
        """Return whether the answer of `peer` to a ping is overdue by `for_s` seconds."""
        pings = self._pings.get(peer)
        return bool(pings and self._is_overdue(peer, pings[0], for_s))

    def is_answering(self, peer: str) -> bool:
        """Return whether `peer` has answered within `RECENT_S`, and no answer is late."""
        if self._age_s(self._answered_at, peer) > RECENT_S or self.is_silent(peer):
            return False
        if self._age_s(self._pong_at, peer) > REPORT_AGE_MAX_S:
            return False
        asked_at = self._asked_at.get(peer)
        return asked_at is None or not self._is_overdue(peer, asked_at, LATE_S)

    def _is_overdue(self, peer: str, sent_at: float, by_s: float) -> bool:
        return self._now() - sent_at >= by_s + 2 * (self._rtt_s(peer) or 0.0)

    def ping(self, peer: str) -> bool:
        """Ping `peer`, unless that was just done. Return False if nothing can be sent to it."""
        now = self._now()
        pings = self._pings.setdefault(peer, [])
        if pings and now - pings[-1] < PING_AGAIN_S:
            return True
        try:
            answer = self._requests.ask_nowait(peer, PING, [], PING_TIMEOUT_S)
        except QuorateError:
            return False
        pings.append(now)
        answer.add_done_callback(partial(self._on_ping_ended, peer, now))
        return True

    def _on_ping_ended(self, peer: str, sent_at: float, answer: asyncio.Future[Any]) -> None:
        if self._now() - sent_at > RECENT_S:
            self.on_failure(peer)
        # A refusal is an answer too.
        if not answer.cancelled() and not isinstance(answer.exception(), OutcomeUnknown):
            self._pong_at[peer] = self._now()
            if answer.exception() is None and answer.result() is True:
                self.stalled.add(peer)
            else:
                self.stalled.discard(peer)
            self.on_answer(peer)
        elif sent_at in (pings := self._pings.get(peer, [])):
            pings.remove(sent_at)
        self._on_pong()
