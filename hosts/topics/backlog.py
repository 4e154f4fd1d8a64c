"""Measures how much of a topic's default limits its unfinished messages fill.

Those limits keep what a consumer group or a handler has not finished, so a full topic refuses
publishes instead. The leader records a large backlog in a row. Only then does a publisher measure
it again, so the row may be out of date. Another row names those who have old messages.
"""

import asyncio
import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any, Final, Literal, NamedTuple
from weakref import WeakKeyDictionary

from quorate.core.errors import Overloaded
from quorate.core.machine.machine import Machine
from quorate.core.values import codec
from quorate.core.version import CALL_RULES_VERSION
from quorate.hosts.agents.model import durable_message
from quorate.hosts.topics import dead_letters, rows
from quorate.hosts.topics.background import BackgroundWork
from quorate.hosts.topics.group_index import GroupIndex
from quorate.hosts.topics.message_index import CHECK_ENTRIES, Log, Logs
from quorate.hosts.topics.unfinished import RoutedBacklog, RoutedMessages, UnreadMessages

WARNING_SHARE: Final = 0.5
FULL_SHARE: Final = 1
WEAK_FULL_SHARE: Final = 2
"""A weak publish is meant to succeed, so it is refused only at this multiple of a limit."""
ROUTED_CHECK_S: Final = 1.0
EARLY_S: Final = 1.0
"""A topic is measured this long before its oldest message expires."""
_SIZE: Final = attrgetter("size_bytes")

Cause = Literal["unread", "dead", "routed"]


class Backlog(NamedTuple):
    """The unfinished messages of one kind."""

    share: float = 0.0
    """The share of a limit that they fill."""
    owner: str = ""
    """The consumer group that has most of them, or an agent that has one."""
    cause: Cause = "unread"

    @property
    def text(self) -> str:
        return {
            "unread": f"messages that group {self.owner!r} has not read",
            "dead": f"dead letters of group {self.owner!r}",
            "routed": f"messages that agents such as {self.owner!r} have not handled",
        }[self.cause]

    @property
    def remedy(self) -> str:
        forget = f"`await topic.forget({self.owner!r})` or `quorate topic forget`"
        return {
            "unread": f"Add consumers, remove the group with {forget}, or delete all messages with "
            "`quorate topic purge`. A `ttl`, `messages_max` or `bytes_max` that you set drops "
            "unread messages.",
            "dead": "List them with `quorate topic dead-letters`, and use `quorate topic retry` or "
            f"`quorate topic discard`. To remove the group with all of them, use {forget}.",
            "routed": "Find out why the handlers are slow, or delete all messages with `quorate "
            "topic purge`. Retry or discard the dead letters in `agents.dead_letters()`. For more "
            "room, raise `messages_max` and `bytes_max`.",
        }[self.cause]


@dataclass
class MeasuredBacklog:
    """What a topic's consumers have not finished. It is valid until the next `await`."""

    log: Log
    backlog: Backlog = field(default_factory=Backlog)
    """The kind that is closest to its limit."""
    unread: dict[int, int] = field(default_factory=dict[int, int])
    claimed: dict[int, int] = field(default_factory=dict[int, int])
    """Like `unread`, position -> bytes. No message is in both."""
    keep_from: float = math.inf
    """The default limits keep every message from this position on, finished or not."""
    oldest: dict[Cause, tuple[float, str]] = field(default_factory=dict[Cause, tuple[float, str]])
    """When the oldest message of each kind was published or dead-lettered, and its owner."""


@dataclass(frozen=True, order=True)
class _Group:
    """A consumer group. The slowest sorts first."""

    position: int
    name: str
    claims_key: str
    index: GroupIndex = field(compare=False)


class _GroupBacklog(NamedTuple):
    """Some unfinished messages of one group."""

    share: float
    first: int
    group: _Group


@dataclass
class _Cache:
    """What the last measurement of a log has found."""

    handed_out: dict[str, int]
    """The position of the slowest group, by pattern."""
    unread: UnreadMessages
    claimed: dict[int, int] = field(default_factory=dict[int, int])


def _has_advanced(cache: _Cache, handed_out: dict[str, int]) -> bool:
    """Return whether the patterns are the same, and none of their positions has gone back."""
    before = cache.handed_out
    return before.keys() == handed_out.keys() and all(
        position >= before[pattern] for pattern, position in handed_out.items()
    )


