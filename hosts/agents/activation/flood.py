"""`FloodDetector`: finds the calls that an agent could not serve at one commit each.

Sharing a commit changes what a program can observe, so an agent that has not asked for it shares
only for these calls, and for those ahead of them.
"""

import math
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final, Protocol

from quorate.hosts.agents.activation.mailbox import ticket_of
from quorate.hosts.agents.activation.priority_mailbox import rank_of
from quorate.hosts.agents.model.classes import AgentClass
from quorate.hosts.agents.model.message import Message

REVIEW_PER_MESSAGE_S: Final = 2e-4
"""A long mailbox is reviewed less often, so that reviews take a small share of the processor."""
NO_SAMPLES: Final = (0.0,) * 16
USUAL_SAMPLES: Final = 13
"""A method costs the mean of this many of its fastest samples: a few slow calls predict nothing."""
CODE_RATIO_MAX: Final = 10
"""A turn's code counts as this many commits at most, because sharing hardly helps slower turns."""


class BusyAgent(Protocol):
    """An activation, as its flood detector sees it. `Activation` describes the attributes."""

    cls: AgentClass
    commits_s: tuple[float, ...]

    @property
    def queue(self) -> Collection[Message]: ...


@dataclass(slots=True)
class FloodDetector:
    """Reviews the mailbox of one activation.

    A flood reaches to the last message that found the mailbox full, or that would miss its deadline
    if commits took twice as long as they do. Each review replaces the previous verdict.
    """

    _last_came_at: float = -math.inf
    """When the last message of the flood arrived."""
    _reviewed_at: float = -math.inf
    _backlog_s: float = 0.0
    """The time that the waiting messages needed for their commits at the last review."""
    _code_s: dict[str, tuple[float, ...]] = field(default_factory=dict)
    """The durations of each method's latest turns, without their commits."""

    def on_returned(self, method: str, code_s: float) -> None:
        """Record how long the code of an exclusive turn took."""
        self._code_s[method] = (*self._code_s.get(method, NO_SAMPLES)[1:], code_s)

    def includes(self, agent: BusyAgent, message: Message, now: float) -> bool:
        """Return whether the message of the current turn is part of a flood."""
        if not agent.queue and message.came_at > self._last_came_at:
            return False  # no later call would gain anything
        commit_s = sorted(agent.commits_s)[1]  # the median, which ignores one stall
        backlog_s = commit_s * len(agent.queue)
        is_due = now >= self._reviewed_at + REVIEW_PER_MESSAGE_S * len(agent.queue)
        if is_due or not self._backlog_s / 2 <= backlog_s <= 2 * self._backlog_s:
            self._reviewed_at = now
            self._backlog_s = backlog_s
            self._review(agent, message, commit_s, now)
        return message.came_at <= self._last_came_at

    def _review(self, agent: BusyAgent, current: Message, commit_s: float, now: float) -> None:
        """Find the last message that is at risk."""
        code_s = {
            method: min(
                sum(sorted(samples)[:USUAL_SAMPLES]) / USUAL_SAMPLES, CODE_RATIO_MAX * commit_s
            )
            for method, samples in self._code_s.items()
        }
        asks_wait = agent.cls.cls.mailbox_full == "wait"
        newest_at = self._last_came_at = -math.inf
        ends_at = now
        for message in (current, *sorted(agent.queue, key=rank_of)):
            due_at = ticket_of(message).notice_at
            if message.ended or due_at < now:
                continue
            newest_at = max(newest_at, message.came_at)
            ends_at += 2 * commit_s + code_s.get(message.method, 0.0)
            # A class that sets a limit, or lets asks wait, has chosen what a full mailbox does.
            is_chosen = agent.cls.limits_mailbox or (asks_wait and message.kind == "ask")
            if ends_at > due_at or (message.overflows and not is_chosen):
                self._last_came_at = newest_at
