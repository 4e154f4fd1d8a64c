"""Moves every agent off this host, for a drain or a graceful shutdown.

The host first stops accepting placements. Each agent then moves to the host that placement chooses.
An agent with a running step or an open stream may finish it first, without delaying the others. A
drain retries until its deadline, because other hosts may gain capacity.

The agents in memory go first. A host that is about to give up its lease leaves the others to the
leader if they are many. It activates none of those again, and moves one when it is needed.
"""

import asyncio
import math
from collections.abc import Container, Coroutine, Iterable, Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Protocol

from quorate.core.errors import Fenced, QuorateError, Timeout
from quorate.core.machine.records import AgentRecord
from quorate.core.system.tasks import start_task
from quorate.hosts.workers.departure import Phase
from quorate.hosts.workers.task_owner import TaskOwner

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


@dataclass(slots=True)
class _DrainProgress:
    """The state of one drain."""

    until: float
    moved: int = 0
    problem: str = ""
    """The error of the latest move that failed."""
    busy: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    """The moves of agents that leave when their steps, streams and shared turns have ended."""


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
            await self._move_one(name, _DrainProgress(self._now() + MOVE_TIMEOUT_S), MOVE_TIMEOUT_S)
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
        progress = _DrainProgress(until)
        try:
            await self._move_all(progress, self._now() + dormant_s)
            await asyncio.gather(*progress.busy.values())
            return progress.moved
        finally:
            for task in progress.busy.values():
                task.cancel()

    async def _move_all(self, progress: _DrainProgress, dormant_until: float) -> None:
        machine = self._group.machine
        lease = self.parts.lease
        busy = progress.busy
        moved_before = 0
        after = ""
        while remaining := machine.agents_on_count(lease.lease):
            if self._now() >= progress.until:
                raise Timeout(
                    f"{remaining} agents are still on host {self.context.host_id!r}: "
                    f"{progress.problem or 'the deadline passed'}"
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
            idle = [name for name in names if not self._move_if_busy(name, progress)]
            # An agent may become busy while those before it move.
            waiting = (name for name in idle if not self._move_if_busy(name, progress))
            workers = min(AT_ONCE_MOVES, len(names))
            await asyncio.gather(*(self._move_some(waiting, progress) for _ in range(workers)))
            for name in [name for name, task in busy.items() if task.done()]:
                busy.pop(name).result()
            has_moved = progress.moved > moved_before
            moved_before = progress.moved
            if not (after and page) and not has_moved:
                await asyncio.sleep(AGAIN_S)

    def _local_record(self, name: str) -> AgentRecord | None:
        record = self._group.machine.agent(name)
        return record if record is not None and self.parts.lease.covers(record) else None

    def _move_if_busy(self, name: str, progress: _DrainProgress) -> bool:
        """Start the move of an agent that may need the whole time, and return whether it does."""
        activation = self.parts.activations.live.get(name)
        if activation is not None and (name in self.running_steps or activation.long_turns()):
            work = self._move_one(name, progress, progress.until - self._now())
            progress.busy[name] = start_task(self.context.loop, work)
        return name in progress.busy

    async def _move_some(self, names: Iterator[str], progress: _DrainProgress) -> None:
        """Move agents from a shared iterator."""
        for name in names:
            await self._move_one(name, progress, MOVE_TIMEOUT_S)

    async def _move_one(self, name: str, progress: _DrainProgress, longest_s: float) -> None:
        """Move an agent if it is still here, and record the outcome."""
        left_s = progress.until - self._now()
        record = self._local_record(name)
        if left_s <= 0 or record is None:
            return
        try:
            self.stranded.add(name)
            to = self.candidates.choose_for(record).id
            self.stranded.remove(name)
            timeout_s = min(longest_s, max(0.05, left_s))
            await self.move(name, to, timeout=timeout_s, interrupts=left_s <= longest_s)
        except QuorateError as error:
            progress.problem = str(error)
        else:
            progress.moved += 1
