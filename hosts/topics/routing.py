"""Routes topic messages to the agents whose methods handle them. It runs on the leader.

Invariants: a message becomes one exactly-once tell for each agent (see
`reminders/durable_messages.py`), written atomically with the topic's routing progress. A handler
gets the messages after its registration, and a live agent those after its start, so every leader
computes the same receivers. The messages from one topic to one agent form one queue, and keep their
order.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import Any, Final

from quorate.core.errors import QuorateError, UsageError
from quorate.core.machine import commands
from quorate.core.machine.commands import Command
from quorate.core.machine.patterns import Pattern
from quorate.core.machine.write_batch import AGENT_MESSAGES, AgentChange
from quorate.core.values import codec
from quorate.hosts.agents.model.durable_message import DurableMessage, list_as_dead, waits
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.agents.model.names import check_name
from quorate.hosts.agents.model.topic_messages import KEY
from quorate.hosts.agents.model.transactions import same_revision
from quorate.hosts.topics import rows
from quorate.hosts.topics.background import BackgroundWork, Step
from quorate.hosts.topics.backlog import default_limits
from quorate.hosts.topics.declarations import Handler, read_handler
from quorate.hosts.topics.message_index import Entry, Log, Logs
from quorate.hosts.topics.rows import Row
from quorate.hosts.topics.subject_index import SubjectIndex
from quorate.hosts.topics.unfinished import RoutedMessages

PAGE_AGENTS: Final = 500
STARTS_AT_ONCE: Final = 64
CHECK_S: Final = 1.0
BEHIND_MESSAGES_MAX: Final = 10_000
"""How many messages that their topic has dropped may wait for one agent. More are dead-lettered.
A topic with the default `messages_max` refuses publishes instead (`backlog.py`)."""
TELL_OVERHEAD_BYTES: Final = 256
CHECK_EVERY: Final = 1000
LINES_KNOWN_MAX: Final = 100_000
TOPICS_KNOWN_MAX: Final = 10_000


@dataclass(eq=False, repr=False)
class Router:
    """Routes messages while this host leads. `start(kind, name)` starts an agent if necessary."""

    _background: BackgroundWork
    _logs: Logs
    _start: Callable[[str, str], Awaitable[object]]
    _give_up: Callable[[Row, str, Exception], None]
    _routed: RoutedMessages

    def __post_init__(self) -> None:
        self._group = self._background.group
        self._handlers: dict[str, SubjectIndex[tuple[int, Handler]]] = {}
        """By topic, each with the position after which it gets messages."""
        self._passed: dict[str, int] = {}
        self._living: dict[str, dict[str, int]] = {}
        """kind -> name -> life, as far as they were read."""
        self._read_to: str | None = ""
        """The last agent name that was read, or None once all were read."""
        self._sent_counts: Counter[str] = Counter()
        self._behind: set[str] = set()
        self._starting = asyncio.Semaphore(STARTS_AT_ONCE)

    # --- events -----------------------------------------------------------------------------------

    def forget(self) -> None:
        """Clear the caches, because events were missed."""
        self._handlers = {}
        self._passed = {}
        self._living = {}
        self._read_to = ""

    def forget_handlers(self, topic: str) -> None:
        """Drop a topic's cached handlers, because they changed."""
        self._handlers.pop(topic, None)

    def forget_topic(self, topic: str) -> None:
        """Drop all that is cached about a topic, because it has no messages."""
        self.forget_handlers(topic)
        self._passed.pop(topic, None)

    def on_message(self, topic: str) -> None:
        if self._of(topic):
            self._background.soon(self._route, topic)

    def on_wanted(self, name: str) -> None:
        lives = self._group.machine.agent(name) is not None
        self._background.within(CHECK_S if lives else 0, self._activate, name)

    def on_agents(self, changes: Iterable[AgentChange]) -> None:
        if self._read_to == "":
            return
        for name, record, _ in changes:
            for living in self._living.values():
                living.pop(name, None)
            if record is not None:
                self._living.setdefault(record.kind, {})[name] = record.life

    def routed(self, topic: str, log: Log) -> int:
        """Return the position up to which no handler needs the messages any more."""
        if not self._of(topic):
            return log.last
        mark = rows.get(self._group.machine, rows.key_of(rows.ROUTED, topic), [1])
        return max(self._passed.get(topic, 0), mark[0] - 1, log.floor)

    # --- routing ----------------------------------------------------------------------------------

    def _of(self, topic: str) -> SubjectIndex[tuple[int, Handler]]:
        found = self._handlers.get(topic)
        if found is None:
            if len(self._handlers) >= TOPICS_KNOWN_MAX:
                self._handlers.clear()
            found = self._handlers[topic] = SubjectIndex[tuple[int, Handler]]()
            prefix = rows.key_of(rows.HANDLER, topic, "")
            for record in self._group.machine.kv_rows(prefix, rows.NAMESPACE):
                handler = read_handler(codec.loads(record.value))
                found.add(Pattern(handler.pattern), (rows.behind(record.create_revision), handler))
        return found

    async def _route(self, topic: str) -> None:
        log = await self._logs.of(topic)
        if not self._group.leads:
            return
        if self._read_to is not None:
            page = self._group.machine.agents(after=self._read_to, limit=PAGE_AGENTS)
            self._read_to = page[-1].name if len(page) == PAGE_AGENTS else None
            self.on_agents((record.name, record, "") for record in page)
        else:
            key = rows.key_of(rows.ROUTED, topic)
            mark = rows.get(self._group.machine, key)
            wrote = await self._background.advance(key, mark, self._steps(topic, log, mark or []))
            if not wrote and self.routed(topic, log) >= log.last:
                return
        self._background.soon(self._route, topic)

    def _steps(self, topic: str, log: Log, mark: list[Any]) -> Iterator[Step]:
        quiet = True
        floor = 0 if "messages_max" in default_limits(self._group.machine, topic) else log.floor
        for entry in log.after(self.routed(topic, log)):
            row = None
            body = b""
            for (name, method), handler in sorted(self._targets(topic, entry).items()):
                after = [entry.position, name, method]
                if after <= mark:
                    continue
                quiet = False
                row = row or log.row(entry)
                try:
                    check_name(name)
                    if not body:
                        body = _call_with(row, method)
                        self._routed.add(topic, len(body) + TELL_OVERHEAD_BYTES)
                except UsageError as error:
                    self._give_up(row, f"{handler.kind}.{method}: {error}", error)
                    yield after, []
                    continue
                again = (handler.tries, handler.delay_ms, handler.delay_max_ms)
                message = DurableMessage(
                    self._background.now_ms(), row.host, "", 0, method, body, None, *again
                )
                message = message._replace(carried=row.carried, on=handler.on)
                line = f"{name}*t{rows.id_of(topic)}*"
                writes = self._tell(line, message, entry, floor, handler.kind)
                if handler.agent:
                    writes.append(rows.put(rows.key_of(rows.WANTED, name), handler.kind))
                yield after, writes
            if quiet:
                self._passed[topic] = entry.position

    def _targets(self, topic: str, entry: Entry) -> dict[tuple[str, str], Handler]:
        """Return the handlers by (agent, method), so that a method that matches twice runs once."""
        found: dict[tuple[str, str], Handler] = {}
        for since, handler in self._of(topic).of(entry.subject):
            if since >= entry.position:
                continue
            if handler.agent:
                before, _, after = handler.pattern.partition("*")
                key = entry.subject.removeprefix(before).removesuffix(after)
                found[handler.agent.replace(KEY, key), handler.method] = handler
                continue
            for name, life in self._living.get(handler.kind, {}).items():
                if rows.behind(life) < entry.position:
                    found.setdefault((name, handler.method), handler)
        return found

    def _tell(
        self, line: str, message: DurableMessage, entry: Entry, floor: int, kind: str
    ) -> list[Command]:
        key = f"{line}{entry.position:016x}{rows.id_of(message.method)}"
        writes: list[Command] = []
        if floor and self._is_behind(line, floor):
            message = message._replace(why=f"it is {BEHIND_MESSAGES_MAX} messages behind its topic")
            writes.append(list_as_dead(message, key, kind))
        return [*writes, commands.put(key, codec.dumps([0, message.encode()]), ns=AGENT_MESSAGES)]

    def _is_behind(self, line: str, floor: int) -> bool:
        """Return whether an agent's queue is too far behind. The scan runs only periodically."""
        if len(self._sent_counts) >= LINES_KNOWN_MAX:
            self._sent_counts.clear()
        self._sent_counts[line] += 1
        if not self._sent_counts[line] % CHECK_EVERY and line not in self._behind:
            kept = f"{line}{floor + 1:016x}"
            older = takewhile(
                lambda one: one.key < kept, self._group.machine.kv_rows(line, AGENT_MESSAGES)
            )
            waiting = (one for one in older if waits(one.value))
            if any(islice(waiting, BEHIND_MESSAGES_MAX, None)):
                self._behind.add(line)
                self._background.within(CHECK_S, self._count_again, line)
        return line in self._behind

    async def _count_again(self, line: str) -> None:
        self._behind.discard(line)
        self._sent_counts[line] = CHECK_EVERY - 1

    async def _activate(self, name: str) -> None:
        """Keep an agent started for as long as messages wait for it, even if it stops meanwhile."""
        machine = self._group.machine
        key = rows.key_of(rows.WANTED, name)
        wanted = machine.kv_get(key, rows.NAMESPACE)
        if wanted is None or not self._group.leads:
            return
        if not any(waits(one.value) for one in machine.kv_rows(f"{name}*t", AGENT_MESSAGES)):
            same = same_revision(wanted, rows.NAMESPACE)
            await self._background.write([same], [rows.delete(key)])
            return
        if machine.agent(name) is None:
            async with self._starting:
                what = f"the start of topic handler {name!r}"
                error_log = self._background.context.error_log
                try:
                    await self._start(codec.loads(wanted.value), name)
                    error_log.succeeded(what)
                except QuorateError as error:  # its messages eventually become dead letters
                    error_log.failed(what, error, is_pending=lambda: self._group.leads)
        self._background.within(CHECK_S, self._activate, name)


def _call_with(row: Row, method: str) -> bytes:
    """Encode a handler's call. The value keeps its stored bytes, which have its marks."""
    fields = {name: part for name, part in vars(row.message()).items() if name != "value"}
    ends_with_none = encode_call(({**fields, "value": None},), {}, method)
    return ends_with_none[:-1] + row.value
