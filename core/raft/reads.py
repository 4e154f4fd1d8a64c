"""ReadIndex: linearizable reads without a log entry (Ongaro's dissertation, section 6.4).

A read gets the commit index at the start of its round. It is answered only after a majority has
confirmed this leader's term, in reply to a message sent after the read arrived. One round serves
all waiting reads.
"""

import heapq
from collections import deque
from collections.abc import Callable
from itertools import count
from typing import Any

ReadDone = Callable[[int | None], None]
"""Called with the read point, or None when the leadership was lost before it was confirmed."""


class ReadRounds:
    """The leader's reads that wait for confirmation."""

    def __init__(self) -> None:
        self.round = 0
        self.answers = 0
        """How often a follower has confirmed a round that was new to it."""
        self.gathering: list[ReadDone] = []
        self.waiting: deque[tuple[int, int, list[ReadDone], int, float]] = deque()
        """(round, read point, reads, `answers` at its start, start) of each unconfirmed round."""

    def ask(self, done: ReadDone) -> None:
        """A read arrived; it joins the next round."""
        self.gathering.append(done)

    def may_have_answers(self, count: int) -> bool:
        """Return whether `count` followers can have confirmed a waiting round.

        This spares the leader a pass over all voters for each acknowledgement.
        """
        return bool(self.waiting) and self.answers - self.waiting[0][3] >= count

    @property
    def waiting_since(self) -> float:
        """When the oldest unconfirmed round began. There must be one."""
        return self.waiting[0][4]

    def start_round(self, commit_index: int, now: float) -> None:
        """Start a round for the gathered reads. All later append messages must carry its number."""
        self.round += 1
        self.waiting.append((self.round, commit_index, self.gathering, self.answers, now))
        self.gathering = []

    def confirm(self, confirmed_round: int) -> list[tuple[int, list[ReadDone]]]:
        """Return (read point, reads) for the rounds up to the one that a majority has confirmed."""
        answered: list[tuple[int, list[ReadDone]]] = []
        while self.waiting and self.waiting[0][0] <= confirmed_round:
            _, index, reads, _, _ = self.waiting.popleft()
            answered.append((index, reads))
        return answered

    def abandon(self) -> list[ReadDone]:
        """Remove and return all reads, because the leadership was lost."""
        lost = [done for _, _, reads, _, _ in self.waiting for done in reads] + self.gathering
        self.waiting.clear()
        self.gathering = []
        return lost


class ReadPoints:
    """Confirmed reads that wait until this host has applied their read point."""

    def __init__(self) -> None:
        self.waiting: list[tuple[int, int, Callable[..., Any]]] = []
        self._order = count()

    def wait(self, index: int, done: Callable[..., Any]) -> None:
        heapq.heappush(self.waiting, (index, next(self._order), done))

    def reached(self, applied_index: int) -> list[Callable[..., Any]]:
        """Remove and return the reads whose point has been applied, lowest point first."""
        ready: list[Callable[..., Any]] = []
        while self.waiting and self.waiting[0][0] <= applied_index:
            ready.append(heapq.heappop(self.waiting)[2])
        return ready
