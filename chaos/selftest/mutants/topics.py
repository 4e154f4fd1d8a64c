"""Injected bugs in topics, one for each invariant."""

from functools import partial
from typing import Any

from quorate.chaos.selftest.mutants.messages import NonAtomicMessages
from quorate.chaos.selftest.mutants.mutant import (
    LiveTest,
    mutant,
)
from quorate.hosts.node.engine import components
from quorate.hosts.topics import topics
from quorate.hosts.topics.members import Member
from quorate.hosts.topics.message_index import Log
from quorate.hosts.topics.publisher import Publisher
from quorate.hosts.topics.rows import Row
from quorate.hosts.topics.unsequenced import UnsequencedMessages
from quorate.hosts.topics.watch import Reader


class ShortCursor(Reader):
    """A cursor omits the messages that were read before they had a position."""

    @property
    def cursor(self) -> str:
        return super().cursor.partition(".")[0]


class SkippingReader(Reader):
    """A watch with a pattern jumps to the end of the log after its first message."""

    def _next_placed(self, log: Log) -> Row | None:
        row = super()._next_placed(log)
        if self.pattern.literal_prefix:
            self.position = max(self.position, log.last)
        return row


class ForgottenMessages(UnsequencedMessages):
    """A starting host ignores pending messages in its store, and those of other hosts."""

    def on_stores_opened(self) -> None:
        return None


class PrematureAckMember(Member):
    """A message counts as done when its consumer leaves the loop."""

    def leave(self) -> None:
        self.finish()


class UncommittedPublisher(Publisher):
    """A message is published immediately, even if its turn is rolled back."""

    def _open_turn(self) -> None:
        return None


SHORT: dict[str, Any] = {"seconds": 1.0, "hosts": 3}
KILLS: dict[str, Any] = {"seconds": 3.0, "hosts": 3, "kinds": ("kill",), "per_s": 3.0}


_mutant = partial(mutant, "topics")

MUTANTS = (
    _mutant("topic-cursor-too-short", (topics, "Reader", ShortCursor), world=SHORT),
    _mutant(
        "topic-watch-skips",
        (topics, "Reader", SkippingReader),
        world=SHORT,
        live=LiveTest("a watch jumps to the end", "topics", "none", ("missed what",)),
    ),
    _mutant(
        "topic-forgotten-at-start", (topics, "UnsequencedMessages", ForgottenMessages), world=KILLS
    ),
    _mutant(
        "topic-done-when-left",
        (topics, "Member", PrematureAckMember),
        world=SHORT,
        live=LiveTest(
            "a message that its consumer abandons counts as done",
            "topics",
            "none",
            ("never processed",),
        ),
    ),
    _mutant(
        "topic-before-the-commit",
        (topics, "Publisher", UncommittedPublisher),
        world=SHORT,
        live=LiveTest("a turn publishes before it commits", "topics", "none", ("rolled",)),
    ),
    _mutant("topic-settled-later", (components, "DurableMessages", NonAtomicMessages), world=KILLS),
)
