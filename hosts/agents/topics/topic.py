"""A topic as a program uses it.

The law of this file: the face only. A handle sends nothing; its options go to the cluster when it
is first used.
"""

from __future__ import annotations

import asyncio
from typing import Any, Generic, Self, TypeVar, Unpack

from quorate.consistency.store.options import UpdateOptions
from quorate.consistency.store.receipts import Receipt
from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.group.kv import KV
from quorate.core.machine.patterns import Pattern
from quorate.hosts.agents.model.published import Message, check_word
from quorate.hosts.agents.topics import rows
from quorate.hosts.agents.topics.declaring import read_handler
from quorate.hosts.agents.topics.groups import Member
from quorate.hosts.agents.topics.subjects import Subjects
from quorate.hosts.agents.topics.topics import Topics
from quorate.hosts.agents.topics.watching import Reader, place_of

T = TypeVar("T")


def check_options(name: str, options: dict[str, float | None]) -> dict[str, float]:
    """Those that were given. Raises `UsageError`, `LimitExceeded`."""
    given = {option: value for option, value in options.items() if value is not None}
    for option, value in given.items():
        if option not in rows.KEPT:
            raise UsageError(f"topic {name!r}: there is no option {option!r}")
        said = f"topic {name!r}: {option}={value!r:.60}"
        if type(value) not in (int, float) or not value > 0:
            raise UsageError(f"{said} is no number above 0")
        if value > rows.KEPT_MOST[option]:
            raise LimitExceeded(f"{said}, {rows.KEPT_MOST[option]} at most")
    return given


class Topic(Generic[T]):
    """`host.topic(name)`, in an agent `self.agents.topic(name)`: see `docs/topics.md`."""

    def __init__(
        self, topics: Topics, name: str, kind: type[T] | None, **options: float | None
    ) -> None:
        self.name = check_word(name, "topic")
        self._topics, self._kind = topics, kind
        self._group = topics.chores.group
        self._options = check_options(name, options)

    def _use(self) -> None:
        self._topics.chores.check()
        if self._options:
            self._topics.declared.options(self.name, self._options)
            self._options = {}

    async def publish(self, subject: str, value: T, **update: Unpack[UpdateOptions]) -> Receipt:
        """Publish, with the options of a store's update; `eventual` unless they say otherwise.

        In an agent's turn the message leaves with the turn's commit, which is strong then, and the
        receipt is the turn's. Raises `UsageError` and its kinds, `Unavailable` with its outcome."""
        if self.name == rows.OWN_TOPIC:
            raise UsageError(f"the topic {self.name!r} is the cluster's own: publish on another")
        self._use()
        publisher = self._topics.publisher
        row = publisher.row(self.name, subject, value, self._kind)
        return await publisher.publish(row, update)

    def watch(
        self, pattern: str = "*", *, after: int | str | None = None, group: str = ""
    ) -> TopicWatch[T]:
        """The messages whose subject matches: from now on, `after` a cursor, or (0) from the oldest
        that is kept. Watches with one `group` and pattern share them, and go on where the group
        is. Raises `UsageError`."""
        pattern = check_word(pattern, "pattern")
        group = group and check_word(group, "group")
        place = None if after is None else place_of(after)

        def begin() -> TopicWatch[T]:
            self._use()
            return TopicWatch(self._topics.reader(self.name, pattern, place, group), self._kind)

        return self._group.own_loop.call(begin)

    async def info(self, *, timeout: float | None = None) -> dict[str, Any]:
        """What is kept, the options, the groups with what waits for them, and the handlers: plain
        values. Raises `Unavailable`."""
        self._use()
        now = self._group.clock.monotonic
        until = now() + self._group.seconds(timeout)
        await self._topics.declared.wait(until)
        await self._group.read_point("linearizable", max(0.0, until - now()))
        log = await self._topics.logs.of(self.name)
        machine = self._group.machine
        groups: dict[str, dict[str, Any]] = {}
        wanted = Subjects[tuple[str, int]]()
        for key, (name, pattern, at, *_) in rows.under(machine, rows.GROUP, self.name).items():
            taken = len(rows.under(machine, rows.CLAIM + key[1:]))
            groups[key] = {"name": name, "pattern": pattern, "waiting": 0, "taken": taken}
            wanted.add(Pattern(pattern), (key, at))
        first = min((at for _, at in wanted.all()), default=log.last)
        handlers = map(read_handler, rows.under(machine, rows.HANDLER, self.name).values())
        info = {
            "name": self.name,
            "messages": len(log.entries),
            "size_bytes": log.size_bytes,
            "cursor": str(log.last),
            **rows.options_of(machine, self.name),
            "groups": list(groups.values()),
            "handlers": [
                {"kind": one.kind, "method": one.method, "pattern": one.pattern, "agent": one.agent}
                for one in handlers
            ],
        }
        last = log.last
        while first < last and (page := list(log.after(first))):
            for entry in page:
                for key, at in wanted.of(entry.subject):
                    groups[key]["waiting"] += at < entry.position
            first = page[-1].position
            await asyncio.sleep(0)
        return info

    async def forget(self, listener: str, *, timeout: float | None = None) -> bool:
        """Forget a group, or the handlers of a kind of agents that the program has no more;
        whether there was one. Raises `Unavailable`."""
        self._use()
        now = self._group.clock.monotonic
        until = now() + self._group.seconds(timeout)
        machine = await self._group.read_point("linearizable", timeout)
        gone: list[str] = []
        for kinds in ((rows.CLAIM, rows.MISSED, rows.GROUP), (rows.HANDLER,)):
            for key, kept in rows.under(machine, kinds[-1], self.name).items():
                gone += [kind + key[1:] for kind in kinds if kept[0] == listener]
        kv = KV(self._group, rows.NAMESPACE)
        for prefix in gone:
            await kv.delete_prefix(prefix, timeout=max(0.0, until - now()))
        return bool(gone)

    def __repr__(self) -> str:
        return f"<Topic {self.name!r} at {self._group.host_id!r}>"


class TopicWatch(Generic[T]):
    """An async iterator of `Message`. Stop by leaving the loop; there is nothing to close.

    In a group, asking for the next says that the last is done, and leaving the loop gives it back.
    After `Compacted`, `WrongType` and `Unreadable` it can be read on; not after `Stopped`."""

    def __init__(self, reader: Reader | Member, kind: type[T] | None) -> None:
        self.reader, self._kind = reader, kind
        self._watch: Self | None = None

    @property
    def cursor(self) -> str:
        """The place behind the last one read: `watch(after=cursor)` goes on there, on any host."""
        return self.reader.cursor

    async def done(self) -> None:
        """Tell the group that the last message is done, without asking for the next. Raises
        `Unavailable`."""
        await self.reader.done()

    def __aiter__(self) -> Self:
        of_loop = type(self)(self.reader, self._kind)  # it ends with the loop: see `__del__`
        of_loop._watch = self
        return of_loop

    async def __anext__(self) -> Message[T]:
        return (await self.reader.next()).message(self._kind)

    def __del__(self) -> None:
        self.reader.leave()
