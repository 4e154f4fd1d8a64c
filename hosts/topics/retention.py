"""Drops the oldest messages of a topic by count, size and age. It runs on the leader.

Invariants: a message is deleted in a transaction that leaves the topic's floor at or after it, once
every consumer group that missed it has been notified. No message is deleted before it has been
routed to its handlers, except by a purge. A default limit skips the unfinished messages
(`backlog.py`), which stay below the floor. A pack that is dropped in part is rewritten.
"""

import asyncio
import math
from bisect import bisect_right
from collections import Counter
from dataclasses import dataclass
from itertools import chain, islice
from operator import attrgetter
from typing import Final, cast

from quorate.core.machine.patterns import Pattern
from quorate.core.telemetry.usage_warnings import warn_once
from quorate.hosts.agents.model.transactions import same_revision
from quorate.hosts.topics import rows
from quorate.hosts.topics.background import ROUND_STEPS, BackgroundWork, ConditionalWrite, Step
from quorate.hosts.topics.backlog import (
    WARNING_SHARE,
    Backlogs,
    MeasuredBacklog,
    default_limits,
    is_protected,
)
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
            self._background.soon(self._backlogs.check, topic)

    async def _trim(self, topic: str) -> None:
        async with self._trimming:
            await asyncio.sleep(0)  # many topics may be due at once
            self._grown_bytes.pop(topic, None)
            if self._group.leads:
                await self._trim_once(topic)

    async def _trim_once(self, topic: str) -> None:
        measured = await self._backlogs.measure(topic)
        if not self._group.leads:
            return
        log = measured.log
        if not log.entries:
            self._router.forget_topic(topic)
        over, due_ms = self._over(topic, measured)
        going = over and over[: bisect_right(over, self._router.routed(topic, log), key=_POSITION)]
        for name in await self.drop(topic, log, going):
            what = f"topic {topic!r} dropped messages that group {name!r} had not read"
            remedy = (
                "Add consumers, raise the topic's `ttl`, `messages_max` or `bytes_max`, or delete "
                "an unused group with `forget`."
            )
            warn_once(what, f"{what}. {remedy}")
            self._group.failures.deleted(what, remedy, self._group.clock.monotonic())
        await self._backlogs.record(topic, measured)
        now_ms = self._background.now_ms()
        old_at_ms = (at_ms + rows.KEPT["ttl"] * 1000 for at_ms, _ in measured.oldest.values())
        due_ms = min((due_ms, *(at_ms for at_ms in old_at_ms if at_ms > now_ms)))
        if len(going) == ROUND_STEPS:
            self._background.soon(self._trim, topic)
        elif log.entries or measured.oldest:
            # Before command version 13, no change of a row shows that the switch has made room.
            is_pinned = measured.keep_from < math.inf and measured.backlog.share >= WARNING_SHARE
            wait_s = min(max((due_ms - now_ms) / 1000, CHECK_S), CHECK_MAX_S)
            self._background.within(CHECK_S if over or is_pinned else wait_s, self._trim, topic)

    async def drop(self, topic: str, log: Log, going: list[Entry]) -> list[str]:
        """Make one attempt to drop some entries of a log. Any host can do this.

        Returns:
            The names of the consumer groups that had not read them all.
        """
        if not going:
            return []
        machine = self._group.machine
        # A group that is created from here on is not notified, so nothing is dropped then.
        newest = rows.key_of(rows.NEWEST_GROUP, topic)
        same_groups = [rows.still(newest, rows.get(machine, newest))]
        floor = log.floor
        ends = dict(zip(map(_KEY, going), map(_POSITION, going), strict=True))
        positions = set(map(_POSITION, going))
        start = log.count_to(going[0].position - rows.SLOTS)
        staying: dict[str, list[int]] = {}
        for entry in log.entries[start : log.count_to(going[-1].position + rows.SLOTS)]:
            if entry.key in ends and entry.position not in positions:
                staying.setdefault(entry.key, []).append(entry.position % rows.SLOTS)
        steps: list[Step] = []
        for key, position in ends.items():
            write = rows.delete(key)
            if key in staying and (record := machine.kv_get(key, rows.NAMESPACE)):
                rest = cast("rows.Pack", rows.read_stored(record.value)).with_only(staying[key])
                # Below the floor, the floor does not show that another host has dropped the pack.
                unchanged = same_revision(record, rows.NAMESPACE)
                write = ConditionalWrite(unchanged, rows.put_message(rest, key.rpartition("*")[2]))
            steps.append((max(floor, position), [write]))
        names = await self._tell_groups(topic, going)
        await self._background.advance(
            rows.key_of(rows.FLOOR, topic), floor or None, steps, same_groups
        )
        return names

    def _over(self, topic: str, measured: MeasuredBacklog) -> tuple[list[Entry], float]:
        """Return the first entries that the limits drop, and when the next one expires."""
        log = measured.log
        options = rows.options_of(self._group.machine, topic)
        defaults = default_limits(self._group.machine, topic)
        forced = self._count_over(log, options | dict.fromkeys(defaults, math.inf), ROUND_STEPS)
        enough = ROUND_STEPS + len(measured.unread) + len(measured.claimed)
        count = self._count_over(log, options, enough)
        finished = (
            entry
            for entry in islice(log.entries, forced, count)
            if entry.position not in measured.unread
            and entry.position not in measured.claimed
            and entry.position < measured.keep_from
        )
        over = list(islice(chain(islice(log.entries, forced), finished), ROUND_STEPS))
        is_last = count in (enough, len(log.entries))
        return over, math.inf if is_last else log.entries[count].at_ms + options["ttl"] * 1000

    def _count_over(self, log: Log, options: dict[str, float], enough: int) -> int:
        """Return how many of the first entries exceed a limit, or at least `enough`."""
        since_ms = self._background.now_ms() - options["ttl"] * 1000
        excess = len(log.entries) - options["messages_max"]
        excess_bytes = log.size_bytes - options["bytes_max"]
        count = 0
        for entry in islice(log.entries, enough):
            if count >= excess and excess_bytes <= 0 and entry.at_ms > since_ms:
                break
            count += 1
            excess_bytes -= entry.size_bytes
        return count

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
