"""Starts anti-entropy exchanges and routes their messages.

The initiator runs an `ExchangeInitiator`, and the peer responds through `ExchangeResponder`. A
malformed message is counted and raised, and changes nothing. All messages are sent at bulk
priority.
"""

import random
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from quorate.consistency.merkle import messages
from quorate.consistency.merkle.hashing import TreeHasher
from quorate.consistency.merkle.initiator import ExchangeConfig, ExchangeInitiator, Pacer, Report
from quorate.consistency.merkle.ports import Message, Replica, Send
from quorate.consistency.merkle.responder import ExchangeResponder
from quorate.consistency.merkle.steps import Round
from quorate.consistency.merkle.tree import PAGES
from quorate.consistency.merkle.tree_descent import RootsStep
from quorate.core.errors import UsageError
from quorate.core.system.clock import Clock, Scheduler

__all__ = ["Exchange", "ExchangeConfig", "Report"]

Done = Callable[[Report], None]
_REPORTED = ("keys_sent", "keys_received", "bytes_sent", "bytes_received")


class Exchange:
    """All exchanges of one host. Its methods do not block, and must be called from one thread."""

    def __init__(
        self,
        data: Replica,
        *,
        send: Send,
        clock: Clock,
        scheduler: Scheduler,
        rng: random.Random,
        config: ExchangeConfig | None = None,
    ) -> None:
        self._data = data
        self._send = send
        self._clock = clock
        self._scheduler = scheduler
        self.settings = config or ExchangeConfig()
        self._pacer = Pacer(clock, self.settings.rate_bytes_s, self.settings.burst_bytes)
        self._hashing = TreeHasher(data, scheduler, lambda: self._running)
        self._responder = ExchangeResponder(data, self.settings, self._hashing)
        self._sessions: dict[int, tuple[ExchangeInitiator, Done]] = {}
        # Start at a random number, so that replies from before a restart match no session.
        self._number = rng.getrandbits(48)
        self._running = True
        self.on_report: Done | None = None
        """Called with the report of every finished exchange."""
        self._counts = dict.fromkeys(
            ("begun", "complete", "incomplete", "malformed", *_REPORTED, "bytes_answered"), 0
        )

    # --- commands ---------------------------------------------------------------------------------

    def start(
        self, peer: str, stores: Sequence[str], partitions: Iterable[int], done: Done
    ) -> bool:
        """Start a two-way exchange with `peer`, and call `done(report)` exactly once, later.

        Returns False if this object is stopped or too many exchanges with the peer are running.
        """
        running = sum(session.peer == peer for session, _ in self._sessions.values())
        if not self._running or running >= self.settings.sessions_per_peer_max:
            return False
        wanted = tuple(sorted(set(partitions)))
        if not all(0 <= partition < PAGES for partition in wanted):
            raise UsageError(f"partitions are numbered 0 to {PAGES - 1}")
        names = list(dict.fromkeys(stores))
        whole = Round(self._data, wanted, part_bytes=self.settings.part_bytes)
        self._number += 1
        session = ExchangeInitiator(
            self._number,
            peer,
            whole,
            [RootsStep(names)] if wanted else [],
            config=self.settings,
            clock=self._clock,
            scheduler=self._scheduler,
            pacer=self._pacer,
            send=self._send,
            finished=self._finished,
        )
        self._sessions[session.number] = (session, done)
        self._counts["begun"] += 1
        self._scheduler.call_soon(lambda: self._hashing.then(names, lambda _: session.begin()))
        return True

    @property
    def states_served(self) -> int:
        """How many key states, and parts of large ones, peers have fetched from this host."""
        return self._responder.keys_sent + self._responder.parts_sent

    def stop(self) -> None:
        """End all exchanges; nothing more is sent."""
        self._running = False
        for session, _ in list(self._sessions.values()):
            session.end("stopped")

    def _finished(self, session: ExchangeInitiator, report: Report) -> None:
        _, done = self._sessions.pop(session.number)
        self._counts["complete" if report.complete else "incomplete"] += 1
        for name in _REPORTED:
            self._counts[name] += getattr(report, name)
        if self.on_report is not None:
            self.on_report(report)
        done(report)

    # --- events -----------------------------------------------------------------------------------

    def on_peer(self, peer: str, up: bool) -> None:
        """Handle a link going up or down. A link failure ends the exchanges with that peer."""
        if not up:
            for session, _ in list(self._sessions.values()):
                if session.peer == peer:
                    session.end("the peer disconnected")

    def on_message(self, peer: str, message: Message) -> None:
        """Handle a message. After `UsageError` (malformed), the caller must close the link."""
        if not self._running:
            return
        try:
            number = messages.number_of(message, "s")
            if message.get("o") == messages.ANSWER:
                found = self._sessions.get(number)
                if found and found[0].peer == peer:
                    found[0].on_answer(message)
            else:
                self._answer(peer, message, number)
        except UsageError:
            self._counts["malformed"] += 1
            raise

    def _answer(self, peer: str, request: Message, session: int) -> None:
        number = messages.number_of(request, "n")

        def reply(body: dict[str, Any]) -> None:
            if self._running:
                self._counts["bytes_answered"] += messages.size_of(body)
                self._send(peer, messages.message(session, number, messages.ANSWER, body), True)

        self._responder.on_request(peer, request, reply)

    def statistics(self) -> dict[str, int]:
        responder = self._responder
        return {
            **self._counts,
            "running": len(self._sessions),
            "answered": responder.answered,
            "busy": responder.busy,
            "answered_keys_sent": responder.keys_sent,
            "answered_keys_received": responder.keys_received,
        }
