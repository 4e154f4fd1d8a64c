"""Drops the oldest messages of a topic by count, size and age. It runs on the leader.

Invariants: a message is deleted in the transaction that moves the topic's floor past it, after
every consumer group that missed it has been notified. No message is deleted before it has been
routed to its handlers, except by a purge. A default size limit keeps the backlog (`backlog.py`).
A pack that is dropped in part is rewritten.
"""

import asyncio
import math
from bisect import bisect_right
from collections import Counter
from dataclasses import dataclass
from operator import attrgetter
from typing import Final, cast

from quorate.core.machine.patterns import Pattern
from quorate.core.telemetry.usage_warnings import warn_once
from quorate.hosts.topics import rows
from quorate.hosts.topics.background import ROUND_STEPS, BackgroundWork, Step
from quorate.hosts.topics.backlog import WARNING_SHARE, Backlogs, default_limits, is_protected
from quorate.hosts.topics.message_index import CHECK_ENTRIES, Entry, Log, Logs
from quorate.hosts.topics.routing import Router
from quorate.hosts.topics.subject_index import SubjectIndex

CHECK_S: Final = 1.0
CHECK_MAX_S: Final = 3600.0
"""Cluster time and this host's timers may drift apart."""
TOPICS_AT_ONCE: Final = 4
MEASURE_EVERY_BYTES: Final = 1 << 20
"""A fast publisher can exceed a limit by about this much before it is refused."""
_POSITION: Final = attrgetter("position")
_KEY: Final = attrgetter("key")
_SIZE: Final = attrgetter("size_bytes")


@dataclass(eq=False, repr=False)
class Retention:
    """Enforces the retention limits while this host leads."""

    _background: BackgroundWork
    _logs: Logs
    _router: Router
    _backlogs: Backlogs

    def __post_init__(self) -> None:
        self._grown_bytes: Counter[str] = Counter()
        self._group = self._background.group
        self._trimming = asyncio.Semaphore(TOPICS_AT_ONCE)

    def check_later(self, topic: str) -> None:
        self._background.within(CHECK_S, self._trim, topic)

    def on_grown(self, topic: str, size_bytes: int) -> None:
        """Measure the backlog of a topic that grows quickly, without waiting for the next check."""
        self._grown_bytes[topic] += size_bytes
        if self._grown_bytes[topic] >= MEASURE_EVERY_BYTES:
            del self._grown_bytes[topic]
            self._background.soon(self._backlogs.record, topic)

    async def _trim(self, topic: str) -> None:
        async with self._trimming:
            await asyncio.sleep(0)  # many topics may be due at once
            self._grown_bytes.pop(topic, None)
            if self._group.leads:
                await self._trim_once(topic)

    async def _trim_once(self, topic: str) -> None:
        last = (await self._logs.of(topic)).last
        backlog = await self._backlogs.record(topic)
        log = await self._logs.of(topic)
        if not self._group.leads or not log.entries:
            self._router.forget_topic(topic)
            return
        options = rows.options_of(self._group.machine, topic)
        over = self._over(log, options)
        if kept := default_limits(self._group.machine, topic):
            read = bisect_right(over, min(last, backlog.position - 1), key=_POSITION)
            over = over[: max(read, len(self._over(log, options | dict.fromkeys(kept, math.inf))))]
        due_s = (log.entries[0].at_ms - self._background.now_ms()) / 1000 + options["ttl"]
        going = over[: bisect_right(over, self._router.routed(topic, log), key=_POSITION)]
        for name in await self.drop(topic, log, going):
            what = f"topic {topic!r} dropped messages that group {name!r} had not read"
            remedy = (
                "Add consumers, raise the topic's `ttl`, `messages_max` or `bytes_max`, or delete "
                "an unused group with `forget`."
            )
            warn_once(what, f"{what}. {remedy}")
            self._group.failures.deleted(what, remedy, self._group.clock.monotonic())
        if len(going) == ROUND_STEPS:
            self._background.soon(self._trim, topic)
        else:
            is_urgent = over or backlog.share >= WARNING_SHARE
            wait_s = CHECK_S if is_urgent else min(max(due_s, CHECK_S), CHECK_MAX_S)
            self._background.within(wait_s, self._trim, topic)

    async def drop(self, topic: str, log: Log, going: list[Entry]) -> list[str]:
        """Make one attempt to drop the first entries of a log. Any host can do this.

        Returns:
            The names of the consumer groups that had not read them all.
        """
        if not going:
            return []
        # A group that is created from here on is not notified, so nothing is dropped then.
        newest = rows.key_of(rows.NEWEST_GROUP, topic)
        same_groups = [rows.still(newest, rows.get(self._group.machine, newest))]
        floor = log.floor
        last = going[-1]
        ends = dict(zip(map(_KEY, going), map(_POSITION, going), strict=True))
        steps: list[Step] = [(position, [rows.delete(key)]) for key, position in ends.items()]
        if (following := next(log.after(last.position), None)) and following.key == last.key:
            pack = cast("rows.Pack", log.stored(following))
            rest = pack.without_first(following.position % rows.SLOTS - pack.slot)
            steps[-1] = last.position, [rows.put_message(rest, last.key.rpartition("*")[2])]
        names = await self._tell_groups(topic, going)
        await self._background.advance(
            rows.key_of(rows.FLOOR, topic), floor or None, steps, same_groups
        )
        return names

    def _over(self, log: Log, options: dict[str, float]) -> list[Entry]:
        since_ms = self._background.now_ms() - options["ttl"] * 1000
        first = log.entries[:ROUND_STEPS]
        count = math.ceil(max(0, len(log.entries) - options["messages_max"]))
        excess_bytes = log.size_bytes - sum(map(_SIZE, first[:count])) - options["bytes_max"]
        for entry in first[count:]:
            if excess_bytes <= 0 and entry.at_ms > since_ms:
                break
            count += 1
            excess_bytes -= entry.size_bytes
        return first[:count]

    async def _tell_groups(self, topic: str, going: list[Entry]) -> list[str]:
        groups: SubjectIndex[tuple[str, int]] = SubjectIndex()
        names: dict[str, str] = {}
        machine = self._group.machine
        protected: set[str] = set()
        async for key, (name, pattern, position, *_) in rows.scan(self._group, rows.GROUP, topic):
            if position < going[-1].position:
                names[missed_key := rows.MISSED + key[1:]] = name
                groups.add(Pattern(pattern), (missed_key, position))
                if is_protected(machine, key, position):
                    protected.add(missed_key)
        missed: dict[str, int] = {}
        steps = 0
        for subject, last in {one.subject: one.position for one in going if groups}.items():
            for key, position in (found := groups.of(subject)):
                if position < last:
                    missed[key] = max(last, missed.get(key, 0))
            if (steps := steps + len(found)) >= CHECK_ENTRIES:
                steps = 0
                await asyncio.sleep(0)
        marks = (rows.key_of(key, rows.PROTECTED) for key in missed if key in protected)
        writes = [rows.put(mark, True) for mark in marks]
        writes += [rows.put(*one) for one in missed.items()]
        await self._background.write_all(writes)
        return [names[key] for key in missed]