def default_limits(machine: Machine, topic: str) -> dict[str, float]:
    """Return the limits that keep unfinished messages, because no program has set them."""
    if topic == rows.OWN_TOPIC:
        return {}
    return {
        name: limit
        for name, limit in rows.KEPT.items()
        if not rows.get(machine, rows.key_of(rows.OPTION, topic, name))
    }


def is_protected(machine: Machine, group_key: str, position: int) -> bool:
    """Return False for a group that fell behind under command version 11 and has not read since."""
    missed_key = rows.MISSED + group_key[1:]
    is_behind = position < rows.get(machine, missed_key, 0)
    return not is_behind or rows.get(machine, rows.key_of(missed_key, rows.PROTECTED), False)


def _first_rows(machine: Machine, kind: str, limit: int) -> Iterator[tuple[str, Any]]:
    for row in machine.kv_range(prefix=rows.key_of(kind, ""), ns=rows.NAMESPACE, limit=limit):
        yield row.key.partition("*")[2], codec.loads(row.value)


def recorded(machine: Machine, limit: int) -> dict[str, Backlog]:
    """Return the first `limit` large backlogs that the leader has recorded, by topic."""
    return {topic: Backlog(*row) for topic, row in _first_rows(machine, rows.BACKLOG, limit)}


def recorded_old(machine: Machine, limit: int) -> list[tuple[str, Backlog]]:
    """Return the backlogs that are older than the default `ttl`, for the first `limit` topics."""
    return [
        (topic, Backlog(0, group, cause))
        for topic, row in _first_rows(machine, rows.OLD, limit)
        for cause, group in row
    ]


def _share(limits: Mapping[str, float], count: int, size_bytes: int) -> float:
    by_count = count / limits.get("messages_max", math.inf)
    return max(by_count, size_bytes / limits.get("bytes_max", math.inf))


