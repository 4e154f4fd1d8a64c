"""Builds the topic components of one host, and dispatches events to them.

A log entry without topic rows costs one check. Every host follows the topics that its own watches
read, and the leader does the remaining work.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from functools import partial
from itertools import islice
from typing import Any, Final
from weakref import WeakValueDictionary

from quorate.core.calls.retry import Retry
from quorate.core.coordination.leases import Lease
from quorate.core.group.watch import AFTER_CATCH_UP
from quorate.core.machine.write_batch import EVENT_FIELDS
from quorate.core.values import codec
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.model.topic_messages import check_word
from quorate.hosts.topics import group_index, rows
from quorate.hosts.topics.background import BackgroundWork
from quorate.hosts.topics.backlog import Backlogs
from quorate.hosts.topics.consumer_groups import GroupConsumer, GroupContext
from quorate.hosts.topics.consumers import Process, hand_back_all
from quorate.hosts.topics.declarations import PendingDeclarations
from quorate.hosts.topics.deletion import Deleter
from quorate.hosts.topics.members import Member
from quorate.hosts.topics.message_index import Logs
from quorate.hosts.topics.publisher import Publisher
from quorate.hosts.topics.remote_groups import (
    ConsumerGroupId,
    DelegatedConsumer,
    RemoteGroupRequests,
    State,
)
from quorate.hosts.topics.retention import Retention
from quorate.hosts.topics.routing import Router
from quorate.hosts.topics.stateless_workers import StatelessWorkers
from quorate.hosts.topics.system_events import SystemEvents
from quorate.hosts.topics.unsequenced import UnsequencedMessages
from quorate.hosts.topics.watch import Place, Reader

PAGE_TOPICS: Final = 16


class Topics:
    """The topics of one host.

    `start(kind, name)` starts an agent if necessary. `emit(subject, value)` publishes an event of
    this host on the topic "quorate".
    """

    def __init__(
        self,
        context: AgentContext,
        start: Callable[[str, str], Awaitable[object]],
        session: Callable[[], Awaitable[Lease]],
    ) -> None:
        self._group = context.group
        self.background = background = BackgroundWork(context)
        self.logs = Logs(background)
        self.declared = PendingDeclarations(background)
        self.unsequenced = UnsequencedMessages(background, self.logs, self.declared.wait)
        backlogs = Backlogs(background, self.logs)
        self.publisher = Publisher(background, self.unsequenced, self.declared, backlogs)
        self.events = SystemEvents(background, self.declared, self.publisher)
        self.emit = self.events.emit
        self._router = Router(background, self.logs, start, self.events.give_up, backlogs.routed)
        self._retention = Retention(background, self.logs, self._router, backlogs)
        self.deleter = Deleter(
            background, self.logs, self.unsequenced, self.declared, self._retention
        )
        self._shares: dict[tuple[str, str], GroupConsumer] = {}
        """The shares that follow the log. One whose group was deleted leaves until it is used."""
        self._known_shares: WeakValueDictionary[ConsumerGroupId, GroupConsumer] = (
            WeakValueDictionary()
        )
        """Also those that only a member refers to: two for one group would undo their claims."""
        process = Process(context.group, context.loop, context.crash_gate)
        self._group_context = GroupContext(
            background, self.logs, session, self.events.give_up, process, self._shares
        )
        self._delegated = RemoteGroupRequests()
        self.stateless = StatelessWorkers(background, self.delegated)

    @property
    def has_groups(self) -> bool:
        """Whether this host has joined a consumer group."""
        return bool(self._shares)

    def reader(self, topic: str, pattern: str, place: Place | None) -> Reader:
        """Return the reader of a plain watch. `place` None starts with the next message."""
        place = self._start_of(topic, place)
        return Reader(
            self.background, self.logs, self.unsequenced, topic=topic, pattern=pattern, place=place
        )

    def member(
        self, which: ConsumerGroupId, place: Place | None, retry: Retry, timeout_s: float | None
    ) -> Member:
        """Return a new member of a consumer group, which starts at `place` if it is new."""
        first = self._start_of(which.topic, place)[0]
        if (share := self._known_shares.get(which)) is None:
            share = self._known_shares[which] = GroupConsumer(self._group_context, *which)
        return Member(share, first, retry, timeout_s)

    def delegated(
        self, which: ConsumerGroupId, state: State
    ) -> AbstractContextManager[DelegatedConsumer]:
        """Act for a client or an HTTP worker in a consumer group. Raises `UsageError`."""
        for word, what in zip(which, ConsumerGroupId._fields, strict=True):
            check_word(word, what)
        if which.topic == rows.OWN_TOPIC:
            self.declared.events()
        if (first := state.get("first")) is not None:
            state = {**state, "first": self._start_of(which.topic, (first, {}))[0]}
        return self._delegated.share(self._group_context, which, state)

    def _start_of(self, topic: str, place: Place | None) -> Place:
        self.background.check()
        if topic == rows.OWN_TOPIC:
            self.declared.events()
        machine = self._group.machine
        if place is None and self._group.lacks_state:
            return AFTER_CATCH_UP, {}
        if place is None:
            return rows.behind(machine.revision), self.unsequenced.ends(topic)
        # "The oldest message" is fixed now, so that the watch notices later drops.
        return place[0] or rows.get(machine, rows.key_of(rows.FLOOR, topic), 1), place[1]

    # --- events -----------------------------------------------------------------------------------

    def on_applied(self) -> None:
        machine = self._group.machine
        events = machine.entry_events
        if machine.agent_changes:
            self._router.on_agents(machine.agent_changes)
            if self.events.active:
                self.events.on_agents(events[0])
        for lease, ttl_ms, _ in machine.lease_changes:
            if not ttl_ms:
                self._on_lease_gone(lease)
        if rows.NAMESPACE not in events[2::EVENT_FIELDS]:
            return
        grown: dict[str, int] = {}
        for at in range(0, len(events), EVENT_FIELDS):
            revision, _, namespace, key, value, version = events[at : at + 6]
            if namespace != rows.NAMESPACE or "*" not in key:
                continue
            kind, name, *rest = key.split("*")
            if kind in group_index.KINDS:
                self._on_group_row(kind, (name, rest[0]), int(rest[1], 16), value, revision)
            elif kind != rows.MESSAGE:
                self._on_row(kind, name, rest, value)
            elif value is not None and version == 1:  # not the rest of a pack, see retention.py
                grown[name] = grown.get(name, 0) + len(value)
                if (log := self.logs.open.get(name)) is not None:
                    log.on_message(revision, key, value)
            elif (log := self.logs.open.get(name)) is not None:
                log.on_dropped(key, value)
        if self._group.leads:
            for topic, size_bytes in grown.items():
                self._retention.on_grown(topic, size_bytes)
                self._maintain(topic)

    def _on_lease_gone(self, lease: int) -> None:
        for key, index in self.logs.groups.items():
            if index.on_lease_gone(lease):
                for share in self._shares_of(key):
                    share.check_soon()

    def _on_group_row(
        self, kind: str, key: tuple[str, str], number: int, value: bytes | None, revision: int
    ) -> None:
        if (index := self.logs.groups.get(key)) is not None:
            index.on_row(kind, number, value, revision)
        for share in self._shares_of(key):
            share.on_row(kind, number, index)
        if (kind == rows.DEAD or (kind == rows.CLAIM and value is None)) and self._group.leads:
            self._retention.check_later(key[0])

    def _on_row(self, kind: str, name: str, rest: list[str], value: bytes | None) -> None:
        is_removed = value is None and kind in (rows.GROUP, rows.HANDLER)
        if (is_removed or kind in (rows.OPTION, rows.ROUTED)) and self._group.leads:
            self._retention.check_later(name)
        if kind == rows.STRAND:
            self.unsequenced.on_placed(name)
        elif kind == rows.FLOOR:
            if name in self.logs.open:
                self.logs.open[name].on_floor(0 if value is None else codec.loads(value))
            if value and self._group.leads:  # a topic that was emptied needs its timer no more
                self._retention.check_later(name)
        elif kind == rows.HANDLER:
            self._router.forget_handlers(name)
        elif kind == rows.GROUP and not value:
            self._delegated.forget((name, rest[0]))
            for share in self._shares_of((name, rest[0])):
                share.on_forgotten()
        elif kind == rows.EVENTS and not self.events.active:
            self.events.check()
        elif kind == rows.WANTED and value and self._group.leads:
            self._router.on_wanted(name)

    def _shares_of(self, key: tuple[str, str]) -> list[GroupConsumer]:
        own = [self._shares[key]] if key in self._shares else []
        return [*own, *self._delegated.open.get(key, ())]

    def _maintain(self, topic: str) -> None:
        self._router.on_message(topic)
        self._retention.check_later(topic)

    def on_leader(self) -> None:
        self._router.forget()
        self.events.check()
        if self._group.leads:
            self.background.soon(self._resume_leading)

    async def _resume_leading(self) -> None:
        after = ""
        while self._group.leads and (
            page := list(islice(rows.topics_of(self._group.machine, after), PAGE_TOPICS))
        ):
            for topic in page:
                self._maintain(topic)
            after = page[-1]
            await asyncio.sleep(0)
        for kind in (rows.BACKLOG, rows.OLD, rows.HANDLER):  # their topics may be empty
            async for key, _ in rows.scan(self._group, kind):
                self._retention.check_later(key.split("*")[1])
        async for key, _ in rows.scan(self._group, rows.WANTED):
            self._router.on_wanted(key.partition("*")[2])

    def on_snapshot_installed(self) -> None:
        self.logs.forget()
        for strand in list(self.unsequenced.strands):
            self.unsequenced.on_placed(strand)
        for share in self._shares.values():
            share.on_forgotten()
        self._delegated.on_snapshot_installed()
        self.on_leader()

    # --- shutdown ---------------------------------------------------------------------------------

    async def hand_back(self, grace_s: float) -> None:
        """Let handlers finish, and hand back the other messages, in a graceful shutdown."""
        if self._shares and not self.background.stopped:
            shares = [*self._shares.values()]
            await self._group.own_loop.bring(partial(hand_back_all, shares, grace_s))

    def interrupt(self) -> None:
        """End the grace period of the handlers now."""
        for share in self._shares.values():
            share.interrupt()

    def wake_groups(self) -> None:
        """Start a round of each consumer group, because the host may take messages again."""
        self._delegated.on_snapshot_installed()  # wakes the requests of other processes
        for share in self._shares.values():
            share.check_soon()

    def stop(self) -> None:
        """Stop all background work. Waiting calls raise `Stopped`. Safe to call twice."""
        self.background.stop()
        self.logs.forget()
        self.declared.notification.stop()
        self.unsequenced.notification.stop()
        for share in self._shares.values():
            share.stop()

    async def wait_stopped(self) -> None:
        await self.background.wait_stopped()

    def statistics(self) -> dict[str, Any]:
        strands = self.unsequenced.strands.values()
        return {
            "publishes_total": self.publisher.total,
            "without_position": sum(strand.end - strand.placed for strand in strands),
            "in_order": sum(len(log.entries) for log in self.logs.open.values()),
            "events_dropped_total": self.events.dropped,
        }
