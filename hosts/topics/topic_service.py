"""The operations behind `Topic`. `hosts/client/topics.py` has the same methods for a client."""

import asyncio
from collections.abc import Awaitable
from dataclasses import dataclass
from itertools import islice
from typing import Any

from quorate.consistency.store.receipts import Receipt
from quorate.core.calls.retry import OutcomeTracker, Retry
from quorate.core.coordination.kv import KV
from quorate.core.machine.patterns import Pattern
from quorate.core.system.clock import countdown
from quorate.hosts.agents.model.topic_messages import check_word
from quorate.hosts.topics import dead_letters, rows
from quorate.hosts.topics.dead_letters import Page as LetterPage
from quorate.hosts.topics.declarations import read_handler
from quorate.hosts.topics.members import Member
from quorate.hosts.topics.message_index import CHECK_ENTRIES
from quorate.hosts.topics.publisher import Draft
from quorate.hosts.topics.remote_groups import ConsumerGroupId
from quorate.hosts.topics.subject_index import SubjectIndex
from quorate.hosts.topics.topics import Topics
from quorate.hosts.topics.watch import Reader, place_of


@dataclass(slots=True)
class TopicRef:
    """The topic of one handle, with the retention options that the handle declares."""

    name: str
    options: dict[str, float]
    declared_in: int | None = None
    """The transport's `group_changes` when the options were declared: a new group may lack them."""


class TopicService:
    """Performs the calls of topic handles on this host. `Topic` documents the methods."""

    def __init__(self, topics: Topics) -> None:
        self._topics = topics
        self._group = topics.background.group
        self.location = f"at {self._group.host_id!r}"

    def _use(self, topic: TopicRef) -> None:
        self._topics.background.check()
        if topic.options and topic.declared_in is None:
            self._topics.declared.options(topic.name, topic.options)
            topic.declared_in = 0

    def publish(self, topic: TopicRef, draft: Draft, update: Any) -> Awaitable[Receipt]:
        self._use(topic)
        return self._topics.publisher.publish(topic.name, draft, update)

    def reader(self, topic: TopicRef, pattern: str, after: int | str | None) -> Reader:
        """Begin a watch without a group. Any thread may call this."""
        place = None if after is None else place_of(after)

        def begin() -> Reader:
            self._use(topic)
            return self._topics.reader(topic.name, pattern, place)

        return self._group.own_loop.call(begin)

    def member(
        self,
        topic: TopicRef,
        which: ConsumerGroupId,
        after: int | str | None,
        retry: Retry,
        timeout_s: float | None,
    ) -> Member:
        """Join a consumer group."""
        place = None if after is None else place_of(after)
        self._use(topic)
        return self._topics.member(which, place, retry, timeout_s)

    async def info(self, topic: TopicRef, timeout: float | None) -> dict[str, Any]:
        self._use(topic)
        now = self._group.clock.monotonic
        until = now() + self._group.seconds(timeout)
        await self._topics.declared.wait(until)
        await self._group.read_point("linearizable", max(0.0, until - now()))
        groups: dict[str, dict[str, Any]] = {}
        positions: dict[str, int] = {}
        async for key, (name, pattern, at, *_) in rows.scan(self._group, rows.GROUP, topic.name):
            groups[key] = {"name": name, "pattern": pattern, "waiting": 0, "taken": 0}
            positions[key] = at
        async for key, _ in rows.scan(self._group, rows.CLAIM, topic.name):
            if group := groups.get(rows.GROUP + key[1:].rpartition("*")[0]):
                group["taken"] += 1
        log = await self._topics.logs.of(topic.name)
        machine = self._group.machine
        handlers = map(read_handler, rows.under(machine, rows.HANDLER, topic.name).values())
        info = {
            "name": topic.name,
            "messages": len(log.entries),
            "size_bytes": log.size_bytes,
            "cursor": str(log.last),
            **rows.options_of(machine, topic.name),
            "groups": list(groups.values()),
            "handlers": [
                {"kind": one.kind, "method": one.method, "pattern": one.pattern, "agent": one.agent}
                for one in handlers
            ],
        }
        wanted: SubjectIndex[str] = SubjectIndex()
        first = last = log.last
        for key, group in groups.items():
            if group["pattern"] == "*":  # the default, which needs no look at the subjects
                group["waiting"] = len(log.entries) - log.count_to(positions[key])
            else:
                wanted.add(Pattern(group["pattern"]), key)
                first = min(first, positions[key])
        page_entries = max(1, CHECK_ENTRIES // max(1, len(groups)))
        while first < last and (page := list(islice(log.after(first), page_entries))):
            for entry in page:
                for key in wanted.of(entry.subject):
                    groups[key]["waiting"] += positions[key] < entry.position
            first = page[-1].position
            await asyncio.sleep(0)
        return info

    async def dead_letters(
        self, topic: TopicRef, timeout: float | None, group: str, after: str
    ) -> LetterPage:
        """Return the page of dead letters that follows the ID `after`."""
        group = group and check_word(group, "group")
        self._use(topic)
        await self._group.read_point("linearizable", timeout)
        return await dead_letters.page(self._topics.background, topic.name, group, after)

    async def retry(self, topic: TopicRef, timeout: float | None, id_: str) -> bool:
        self._use(topic)
        seconds = self._group.seconds(timeout)
        return await dead_letters.retry(self._topics.background, topic.name, id_, seconds)

    async def discard(self, topic: TopicRef, timeout: float | None, id_: str) -> bool:
        self._use(topic)
        seconds = self._group.seconds(timeout)
        return await dead_letters.discard(self._topics.background, topic.name, id_, seconds)

    async def forget(self, topic: TopicRef, timeout: float | None, listener: str) -> bool:
        self._use(topic)
        left = countdown(self._group.clock, self._group.seconds(timeout))
        machine = await self._group.read_point("linearizable", timeout)
        gone: list[str] = []
        of_groups = (rows.CLAIM, rows.DEAD, rows.COPY, rows.IDLE, rows.MISSED, rows.GROUP)
        for kinds in (of_groups, (rows.PATTERN,), (rows.RESTART,), (rows.HANDLER,)):
            for key, kept in rows.under(machine, kinds[-1], topic.name).items():
                gone += [kind + key[1:] for kind in kinds if kept[0] == listener]
        kv = KV(self._group, rows.NAMESPACE)
        for at, prefix in enumerate(gone):
            with OutcomeTracker(may_be_applied=at > 0):
                await kv.delete_prefix(prefix, timeout=left())
        return bool(gone)

    async def purge(self, topic: TopicRef, timeout: float | None) -> int:
        self._use(topic)
        return await self._topics.deleter.purge(topic.name, timeout)

    async def delete(self, name: str, timeout: float | None) -> bool:
        self._topics.background.check()
        return await self._topics.deleter.delete(name, timeout)