class Backlogs:
    """Measures backlogs from this host's copy of the Raft group."""

    def __init__(self, background: BackgroundWork, logs: Logs) -> None:
        self._background = background
        self._logs = logs
        self._group = background.group
        self._caches: WeakKeyDictionary[Log, _Cache] = WeakKeyDictionary()
        self.routed = RoutedMessages(self._group)

    async def check(self, topic: str) -> None:
        """Measure a topic and record the result, if this host leads."""
        if self._group.leads:
            await self.record(topic, await self.measure(topic))

    async def record(self, topic: str, measured: MeasuredBacklog) -> None:
        """Update the rows when a backlog crosses a multiple of half a limit, or becomes old."""
        machine = self._group.machine
        since_ms = self._background.now_ms() - rows.KEPT["ttl"] * 1000
        routed = await self._routed_backlog(topic, measured, since_ms)
        share, owner, cause = max(measured.backlog, routed)
        share = min(share // WARNING_SHARE * WARNING_SHARE, WEAK_FULL_SHARE)
        wanted: dict[str, list[Any]] = {rows.BACKLOG: [share, owner, cause] if share else []}
        if machine.command_version >= CALL_RULES_VERSION:  # an older leader would leave the row
            oldest = measured.oldest.items()
            wanted[rows.OLD] = [[kind, name] for kind, (at_ms, name) in oldest if at_ms <= since_ms]
        for kind, row in wanted.items():
            if row != rows.get(machine, key := rows.key_of(kind, topic), []):
                await self._background.write([], [rows.put(key, row) if row else rows.delete(key)])

    async def refuse_if_full(self, topic: str, until: float, *, is_strong: bool) -> None:
        """Raise `Overloaded` if unfinished messages fill the topic."""
        group = self._group
        full = FULL_SHARE if is_strong else WEAK_FULL_SHARE
        key = rows.key_of(rows.BACKLOG, topic)
        if rows.get(group.machine, key, [0])[0] < full:
            return
        if is_strong:
            await group.read_point("linearizable", max(0.0, until - group.clock.monotonic()))
        backlog = Backlog(*rows.get(group.machine, key, ()))
        if backlog.cause != "routed":  # only the leader can measure that
            backlog = (await self.measure(topic)).backlog
        if backlog.share >= full:
            raise Overloaded(
                f"topic {topic!r} is full of {backlog.text}, so nothing was published. "
                + backlog.remedy
            )

    def _has(self, kind: str, topic: str) -> bool:
        prefix = rows.key_of(kind, topic, "")
        return bool(self._group.machine.kv_range(prefix=prefix, ns=rows.NAMESPACE, limit=1))

    async def _routed_backlog(
        self, topic: str, measured: MeasuredBacklog, since_ms: float
    ) -> Backlog:
        """Return the backlog of the handlers, and add their oldest message to `measured`.

        No limit drops that backlog, so a small one does not apply.
        """
        if topic == rows.OWN_TOPIC or not self._has(rows.HANDLER, topic):
            return Backlog()
        options = rows.options_of(self._group.machine, topic)
        limits = {name: max(limit, options[name]) for name, limit in rows.KEPT.items()}

        def small_bound() -> RoutedBacklog | None:
            bound = self.routed.upper_bound(topic)
            is_recent = bound is not None and bound.oldest[0] > since_ms
            return (
                bound
                if bound and is_recent and _share(limits, *bound[:2]) < WARNING_SHARE
                else None
            )

        backlog = Backlog()
        if (usage := small_bound()) is None:
            scanned = await self.routed.scan(topic)
            if (usage := small_bound()) is None:
                self._background.within(ROUTED_CHECK_S, self.check, topic)
                usage = scanned
                backlog = Backlog(_share(limits, *usage[:2]), usage.agent, "routed")
        if usage.oldest[0] < math.inf:
            measured.oldest["routed"] = usage.oldest
        return backlog

    async def measure(self, topic: str) -> MeasuredBacklog:
        """Find what the consumer groups need. Skip that for a topic far below its limits."""
        log = await self._logs.of(topic)
        limits = default_limits(self._group.machine, topic)
        since_ms = self._background.now_ms() + (EARLY_S - limits.get("ttl", math.inf)) * 1000
        is_near = _share(limits, len(log.entries), log.size_bytes) >= WARNING_SHARE
        is_old = bool(log.entries) and log.entries[0].at_ms <= since_ms
        if topic == rows.OWN_TOPIC or not (is_near or is_old or self._has(rows.COPY, topic)):
            self._caches.pop(log, None)
            return MeasuredBacklog(log, keep_from=0)
        while True:
            if measured := await self._try_measure(topic):
                return measured
            await asyncio.sleep(0)

    async def _try_measure(self, topic: str) -> MeasuredBacklog | None:
        """Do a bounded part of the search. Return None if it is not complete."""
        machine = self._group.machine
        newest_key = rows.key_of(rows.NEWEST_GROUP, topic)
        newest = rows.get(machine, newest_key)
        ids: list[str] = []
        async for key, _ in rows.scan(self._group, rows.GROUP, topic):
            ids.append(key.rpartition("*")[2])
            await self._logs.with_group(topic, ids[-1])
        log = await self._logs.of(topic)
        # Nothing is awaited from here on, so no message can slip between a position and a claim.
        if rows.get(machine, newest_key) != newest:
            return None
        groups: list[_Group] = []
        slowest: dict[str, _Group] = {}  # by pattern
        for id_ in ids:
            row = rows.get(machine, key := rows.key_of(rows.GROUP, topic, id_))
            index = self._logs.groups.get((topic, id_))
            if row is None or index is None or not index.is_complete:
                return None
            name, pattern, position, *_ = row
            groups.append(group := _Group(position, name, rows.CLAIM + key[1:], index))
            if is_protected(machine, key, position):
                slowest[pattern] = min(slowest.get(pattern, group), group)
        handed_out = {pattern: group.position for pattern, group in slowest.items()}
        cache = self._caches.get(log)
        # A group that is new, or protected again, may need messages that were passed over.
        if cache is None or not _has_advanced(cache, handed_out):
            unread = UnreadMessages(handed_out, min(handed_out.values(), default=log.last))
            cache = self._caches[log] = _Cache(handed_out, unread)
        cache.handed_out = handed_out
        if cache.unread.search_page(log):
            return None
        cache.unread.remove_read(log, handed_out)
        if not self._update_claimed(log, cache, groups):
            return None
        measured = MeasuredBacklog(log, unread=cache.unread.sizes, claimed=cache.claimed)
        self._add_unread(topic, measured, cache.unread, groups, slowest)
        self._add_dead(topic, measured, groups)
        return measured

    def _copy(self, group: _Group, position: int) -> bytes | None:
        key = rows.key_of(group.claims_key, f"{position:016x}")
        return dead_letters.copy_of(self._group.machine, key)

    def _size_and_time(self, log: Log, group: _Group, position: int) -> tuple[int, int]:
        """Return the bytes and the time of a group's message, from the log or from its copy."""
        if entry := log.at(position):
            return entry.size_bytes, entry.at_ms
        if (data := self._copy(group, position)) is None:
            return 0, self._background.now_ms()  # the notice that messages were dropped
        row = rows.decode_row(data)
        return len(data), row.cluster_ms or row.at_ms

    def _update_claimed(self, log: Log, cache: _Cache, groups: list[_Group]) -> bool:
        """Look up the sizes of some new claims, and return whether all are known."""
        claimed = set[int]().union(*(group.index.claims for group in groups))
        claimed = claimed.difference(cache.unread.sizes)
        for position in cache.claimed.keys() - claimed:
            del cache.claimed[position]
        new = claimed.difference(cache.claimed)
        enough = len(cache.claimed) + CHECK_ENTRIES
        for group in groups:
            for position in group.index.claims.keys() & new:
                if len(cache.claimed) >= enough:
                    return False
                cache.claimed[position] = self._size_and_time(log, group, position)[0]
        return True

    def _add_unread(
        self,
        topic: str,
        measured: MeasuredBacklog,
        unread: UnreadMessages,
        groups: list[_Group],
        slowest: dict[str, _Group],
    ) -> None:
        """Add the backlog of the messages that are unread or claimed."""
        log = measured.log
        limits = default_limits(self._group.machine, topic)
        parts = [
            _GroupBacklog(
                _share(limits, len(positions), unread.size_bytes[patterns]),
                positions[0],
                min(slowest[pattern] for pattern in patterns),
            )
            for patterns, positions in unread.positions.items()
        ]
        firsts = [(part.first, part.group) for part in parts]
        for group in groups:
            if claims := group.index.claims:
                size_bytes = sum(filter(None, map(measured.claimed.get, claims)))
                parts.append(
                    _GroupBacklog(_share(limits, len(claims), size_bytes), min(claims), group)
                )
        if not parts:
            return
        if "ttl" in limits:
            measured.oldest["unread"] = min(
                (self._size_and_time(log, group, first)[1], group.name) for _, first, group in parts
            )
        if self._group.machine.command_version >= CALL_RULES_VERSION:
            count = len(measured.unread) + len(measured.claimed)
            size_bytes = unread.size_bytes.total() + sum(measured.claimed.values())
            measured.backlog = Backlog(_share(limits, count, size_bytes), max(parts).group.name)
            return
        # 0.5.0 skips every message below the floor, so the floor stays before the first one.
        measured.claimed = {}
        if firsts := [*firsts, *self._first_claims(log, groups)]:
            first, group = min(firsts)
            kept = log.entries[log.count_to(first - 1) :]
            measured.keep_from = first
            measured.backlog = Backlog(_share(limits, len(kept), sum(map(_SIZE, kept))), group.name)

    def _first_claims(self, log: Log, groups: list[_Group]) -> Iterator[tuple[int, _Group]]:
        """Yield the position of each group's first claim whose message is only in the log."""
        for group in groups:
            for position in sorted(group.index.claims):
                if log.at(position) and self._copy(group, position) is None:
                    yield position, group
                    break

    def _add_dead(self, topic: str, measured: MeasuredBacklog, groups: list[_Group]) -> None:
        """Add the dead letters, for which each group has a limit of its own."""
        set_bytes = rows.get(self._group.machine, rows.key_of(rows.OPTION, topic, "bytes_max"), 0)
        limit_bytes = max(durable_message.DEAD_BYTES_MAX, set_bytes)
        for group in groups:
            if group.index.dead:
                dead = Backlog(group.index.dead_bytes / limit_bytes, group.name, "dead")
                measured.backlog = max(measured.backlog, dead)
                oldest = min(group.index.dead_at_ms.values()), group.name
                measured.oldest["dead"] = min(measured.oldest.get("dead", oldest), oldest)
