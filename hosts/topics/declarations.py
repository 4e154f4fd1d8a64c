"""Publishes this host's topic options and handlers to the Raft group.

They are written in the background, so a host without a majority keeps working. Calls that need the
group anyway wait for them first. A class's handlers are those of its highest version and, within
one version, of the host that registered it last.
"""

import asyncio
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from quorate.core.errors import Timeout
from quorate.core.group.signals import Signal
from quorate.core.machine.limits import TXN_OPS_MAX
from quorate.hosts.agents.model.classes import AgentClass
from quorate.hosts.agents.model.durable_message import retry_fields
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.agents.model.topic_messages import handled_by
from quorate.hosts.topics import rows
from quorate.hosts.topics.background import BackgroundWork

AGENT_EVENTS: Final = rows.key_of(rows.EVENTS, "agents")
"""[revision, the number of its events] that were published. The row appears with the first
listener.
"""


class Handler(NamedTuple):
    """An agent method that handles topic messages."""

    kind: str
    version: int
    method: str
    pattern: str
    agent: str
    tries: int
    delay_ms: int
    delay_max_ms: int
    on: str = ""


def read_handler(plain: list[Any]) -> Handler:
    return from_fields(Handler, plain)


def _handlers_of(cls: AgentClass, kept: Mapping[str, Handler]) -> dict[str, Handler]:
    """Return the rows that the class needs, by key. `kept`: the rows that the group has of it.

    A renamed handler keeps its row and its stored method name. A new row would skip the messages
    that are not routed yet, and a new method name would repeat the last routed message. If there
    is no row yet, the former names are used, so that a host with the older code adds no second one.
    """
    found: dict[str, Handler] = {}
    for method in cls.current_methods().values():
        stored = (one.method for one in kept.values() if one.method in method.names)
        name = next(stored, (method.former_names or method.names)[0])
        for topic, pattern, agent, retry in handled_by(getattr(cls.cls, method.name)):
            again = retry_fields(retry)
            keys = {
                kind: rows.key_of(rows.HANDLER, topic, rows.id_of(kind, name, pattern, agent))
                for kind in (*cls.former_kinds, cls.kind)
            }
            if agent:  # the name finds the agent, so one row serves all kinds
                candidates = [key for key in keys.values() if key in kept] or [*keys.values()]
                keys = {cls.kind: candidates[0]}
            for kind, key in keys.items():
                found[key] = Handler(kind, cls.cls.version, name, pattern, agent, *again)
    return found


class PendingDeclarations:
    """One host's declarations that are still to be written."""

    def __init__(self, background: BackgroundWork) -> None:
        self._background = background
        self._group = background.group
        self._options: dict[str, float] = {}
        self._classes: dict[str, AgentClass] = {}
        self._events_from = 0
        self._declared_classes: set[type[Any]] = set()
        self.notification = Signal(background.group.own_loop.create_future)

    def options(self, topic: str, options: dict[str, float]) -> None:
        for name, value in options.items():
            key = rows.key_of(rows.OPTION, topic, name)
            if value != self._options.get(key, rows.get(self._group.machine, key)):
                self._options[key] = value
                self._background.soon(self._write)

    def handlers(self, cls: AgentClass) -> None:
        """Publish a class's handlers. A class that never had any costs only a lookup."""
        if cls.cls in self._declared_classes:
            return
        own = _handlers_of(cls, {})
        if own or self._kept(cls):
            self._declared_classes.add(cls.cls)
            self._classes[cls.kind] = cls
            self._background.soon(self._write)
        if any(key.split("*")[1] == rows.OWN_TOPIC for key in own):
            self.events()

    def events(self) -> None:
        """Enable the cluster's own topic, because it now has a listener."""
        if not self.has_events:
            self._events_from = self._group.machine.revision + 1
            self._background.soon(self._write)

    @property
    def has_events(self) -> bool:
        return bool(self._events_from or rows.get(self._group.machine, AGENT_EVENTS))

    async def wait(self, until: float | None = None) -> None:
        """Wait until the Raft group has all declarations. Raises `Timeout`, `Stopped`."""
        while self._options or self._classes or self._events_from:
            self._background.check()
            left_s = None if until is None else until - self._group.clock.monotonic()
            try:
                async with asyncio.timeout(left_s):
                    await self.notification.wait()
            except TimeoutError:
                raise Timeout(
                    "this host's topic handlers and options did not reach a majority in time; "
                    "nothing else was sent"
                ) from None

    def _kept(self, cls: AgentClass) -> dict[str, Handler]:
        found = rows.under(self._group.machine, rows.HANDLER).items()
        return {key: read_handler(plain) for key, plain in found if plain[0] in cls.kinds}

    async def _write(self) -> None:
        for kind, cls in list(self._classes.items()):
            await self._write_handlers(cls)
            if self._classes[kind] is cls:
                del self._classes[kind]
        while some := list(self._options.items())[:TXN_OPS_MAX]:
            await self._background.write([], [rows.put(*option) for option in some])
            for key, value in some:
                if self._options[key] == value:
                    del self._options[key]
        if self._events_from:
            first = rows.put(AGENT_EVENTS, [self._events_from, 0])
            await self._background.write([rows.still(AGENT_EVENTS, None)], [first])
            self._events_from = 0
        self.notification.notify()

    async def _write_handlers(self, cls: AgentClass) -> None:
        await self._group.read_point("linearizable", None)
        kept = self._kept(cls)
        own = _handlers_of(cls, kept)
        if any(handler.version > cls.cls.version for handler in kept.values()):
            return
        writes = [rows.put(key, list(one)) for key, one in own.items() if kept.get(key) != one]
        writes += [rows.delete(key) for key in kept if key not in own]
        await self._background.write_all(writes)
