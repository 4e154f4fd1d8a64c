"""Measures how much of a topic's default size limits its unread messages fill.

Those limits keep what a consumer group has not read, so a full topic refuses publishes instead. The
leader records a large backlog in a row. Only then does a publisher measure it again, so the row may
be out of date.
"""

import asyncio
import math
from operator import attrgetter
from typing import Final, NamedTuple

from quorate.core.errors import Overloaded
from quorate.core.machine.machine import Machine
from quorate.core.machine.patterns import Pattern
from quorate.core.values import codec
from quorate.hosts.topics import dead_letters, rows
from quorate.hosts.topics.background import BackgroundWork
from quorate.hosts.topics.message_index import Log, Logs
from quorate.hosts.topics.subject_index import SubjectIndex

WARNING_SHARE: Final = 0.5
FULL_SHARE: Final = 1
WEAK_FULL_SHARE: Final = 2
"""A weak publish is meant to succeed, so it is refused only at this multiple of a limit."""
_SIZE: Final = attrgetter("size_bytes")


class Backlog(NamedTuple):
    """The messages from the oldest unread one on."""

    share: float = 0.0
    """The share of a default limit that they fill."""
    group: str = ""
    """A group that has not read the first of them."""
    position: float = math.inf


def default_limits(machine: Machine, topic: str) -> dict[str, float]:
    """Return the size limits that keep unread messages, because no program has set them."""
    if topic == rows.OWN_TOPIC:
        return {}
    names = ("messages_max", "bytes_max")
    unset = (name for name in names if not rows.get(machine, rows.key_of(rows.OPTION, topic, name)))
    return {name: rows.KEPT[name] for name in unset}


def is_protected(machine: Machine, group_key: str, position: int) -> bool:
    """Return False for a group that fell behind under command version 11 and has not read since."""
    missed_key = rows.MISSED + group_key[1:]
    is_behind = position < rows.get(machine, missed_key, 0)
    return not is_behind or rows.get(machine, rows.key_of(missed_key, rows.PROTECTED), False)


def remedy(topic: str, group: str) -> str:
    """Say how to make room in a topic."""
    return (
        f"Add consumers, or remove the group with `await topic.forget({group!r})` or `quorate "
        f"topic forget`. If you set `messages_max` and `bytes_max`, topic {topic!r} drops unread "
        "messages instead."
    )


def recorded(machine: Machine, limit: int) -> dict[str, Backlog]:
    """Return the first `limit` backlogs that the leader has recorded, by topic."""
    page = machine.kv_range(prefix=rows.key_of(rows.BACKLOG, ""), ns=rows.NAMESPACE, limit=limit)
    return {row.key.partition("*")[2]: Backlog(*codec.loads(row.value)) for row in page}


def _share(log: Log, limits: dict[str, float], first: int) -> float:
    """Return the share of a limit that the entries from the index `first` on fill."""
    size_bytes = sum(map(_SIZE, log.entries[first:])) if first else log.size_bytes
    used = {"messages_max": len(log.entries) - first, "bytes_max": size_bytes}
    return max((used[name] / limit for name, limit in limits.items()), default=0.0)


class Backlogs:
    """Measures backlogs from this host's copy of the Raft group."""

    def __init__(self, background: BackgroundWork, logs: Logs) -> None:
        self._background = background
        self._logs = logs
        self._group = background.group

    async def record(self, topic: str) -> Backlog:
        """Measure the backlog, and update its row when it crosses a multiple of half a limit."""
        backlog = await self._measure(topic)
        key = rows.key_of(rows.BACKLOG, topic)
        share = min(backlog.share // WARNING_SHARE * WARNING_SHARE, WEAK_FULL_SHARE)
        row = [share, backlog.group] if share else None
        if row != rows.get(self._group.machine, key):
            await self._background.write([], [rows.put(key, row) if row else rows.delete(key)])
        return backlog

    async def refuse_if_full(self, topic: str, until: float, *, is_strong: bool) -> None:
        """Raise `Overloaded` if unread messages fill the topic."""
        group = self._group
        full = FULL_SHARE if is_strong else WEAK_FULL_SHARE
        if rows.get(group.machine, rows.key_of(rows.BACKLOG, topic), [0])[0] < full:
            return
        if is_strong:
            await group.read_point("linearizable", max(0.0, until - group.clock.monotonic()))
        if (backlog := await self._measure(topic)).share >= full:
            raise Overloaded(
                f"topic {topic!r} is full of messages that group {backlog.group!r} has not read, "
                f"so nothing was published. {remedy(topic, backlog.group)}"
            )

    async def _measure(self, topic: str) -> Backlog:
        """Return the backlog, or an empty one for a topic that is far below its limits."""
        log = await self._logs.of(topic)
        limits = default_limits(self._group.machine, topic)
        if _share(log, limits, 0) < WARNING_SHARE:
            return Backlog()
        newest = rows.get(self._group.machine, rows.key_of(rows.NEWEST_GROUP, topic))
        groups: SubjectIndex[tuple[int, str]] = SubjectIndex()
        firsts: dict[str, int] = {}
        async for key, (name, pattern, position, *_) in rows.scan(self._group, rows.GROUP, topic):
            if is_protected(self._group.machine, key, position):
                firsts[key] = await self._first_claim(key, log.floor) or position + 1
                groups.add(Pattern(pattern), (firsts[key], name))
        # The same groups never need an earlier message again, so no entry is searched twice.
        known = newest, *firsts
        read = log.read_by[1] if log.read_by[0] == known else 0
        read = max(read, min(firsts.values(), default=log.last + 1) - 1)
        while page := list((log := await self._logs.of(topic)).after(read)):
            for entry in page:
                for first, name in groups.of(entry.subject):
                    if first <= entry.position:
                        log.read_by = known, read
                        return Backlog(
                            _share(log, limits, log.count_to(read)), name, entry.position
                        )
                read = entry.position
            await asyncio.sleep(0)
        log.read_by = known, read
        return Backlog()

    async def _first_claim(self, group_key: str, floor: int) -> int:
        """Return the position of the group's first unfinished message that has no copy, or 0."""
        async for key, _ in rows.scan(self._group, rows.CLAIM + group_key[1:]):
            position = int(key.rpartition("*")[2], 16)
            if position > floor and dead_letters.copy_of(self._group.machine, key) is None:
                return position
        return 0
