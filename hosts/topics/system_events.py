"""Publishes events about agents and hosts on the topic "quorate".

Nothing is published until the topic has had a listener. The leader publishes each event of the Raft
group once, together with its progress mark. A host publishes its local events like any program,
even without a majority.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterator
from typing import Any, Final

from quorate.core.errors import OutcomeUnknown
from quorate.core.machine.records import Event
from quorate.core.telemetry import tracing
from quorate.core.telemetry.error_logging import Cause
from quorate.core.values import codec
from quorate.hosts.topics import rows
from quorate.hosts.topics.background import BackgroundWork, Step
from quorate.hosts.topics.declarations import AGENT_EVENTS, PendingDeclarations
from quorate.hosts.topics.publisher import Publisher
from quorate.hosts.topics.rows import OWN_TOPIC, Row

HOST_EVENTS: Final = rows.key_of(rows.EVENTS, "hosts")
"""[term, members, those that are down], as they were published last."""
SUBJECTS: Final = {f"agent.{what}": f"agents.{what}" for what in ("started", "moved", "stopped")}
WAITING_EVENTS_MAX: Final = 1000
CHECK_S: Final = 0.5


class SystemEvents:
    """Publishes the cluster's events from one host."""

    def __init__(
        self, background: BackgroundWork, declared: PendingDeclarations, publisher: Publisher
    ) -> None:
        self._background = background
        self._declared = declared
        self._publisher = publisher
        self._group = background.group
        self._waiting: deque[Row] = deque()
        self._next = 0
        """Nothing before this revision is left to be published."""
        self._caught_up = False
        self.unreachable: Callable[[], tuple[str, ...]] = tuple[str, ...]
        self.active = False
        """Whether this host is the leader and the topic has had a listener."""
        self.dropped = 0

    # --- events of this host ----------------------------------------------------------------------

    def emit(self, subject: str, value: Any) -> None:
        """Queue an event of this host for publishing, if the topic has had a listener."""
        if self._background.stopped or not self._declared.has_events:
            return
        if len(self._waiting) >= WAITING_EVENTS_MAX:
            self.dropped += 1
            return
        with tracing.resumed(None, ""):  # it belongs to no caller
            self._waiting.append(self._publisher.row(OWN_TOPIC, subject, value))
        self._background.soon(self._send)

    def give_up(self, row: Row, why: str, cause: Cause) -> None:
        text = f"topic {row.topic!r}: message {row.id} ({row.subject!r}) was dead-lettered: {why}"
        self._group.failures.failed("messages", text, cause)
        self._background.context.on_problem(text)
        if row.topic != OWN_TOPIC:  # avoid a feedback loop
            payload = {"topic": row.topic, "subject": row.subject, "id": row.id, "why": why}
            self.emit("topics.failed", payload)

    async def _send(self) -> None:
        while self._waiting:
            try:
                await self._publisher.publish_event(self._waiting[0])
            except OutcomeUnknown:
                self._background.check()  # it is in memory, and is sent from there
            self._waiting.popleft()

    # --- events of the Raft group -----------------------------------------------------------------

    def check(self) -> None:
        """Start or stop publishing after a leader change, a snapshot or the first listener."""
        self._caught_up = False
        self.active = self._group.leads and bool(rows.get(self._group.machine, AGENT_EVENTS))
        if self.active:
            self._background.soon(self._tell_of_agents)
            self._background.soon(self._tell_of_hosts)

    def on_agents(self, revision: int) -> None:
        """Handle a log entry that changed agents, starting at this revision."""
        if self._caught_up:
            self._caught_up = False
            self._next = revision
        self._background.soon(self._tell_of_agents)

    def _row(self, subject: str, **value: Any) -> Row:
        return self._publisher.row(OWN_TOPIC, subject, value)._replace(carried=None)

    async def _tell_of_agents(self) -> None:
        if not self.active or self._caught_up:
            return
        machine = self._group.machine
        mark = rows.get(machine, AGENT_EVENTS)
        first = max(mark[0], self._next, machine.events_oldest_revision)
        events, following = machine.read_events(first)
        if not await self._background.advance(AGENT_EVENTS, mark, self._steps(events, mark)):
            self._next = following
            self._caught_up = following > machine.revision or not events
        self._background.soon(self._tell_of_agents)

    def _steps(self, events: list[Event], mark: list[int]) -> Iterator[Step]:
        counts: Counter[int] = Counter()
        for event in events:
            counts[event.revision] += 1
            after = [event.revision, counts[event.revision]]
            if event.kind in SUBJECTS and after > mark:
                payload: dict[str, Any] = {"name": event.key, "epoch": event.version}
                if event.value:
                    payload["host"] = codec.decode_value(event.value)
                else:
                    payload["reason"] = event.info.decode()
                yield after, [self._row(SUBJECTS[event.kind], **payload)]

    async def _tell_of_hosts(self) -> None:
        if not self.active:
            return
        self._background.within(CHECK_S, self._tell_of_hosts)
        group = self._group
        members = sorted(self._background.context.members())
        down = [host for host in members if host in self.unreachable()]
        mark = rows.get(group.machine, HOST_EVENTS)
        now: list[Any] = [group.term, members, down]
        if mark == now or not group.quorum_reachable:
            return
        term, were, were_down = (mark or now)[:3]
        changes = {
            "leader.elected": [group.host_id] if term != group.term else [],
            "hosts.joined": [host for host in members if host not in were],
            "hosts.down": [host for host in down if host not in were_down],
            "hosts.up": [host for host in were_down if host in members and host not in down],
            "hosts.left": [host for host in were if host not in members],
        }
        events = [self._row(subject, host=host) for subject in changes for host in changes[subject]]
        await self._background.advance(HOST_EVENTS, mark, [(now, [*events])])
