"""Moves every agent off this host, for a drain or a graceful shutdown.

The host first stops accepting placements. Each agent then moves to the host that placement chooses.
An agent with a running step or an open stream may finish it first, without delaying the others. A
drain retries until its deadline, because other hosts may gain capacity.

The agents in memory go first. A host that is about to give up its lease leaves the others to the
leader if they are many. It activates none of those again, and moves one when it is needed.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Container, Coroutine, Iterable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Protocol

from quorate.core.errors import Fenced, QuorateError, Timeout
from quorate.core.machine.records import AgentRecord
from quorate.core.system.tasks import start_task
from quorate.hosts.agents.model.departure import Phase
from quorate.hosts.agents.model.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.placement.candidates import Candidates

AT_ONCE_MOVES: Final = 32
MOVE_TIMEOUT_S: Final = 10.0
AGAIN_S: Final = 0.1
PAGE_AGENTS: Final = 256
DORMANT_S: Final = 1.0
"""How long a host that leaves goes on to move agents that are not in memory."""


class Move(Protocol):
    """Moves an agent to another host. Raises `QuorateError`."""

    def __call__(
        self, name: str, to: str, *, timeout: float | None, interrupts: bool = True
    ) -> Coroutine[Any, Any, object]: ...


@dataclass(eq=False, repr=False)
class Drain(TaskOwner):
    """Drains one host."""

    context: AgentContext
    parts: AgentParts
    candidates: Candidates
    move: Move
    running_steps: Container[str]
    """The agents that have a running step."""
    kept_streams: Iterable[tuple[str, int]]
    """The name and the life of each agent that has a finished stream, which moves with it."""

    def __post_init__(self) -> None:
        super().__init__(self.context.group, "move")
        self.stranded: set[str] = set()
        """The agents for which the present drain has found no other host."""
        self.leaves_dormant = False
        """Whether the last drain has left agents to the leader."""
        self._needed: set[str] = set()
        """Those that were needed since, and are moving."""

    def check(self, name: str) -> None:
        """Move an agent that was left to the leader, and raise `Fenced` for its activation."""
        if self.parts.lease.is_leaving and self.context.departure.phase >= Phase.HANDING_OVER:
            raise Fenced(f"the host of agent {name!r} is stopping")
        if self.leaves_dormant and name not in self.stranded:
            if name not in self._needed:
                self._needed.add(name)
                self._tasks.spawn(self._move_needed(name))
            raise Fenced(f"agent {name!r} is moving, and will be activated on its new host")

    async def _move_needed(self, name: str) -> None:
        try:
            await self._move_one(name, self._now() + MOVE_TIMEOUT_S, MOVE_TIMEOUT_S)
        finally:
            self._needed.remove(name)

    def stop(self) -> None:
        self.leaves_dormant = False
        self._tasks.cancel()

    async def run(self, until: float, *, is_leaving: bool = False) -> int:
        """Publish the drain and move all agents away. Returns their number. Raises `Timeout`."""
        dormant_s = math.inf
        if is_leaving:
            dormant_s = 0 if self.leaves_dormant else DORMANT_S
        self.stranded.clear()
        await self.parts.lease.tell(max(0.1, until - self._now()))
        busy: dict[str, asyncio.Task[tuple[int, str]]] = {}
        """Agents that leave when their steps, streams and shared turns have ended."""
        try:
            moved = await self._move_all(until, busy, self._now() + dormant_s)
            return moved + sum([count for count, _ in await asyncio.gather(*busy.values())])
        finally:
            for task in busy.values():
                task.cancel()

    async def _move_all(
        self, until: float, busy: dict[str, asyncio.Task[tuple[int, str]]], dormant_until: float
    ) -> int:
        machine = self._group.machine
        lease = self.parts.lease
        moved = 0
        problem = after = ""
        while remaining := machine.agents_on_count(lease.lease):
            if self._now() >= until:
                raise Timeout(
                    f"{remaining} agents are still on host {self.context.host_id!r}: "
                    f"{problem or 'the deadline passed'}"
                )
            self.stranded = set(filter(self._local_record, self.stranded))
            with_streams = (name for name, _ in self.kept_streams)
            in_use = list(filter(self._local_record, (*self.parts.activations.live, *with_streams)))
            page: list[str] = []
            if self._now() < dormant_until or remaining <= PAGE_AGENTS:
                records = machine.agents_on(lease.lease, after=after, limit=PAGE_AGENTS)
                page = [record.name for record in records]
                after = page[-1] if len(page) == PAGE_AGENTS else ""
            else:
                self.leaves_dormant = lease.is_leaving  # the host may just have decided to stay
                if self.stranded.issuperset(in_use):
                    break
            names = [name for name in dict.fromkeys([*in_use, *page]) if name not in busy]
            idle = [name for name in names if not self._move_if_busy(name, until, busy)]
            # An agent may become busy while those before it move.
            waiting = (name for name in idle if not self._move_if_busy(name, until, busy))
            workers = min(AT_ONCE_MOVES, len(names))
            results = await asyncio.gather(
                *(self._move_some(waiting, until) for _ in range(workers))
            )
            ended = [name for name, task in busy.items() if task.done()]
            results += [busy.pop(name).result() for name in ended]
            moved += sum(count for count, _ in results)
            problem = next((text for _, text in results if text), problem)
            if not (after and page) and not any(count for count, _ in results):
                await asyncio.sleep(AGAIN_S)
        return moved

    def _local_record(self, name: str) -> AgentRecord | None:
        record = self._group.machine.agent(name)
        return record if record is not None and self.parts.lease.covers(record) else None

    def _move_if_busy(
        self, name: str, until: float, busy: dict[str, asyncio.Task[tuple[int, str]]]
    ) -> bool:
        """Start the move of an agent that may need the whole time, and return whether it does."""
        activation = self.parts.activations.live.get(name)
        if activation is not None and (name in self.running_steps or activation.long_turns()):
            work = self._move_one(name, until, until - self._now())
            busy[name] = start_task(self.context.loop, work)
        return name in busy

    async def _move_some(self, names: Iterator[str], until: float) -> tuple[int, str]:
        """Move agents from a shared iterator. Returns (the number moved, the last error)."""
        moved = 0
        problem = ""
        for name in names:
            count, text = await self._move_one(name, until, MOVE_TIMEOUT_S)
            moved += count
            problem = text or problem
        return moved, problem

    async def _move_one(self, name: str, until: float, longest_s: float) -> tuple[int, str]:
        """Move an agent if it is still here. Returns (1 or 0, the error)."""
        left_s = until - self._now()
        record = self._local_record(name)
        if left_s <= 0 or record is None:
            return 0, ""
        try:
            self.stranded.add(name)
            to = self.candidates.choose_for(record).id
            self.stranded.remove(name)
            timeout_s = min(longest_s, max(0.05, left_s))
            await self.move(name, to, timeout=timeout_s, interrupts=left_s <= longest_s)
        except QuorateError as error:
            return 0, str(error)
        return 1, ""
