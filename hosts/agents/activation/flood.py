"""`FloodDetector`: finds the calls that an agent could not serve at one commit each.

Sharing a commit changes what a program can observe, so an agent that has not asked for it shares
only for these calls, and for those ahead of them.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final, Protocol

from quorate.hosts.agents.activation.mailbox import ticket_of
from quorate.hosts.agents.activation.priority_mailbox import rank_of
from quorate.hosts.model.classes import AgentClass
from quorate.hosts.model.message import Message

REVIEW_INTERVAL_S: Final = 0.05
REVIEW_PER_MESSAGE_S: Final = 5e-6
"""A long mailbox is reviewed less often, so that reviews take a small share of the processor."""


class BusyAgent(Protocol):
    """An activation, as its flood detector sees it. `Activation` describes the attributes."""

    cls: AgentClass
    turns: int
    busy_s: float
    commit_s: float

    @property
    def queue(self) -> Collection[Message]: ...


@dataclass(slots=True)
class FloodDetector:
    """Reviews the mailbox of one activation.

    A flood ends with the last message that found the mailbox full, or that would miss its deadline
    if commits took twice as long as they do. Later messages are judged by themselves.
    """

    _last_came_at: float = -math.inf
    """When the last message of the flood arrived."""
    _review_at: float = -math.inf
    _turns: int = 0
    _spent_s: float = 0.0
    _turn_s: float = 0.0
    """The cost of a turn between the last two reviews."""

    def includes(self, agent: BusyAgent, message: Message, now: float) -> bool:
        """Return whether the message of the current turn is part of a flood."""
        if message.came_at > self._last_came_at and now >= self._review_at:
            self._review_at = now + REVIEW_INTERVAL_S + REVIEW_PER_MESSAGE_S * len(agent.queue)
            self._review(agent, self._measure(agent), now)
        return message.came_at <= self._last_came_at

    def _measure(self, agent: BusyAgent) -> float:
        """Return the seconds to allow for each waiting message."""
        spent_s = agent.busy_s + agent.commit_s  # `busy_s` has counted the commits once already
        earlier_s = self._turn_s
        self._turn_s = (spent_s - self._spent_s) / max(1, agent.turns - self._turns)
        self._spent_s = spent_s
        self._turns = agent.turns
        return min(earlier_s, self._turn_s)  # one stall says nothing about the future

    def _review(self, agent: BusyAgent, turn_s: float, now: float) -> None:
        """Extend the flood to the last message that is at risk."""
        asks_wait = agent.cls.cls.mailbox_full == "wait"
        newest_at = self._last_came_at
        ends_at = now
        for message in sorted(agent.queue, key=rank_of):
            due_at = ticket_of(message).notice_at
            if message.ended or due_at < now:
                continue
            newest_at = max(newest_at, message.came_at)
            ends_at += turn_s
            # A class that sets a limit, or lets asks wait, has chosen what a full mailbox does.
            is_chosen = agent.cls.limits_mailbox or (asks_wait and message.kind == "ask")
            if ends_at > due_at or (message.overflows and not is_chosen):
                self._last_came_at = newest_at
