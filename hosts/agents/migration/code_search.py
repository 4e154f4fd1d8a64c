"""Finds a host for work that its agent's host lacks the code for, as during a rolling deploy.

The agent's host asks the other hosts what they have registered. Their rows would not do: a
replica that has just started sends calls before it has a lease, and so before it has a row.

Invariants: while a live host has its code, a message is not overtaken by its sender's later ones.
An agent does not move to a host that lacks what it has recently moved for, so it cannot bounce.
"""

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import QuorateError, Timeout, Unavailable
from quorate.core.group.rpc import Reply
from quorate.hosts.agents.model.classes import CodeNeed
from quorate.hosts.agents.model.message import MIN_VERSION, NO_CODE, STRANDED, Message
from quorate.hosts.agents.placement.occupancy import demand_of
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.migration.source import MigrationSource
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.placement.placement import Placement

HAS_CODE: Final = "agent.has_code"
ANSWER_S: Final = 0.5
"""For a host that answers later, its row decides."""
AGAIN_S: Final = 0.5
UNOFFERED_NEEDS_MAX: Final = 1000
MOVE_TIMEOUT_S: Final = 10.0
REMEMBERED_S: Final = 300.0
"""For this long, an agent stays with the code that it has moved for."""


def _need_of(message: Message) -> CodeNeed:
    """Return what a message with decoded arguments needs."""
    version = (message.options or {}).get(MIN_VERSION, 0)
    return CodeNeed(message.method, len(message.args), " ".join(message.kwargs), version)


@dataclass(eq=False, repr=False)
class CodeSearch(TaskOwner):
    """Parks the messages that one host lacks the code for, and moves their agents."""

    context: AgentContext
    parts: AgentParts
    placement: Placement
    migration: MigrationSource

    def __post_init__(self) -> None:
        super().__init__(self.context.group, "find code")
        self._watched: set[Activation] = set()
        self._moving: set[str] = set()
        self._offered: dict[str, CodeNeed] = {}
        """Agent -> what this host could last serve for it, when its own host could not."""
        self._unoffered: dict[tuple[str, CodeNeed], int] = {}
        """Arguments that no host takes -> `AgentHosts.changes` at that time. A decorator may."""
        self._group.requests.handle(HAS_CODE, self._on_asked)

    # --- messages ---------------------------------------------------------------------------------

    def parks(self, activation: Activation, message: Message) -> bool:
        """Park a message that needs other code or follows one that does, or return False."""
        if not message.sender or activation.anonymous:
            return False
        error = None
        method = activation.cls.methods.get(message.method)
        # A durable method starts its run, which can wait for longer than a message.
        if not (method and method.durable) and not message.has_option(NO_CODE):
            need = _need_of(message)
            if self._unoffered.get((activation.record.kind, need)) != self.parts.hosts.changes:
                error = activation.cls.lacks(need)
        if not error and activation.mailbox.is_behind_parked(message):
            error = Timeout(
                f"agent {activation.name!r}, {message.method}: the call was not started, because "
                "an earlier message of its sender waits for other code"
            )
        if not error:
            return False
        activation.mailbox.park(message, error)
        if activation not in self._watched:
            self._watched.add(activation)
            self._tasks.spawn(self._watch(activation))
        return True

    async def _watch(self, activation: Activation) -> None:
        """Look for code until the parked messages have left with their agent, or given up."""
        mailbox = activation.mailbox
        while mailbox.parked:
            needs = {
                message: _need_of(message)
                for message, error in mailbox.parked.items()
                if not isinstance(error, Timeout)
            }
            is_offered = {
                need: await self.find(activation, need) for need in dict.fromkeys(needs.values())
            }
            is_changed = False
            for message, need in needs.items():
                is_late = message.kind == "tell" and self._now() > message.deadline
                if message.ended or is_late:
                    mark = NO_CODE
                elif is_offered[need]:
                    continue
                else:
                    mark = STRANDED if need.version > activation.cls.cls.version else NO_CODE
                if message in mailbox.parked and not message.has_option(mark):
                    message.set_option(mark, True)
                    is_changed = True
            if is_changed:
                mailbox.unpark()
            else:
                await self.parts.directory.wait(activation.name, self._now() + AGAIN_S)
        self._watched.remove(activation)

    # --- hosts ------------------------------------------------------------------------------------

    async def find(self, activation: Activation, need: CodeNeed) -> bool:
        """Return whether a live host can serve a need, and begin to move the agent if it may."""
        name = activation.name
        kind = activation.record.kind
        question = [name, kind, need, self._offered.get(name, need)]
        # A row names methods and versions, but no parameters.
        is_in_rows = need.method not in activation.cls.methods or need.version
        hosts = [
            host for host in self._group.versions.peers() if is_in_rows or self.context.is_up(host)
        ]
        answers: list[Any] = await asyncio.gather(
            *(self._group.requests.ask(host, HAS_CODE, question, ANSWER_S) for host in hosts),
            return_exceptions=True,
        )
        is_offered = False
        unsuitable = set(self.parts.hosts.rows)
        for host, answer in zip(hosts, answers, strict=True):
            if not isinstance(answer, BaseException):
                is_offered |= answer[0]
                if all(answer):
                    unsuitable.discard(host)
            elif isinstance(answer, Unavailable):  # the host is slow, or its link is down
                row = self.parts.hosts.get(host)
                is_offered |= row is not None and row.offers(kind, need)
        if not (is_offered or is_in_rows):
            if len(self._unoffered) >= UNOFFERED_NEEDS_MAX:
                self._unoffered.clear()
            self._unoffered[kind, need] = self.parts.hosts.changes
        if is_offered and activation.alive and name not in self._moving:
            self.placement.balancer.leave_alone(name, REMEMBERED_S)
            if target := self.placement.candidates.find(
                name, demand_of(activation.record), unsuitable
            ):
                self._moving.add(name)
                self._tasks.spawn(self._move(name, target.id))
        return is_offered

    async def _move(self, name: str, host: str) -> None:
        began = self._now()
        try:
            await self.migration.move(name, host, timeout=MOVE_TIMEOUT_S, interrupts=False)
        except QuorateError:  # the work that waits makes the next attempt, or reports the lack
            await asyncio.sleep(self._now() - began)  # each attempt holds back the agent's steps
        self._moving.remove(name)

    def _on_asked(self, peer: str, args: list[Any], reply: Reply) -> None:
        """Answer whether this host can serve an agent's present need, and its earlier one."""
        name, kind, *needs = args
        cls = self.parts.classes.get(kind)
        answer = [cls is not None and not cls.lacks(CodeNeed(*need)) for need in needs]
        if answer[0]:
            self.placement.balancer.leave_alone(name, REMEMBERED_S)
            if name not in self._offered:
                self._group.scheduler.call_later(REMEMBERED_S, lambda: self._offered.pop(name))
            self._offered[name] = CodeNeed(*needs[0])
        reply(answer)

    # --- shutdown ---------------------------------------------------------------------------------
