"""Applies the admission rule to a mailbox in which messages have to wait.

Only asks are refused. Tells, guaranteed messages and the host's own work have no caller that gives
up, so they only count as work ahead.
"""

from __future__ import annotations

import math
from collections import defaultdict, deque
from typing import Final

from quorate.core.admission import Admission, LineStatistics, ServiceTime
from quorate.core.errors import Overloaded
from quorate.hosts.agents.activation.failed_turns import GUARANTEED
from quorate.hosts.agents.activation.priority_mailbox import PriorityMailbox, rank_of
from quorate.hosts.model.message import Message

STANDING_S: Final = 0.05
"""A mailbox has a backlog once a message has waited this long. Until then nothing is measured."""


def deadline_of(message: Message) -> float:
    """Return by when a message must be handled to be of use, which may be never."""
    is_guaranteed = message.options is not None and GUARANTEED in message.options
    return message.deadline if message.kind == "ask" and not is_guaranteed else math.inf


class MailboxAdmission:
    """The turn times and the admission of one agent's mailbox."""

    __slots__ = ("_admission", "_has_refused", "_turn", "_turn_times")

    def __init__(self, name: str, statistics: LineStatistics) -> None:
        self._admission = Admission(f"agent {name!r}", statistics)
        self._turn_times: defaultdict[str, ServiceTime] = defaultdict(ServiceTime)
        self._turn: tuple[str, float] | None = None
        """The method of the last turn, and when it began."""
        self._has_refused = False

    def admit(self, message: Message, now: float) -> Overloaded | None:
        """Return the error for a message that would miss its deadline, or None."""
        if not (cost_s := self._cost_s(message, now)):
            return None
        refusal = self._admission.admit(now, rank_of(message), cost_s, deadline_of(message))
        self._has_refused = self._has_refused or refusal is not None
        return refusal

    def on_turn(self, message: Message, mailbox: deque[Message], now: float) -> None:
        """Record that `message` has left the mailbox, and fail it and others if it is too late."""
        self._end_turn(now)
        if now >= self._admission.review_at:
            self._review(message, mailbox, now)
        if not message.ended:
            self._turn = message.method if message.work is None else "", now

    def on_idle(self, now: float) -> bool:
        """Record that no turn follows for now. Return whether the estimates are still of use.

        They are only if the mailbox is empty because of refusals that the last turn confirms, as
        when one turn takes most of a timeout.
        """
        method, began = self._turn or ("", now)
        is_confirmed = now - began >= self._turn_times[method].unit_s(now) / 2
        self._end_turn(now)
        self._admission.on_empty()
        has_refused, self._has_refused = self._has_refused, False
        return has_refused and is_confirmed

    def _end_turn(self, now: float) -> None:
        if self._turn is not None:
            method, began = self._turn
            self._turn_times[method].observe(began, now, 1)
            self._turn = None

    def _cost_s(self, message: Message, now: float) -> float:
        turn_time = self._turn_times.get(message.method if message.work is None else "")
        return 0.0 if turn_time is None else turn_time.unit_s(now)

    def _review(self, first: Message, mailbox: deque[Message], now: float) -> None:
        waiting = [message for message in mailbox if not message.ended]
        ordered = sorted(waiting, key=rank_of) if isinstance(mailbox, PriorityMailbox) else waiting
        line = (
            # A message with none behind it delays no other, and its turn renews the estimate.
            (
                message,
                rank_of(message),
                self._cost_s(message, now),
                deadline_of(message) if waiting else math.inf,
            )
            for message in (first, *ordered)
        )
        is_proven = any(turn_time.is_proven for turn_time in self._turn_times.values())
        refused = self._admission.review(now, line, is_proven=is_proven)
        self._has_refused = self._has_refused or bool(refused)
        if refused or len(waiting) < len(mailbox):
            gone = {message for message, _ in refused}
            mailbox.clear()
            for message in waiting:
                if message not in gone:
                    mailbox.append(message)
        for message, error in refused:
            message.fail(error)
