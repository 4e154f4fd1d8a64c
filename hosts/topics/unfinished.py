"""Finds the messages of a topic that are unfinished, for consumer groups and for handlers.

A message counts once, however many groups or agents need it.
"""

import asyncio
import math
import re
from collections import Counter, deque
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from quorate.core.coordination.key_pages import key_pages
from quorate.core.group.group import Group
from quorate.core.machine.patterns import Pattern
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.hosts.agents.model.durable_message import line_of, read_message
from quorate.hosts.topics import rows
from quorate.hosts.topics.message_index import Log
from quorate.hosts.topics.subject_index import SubjectIndex

ROUTED_KEY: Final = re.compile(r"([^*]+)\*t([0-9a-f]{16})\*([0-9a-f]{16})[0-9a-f]{16}")
"""The agent, the topic's ID and the position in the key of a tell that `routing.py` has written."""
SCANNED_ROWS_PER_S: Final = 20_000
SCANNED_BYTES_PER_S: Final = 64 << 20
"""These limit the average cost of repeated scans."""


class UnreadMessages:
    """The messages of a log that one of a fixed set of consumer groups has not been handed yet.

    Args:
        patterns: The patterns of the groups.
        first: A position up to which every group has been handed its messages.
    """

    def __init__(self, patterns: Collection[str], first: int) -> None:
        self._patterns: SubjectIndex[str] = SubjectIndex()
        for pattern in patterns:
            self._patterns.add(Pattern(pattern), pattern)
        self._searched = first
        self.sizes: dict[int, int] = {}
        """Position -> bytes."""
        self.positions: dict[tuple[str, ...], deque[int]] = {}
        """The positions in order, by the patterns that match them."""
        self.size_bytes: Counter[tuple[str, ...]] = Counter()

    def search_page(self, log: Log) -> bool:
        """Add the next entries of the log, and return whether more follow."""
        for entry in log.after(self._searched):
            self._searched = entry.position
            if patterns := tuple(self._patterns.of(entry.subject)):
                self.sizes[entry.position] = entry.size_bytes
                self.positions.setdefault(patterns, deque()).append(entry.position)
                self.size_bytes[patterns] += entry.size_bytes
        return log.count_to(self._searched) < len(log.entries)

    def remove_read(self, log: Log, handed_out: Mapping[str, int]) -> None:
        """Remove the messages that all their groups have been handed, or that were dropped.

        Args:
            log: The topic's index.
            handed_out: The position of the slowest group, by pattern.
        """
        # Unread messages are dropped only from the beginning of the log.
        dropped = log.entries[0].position - 1 if log.entries else log.last
        for patterns, positions in list(self.positions.items()):
            read = max(dropped, min(map(handed_out.__getitem__, patterns)))
            while positions and positions[0] <= read:
                self.size_bytes[patterns] -= self.sizes.pop(positions.popleft())
            if not positions:
                del self.positions[patterns], self.size_bytes[patterns]


class RoutedBacklog(NamedTuple):
    """The size of some messages, and an agent that has one of them."""

    messages: int = 0
    size_bytes: int = 0
    agent: str = ""
    oldest: tuple[float, str] = (math.inf, "")
    """When the oldest one that is not a dead letter was routed, and its agent."""


class RoutedMessages:
    """The messages that wait for handlers in agents or are their dead letters, on the leader.

    The state machine reports no event for a handled tell, so only a scan finds the true numbers.
    What was routed since the last scan gives an upper bound, which makes scans rare.
    """

    def __init__(self, group: Group) -> None:
        self._group = group
        self._scanned: dict[str, RoutedBacklog] | None = None
        """By the ID of the topic."""
        self._added: dict[str, RoutedBacklog] = {}
        self._next_scan_at = 0.0
        self._scanning = asyncio.Lock()
        self._term = 0

    def add(self, topic: str, size_bytes: int) -> None:
        """Count a message that is being routed."""
        before = self._added.get(topic, RoutedBacklog())
        self._added[topic] = RoutedBacklog(
            before.messages + 1,
            before.size_bytes + size_bytes,
            oldest=min(before.oldest, (self._group.time.now_ms(), "")),
        )

    def upper_bound(self, topic: str) -> RoutedBacklog | None:
        """Return the most that a topic can have, or None if another leader may have added some."""
        if self._scanned is None or self._term != self._group.term:
            return None
        scanned = self._scanned.get(rows.id_of(topic), RoutedBacklog())
        added = self._added.get(topic, RoutedBacklog())
        return RoutedBacklog(
            scanned.messages + added.messages,
            scanned.size_bytes + added.size_bytes,
            oldest=min(scanned.oldest, added.oldest),
        )

    async def scan(self, topic: str) -> RoutedBacklog:
        """Return what a topic has, according to a recent scan."""
        now = self._group.clock.monotonic
        async with self._scanning:
            if (
                self._scanned is None
                or self._term != self._group.term
                or now() >= self._next_scan_at
            ):
                self._scanned = None
                # The scan misses a message that is not committed yet, so its age stays bounded.
                unsure = RoutedBacklog(oldest=(self._group.time.now_ms(), ""))
                self._added = {
                    name: unsure for name, added in self._added.items() if added.messages
                }
                self._term = self._group.term
                self._scanned, pause_s = await self._scan()
                self._next_scan_at = now() + pause_s
            return self._scanned.get(rows.id_of(topic), RoutedBacklog())

    async def _scan(self) -> tuple[dict[str, RoutedBacklog], float]:
        """Return the usage of all topics, and how long the next scan must wait."""
        sizes: dict[str, dict[str, int]] = {}  # the ID of a topic -> position -> bytes
        agents: dict[str, str] = {}
        oldest: dict[str, tuple[float, str]] = {}
        dated_line = ""  # only the first message that waits in a line is decoded
        pause_s = 0.0
        async for page in key_pages(self._group.machine, AGENT_MESSAGES, "", rows.SCAN_ROWS):
            for record in page:
                pause_s += 1 / SCANNED_ROWS_PER_S + len(record.value) / SCANNED_BYTES_PER_S
                if match := ROUTED_KEY.fullmatch(record.key):
                    agent, id_, position = match.groups()
                    sizes.setdefault(id_, {})[position] = len(record.value)
                    agents.setdefault(id_, agent)
                    line = line_of(record.key)
                    message = None if line == dated_line else read_message(record.value)
                    if message and not message.why:
                        dated_line = line
                        first = message.at_ms, agent
                        oldest[id_] = min(oldest.get(id_, first), first)
        usage = {
            id_: RoutedBacklog(
                len(of), sum(of.values()), agents[id_], oldest.get(id_, RoutedBacklog().oldest)
            )
            for id_, of in sizes.items()
        }
        return usage, pause_s
