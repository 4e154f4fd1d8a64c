"""A mailbox with three priorities: high, normal and low.

To prevent starvation, a lower priority gets a turn after `IN_A_ROW` messages of the next higher
one. Messages of one priority keep their order. Iteration gives all messages in arrival order, for
forwarding.
"""

import heapq
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from quorate.hosts.agents.model.message import Message

IN_A_ROW: Final = 8
RANKS: Final = {"high": 0, "normal": 1, "low": 2}
NORMAL: Final = RANKS["normal"]


def rank_in(options: Mapping[str, Any] | None) -> int:
    """Return the priority in a message's options as a number. The lowest is served first."""
    return RANKS.get(options.get("priority", "normal"), NORMAL) if options else NORMAL


def rank_of(message: Message) -> int:
    return rank_in(message.options) if message.options else NORMAL


class PriorityMailbox(deque[Message]):
    """Replaces the plain mailbox when the first message with a priority arrives."""

    def __init__(self, messages: Iterable[Message] = ()) -> None:
        super().__init__()
        self._ranks: tuple[deque[tuple[int, Message]], ...] = (deque(), deque(), deque())
        self._passed = [0, 0, 0]
        """For each priority, how many messages of the next higher one have overtaken it."""
        self._came = 0
        for message in messages:
            self.append(message)

    def append(self, message: Message) -> None:
        self._came += 1
        self._ranks[rank_of(message)].append((self._came, message))

    def appendleft(self, message: Message) -> None:
        self._ranks[rank_of(message)].appendleft((0, message))

    def popleft(self) -> Message:
        waiting = [rank for rank, row in enumerate(self._ranks) if row]
        if not waiting:
            raise IndexError("an empty mailbox")
        chosen = waiting[0]
        for lower in waiting[1:]:
            if self._passed[lower] < IN_A_ROW:
                self._passed[lower] += 1
                break
            chosen = lower
        self._passed[chosen] = 0
        return self._ranks[chosen].popleft()[1]

    def remove(self, message: Message) -> None:
        row = self._ranks[rank_of(message)]
        for from_end, (_, waiting) in enumerate(reversed(row), start=1):
            if waiting is message:
                del row[-from_end]
                return
        raise ValueError("the message is not in the mailbox")

    def clear(self) -> None:
        for row in self._ranks:
            row.clear()

    def __iter__(self) -> Iterator[Message]:
        return (message for _, message in heapq.merge(*self._ranks, key=lambda entry: entry[0]))

    def __len__(self) -> int:
        return sum(map(len, self._ranks))
