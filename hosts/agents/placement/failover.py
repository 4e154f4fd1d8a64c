"""Places unplaced agents, including those of failed hosts. It runs only on the leader.

An agent is unplaced if its host's lease has ended, or if it was started without a host. Agents are
bound in batches to the hosts that `candidates` chooses. The Raft group rejects stale bindings, so a
deposed leader does no harm.

An agent for which no host has room is retried after relevant changes, and otherwise with a backoff
from `BACKOFF_MIN_S` to `BACKOFF_MAX_S`. A new agent that is still unplaced at its deadline is
stopped with the reason "no capacity".
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from quorate.core.clock import NO_TIMER
from quorate.core.errors import QuorateError, Refused
from quorate.core.group.agent_commands import Bindings
from quorate.core.group.task_set import TaskSet
from quorate.core.machine.records import AgentRecord
from quorate.core.retry import backoff_s
from quorate.hosts.agents.placement.candidates import Candidates
from quorate.hosts.agents.placement.occupancy import demand_of
from quorate.hosts.agents.placement.requirements import Requirements
from quorate.hosts.agents.placement.selection import explain
from quorate.hosts.model.context import AgentContext
from quorate.hosts.model.failed_starts import is_lost_start
from quorate.hosts.model.start_spec import spec_of

BATCH_AGENTS: Final = 256
"""The number of agents that are bound concurrently before yielding to the event loop."""
QUEUE_AGENTS_MAX: Final = 16_384
"""The number of unplaced agents that one pass considers. The next pass continues after them."""
BIND_TIMEOUT_S: Final = 5.0
BACKOFF_MIN_S: Final = 0.05
BACKOFF_MAX_S: Final = 2.0
PLACEMENT: Final = "the placement of agents"
NOTIFICATION_S: Final = 0.2
"""The minimum delay between a change and the next pass over the waiting agents."""
RESTS: Final = 10
"""After a pass without progress, pause for this multiple of its duration."""
JOIN_GRACE_S: Final = 1.0
"""How long a newly connected host gets to join before orphaned agents are placed without it.

Otherwise the first host would get every agent when the whole cluster restarts.
"""
NO_CAPACITY: Final = "no capacity"
REASON_CHARS_MAX: Final = 300


@dataclass(eq=False, repr=False)
class FailoverPlacer:
    """The leader's placer."""

    context: AgentContext
    bindings: Bindings
    candidates: Candidates

    def __post_init__(self) -> None:
        self.group = self.context.group
        self._up_at: dict[str, float] = {}
        self._leads_since: float | None = None
        self._tasks = TaskSet(self.group.own_loop, "placer")
        self._again = NO_TIMER
        self._again_at = float("inf")
        self._all = True
        """Whether the next pass looks at everything, and not only at `_fresh`."""
        self._fresh: dict[str, None] = {}
        """Agents that have become unplaced since the last pass."""
        self._queue_after = ""
        self._stopped = False
        self._hopeless: set[tuple[Any, ...]] = set()
        self._deadline = float("inf")
        """The earliest deadline of a waiting start, in seconds of cluster time."""
        self._progress = self._left = self._cut_off = 0
        self._futile_passes = 0
        self._rest_s = 0.0
        """The duration of the last pass without progress, times `RESTS`."""
        self._failed_over = defaultdict[str, Counter[str]](Counter)
        self.on_failed_over: Callable[[str, Mapping[str, int]], None] = lambda former, to: None
        """Called after a pass with a host that lost agents, and how many each new host got."""
        self.on_unplaced: Callable[[AgentRecord], None] = lambda record: None
        """Called in each pass with one agent for each demand that no host meets."""
        self.waiting = 0
        """The number of unplaced agents after the last pass."""
        self._counts: dict[str, int] = dict.fromkeys(
            ("placed", "expired", "refused", "unavailable", "passes", "without_room"), 0
        )

    # --- events -----------------------------------------------------------------------------------

    def on_leader(self) -> None:
        """Start or stop placing when the leader changes."""
        if not self.group.leads:
            self._leads_since = None
            self.group.error_log.succeeded(PLACEMENT)
        elif self._leads_since is None:
            self._leads_since = self.group.clock.monotonic()
            self.check()

    def on_peer(self, peer: str, *, up: bool) -> None:
        if up:
            self._up_at[peer] = self.group.clock.monotonic()
        else:
            self._up_at.pop(peer, None)

    def check(self) -> None:
        """Start a full pass now, because leases ended, or hosts joined or gained capacity."""
        self._futile_passes = 0
        self._check_within(0.0, everything=True)

    def on_changes(self, changes: Collection[tuple[str, AgentRecord | None, str]]) -> None:
        """Schedule a pass if an applied entry left an agent unplaced or may have freed capacity."""
        if self._leads_since is None:
            return
        for name, record, why in changes:
            if record is None:
                self._fresh.pop(name, None)
            elif not record.lease and why != "updated":
                self._fresh[name] = None
        if self._fresh:
            self._check_within(0.0)
        elif self.waiting:
            self._check_within(max(NOTIFICATION_S, self._rest_s), everything=True)

    def on_time(self) -> None:
        """Check periodically for unplaced agents, in case an event was missed."""
        if self._leads_since is None or self._again is not NO_TIMER or not self._goes_on():
            return
        if self._ended_leases() or self.group.machine.agents_on_count(0):
            self._check_within(0.0, everything=True)

    # --- scheduling -------------------------------------------------------------------------------

    def _check_within(self, delay_s: float, *, everything: bool = False) -> None:
        if self._stopped or not self.group.leads:
            return
        self._all = self._all or everything
        at = self.group.clock.monotonic() + delay_s
        if at >= self._again_at:
            return
        self._again.cancel()
        self._again_at = at
        self._again = self.group.scheduler.call_later(delay_s, self._begin)

    def _begin(self) -> None:
        if self._tasks:
            self._again = self.group.scheduler.call_later(BACKOFF_MIN_S, self._begin)
            return
        self._again, self._again_at = NO_TIMER, float("inf")
        if not self._stopped and self.group.leads:
            self._tasks.spawn(self._pass())

    def _plan_next(self, took_s: float, *, everything: bool) -> None:
        """Schedule the next pass if agents remain, backing off while passes make no progress."""
        if self._progress or not self._left:
            self._futile_passes = 0
        if everything:
            self._rest_s = 0.0 if self._progress else RESTS * took_s
        if not self._left:
            return
        delay_s = max(self._rest_s, self._backoff_s * (0.75 + 0.5 * self.group.rng.random()))
        self._futile_passes += 1
        due_s = max(BACKOFF_MIN_S, self._deadline - self.group.time.now_ms() / 1000)
        self._check_within(min(delay_s, due_s), everything=True)

    @property
    def _backoff_s(self) -> float:
        return backoff_s(self._futile_passes + 1, BACKOFF_MIN_S, BACKOFF_MAX_S)

    def _joining(self) -> float:
        """Return the seconds to wait for newly connected hosts to join, or 0."""
        now = self.group.clock.monotonic()
        since = self._leads_since if self._leads_since is not None else now
        rows = self.candidates.agent_hosts.rows
        left_s = 0.0
        for peer in self.context.members():
            if peer not in rows and (peer == self.group.host_id or self.context.is_up(peer)):
                came_at = max(since, self._up_at.get(peer, since))
                left_s = max(left_s, came_at + JOIN_GRACE_S - now)
        return left_s

    # --- a pass -----------------------------------------------------------------------------------

    async def _pass(self) -> None:
        """Try to place all unplaced agents, or only those in `_fresh`."""
        began = self.group.clock.monotonic()
        everything, self._all = self._all, False
        fresh, self._fresh = list(self._fresh), {}
        self._counts["passes"] += 1
        self._hopeless.clear()
        self._progress = self._left = self._cut_off = 0
        grace_s = self._joining()
        try:
            if everything:
                self._deadline = float("inf")
                for lease in self._ended_leases():
                    await self._through(lease, only_count=grace_s > 0)
                await self._through_queue(only_count=grace_s > 0)
            else:
                records = map(self.group.machine.agent, fresh)
                await self._place([one for one in records if one is not None and not one.lease])
        finally:
            self.waiting = self._left if everything else self.waiting + self._left
            while self._failed_over:
                self.on_failed_over(*self._failed_over.popitem())
        if not self._cut_off:
            self.group.error_log.succeeded(PLACEMENT)
        if grace_s > 0 and self._left:
            self._check_within(grace_s, everything=True)
        else:
            took_s = self.group.clock.monotonic() - began
            self._plan_next(took_s, everything=everything)

    def _ended_leases(self) -> list[int]:
        machine = self.group.machine
        return [lease for lease, _ in machine.agent_leases() if machine.lease(lease) is None]

    def _goes_on(self) -> bool:
        return not self._stopped and self.group.leads and not self._cut_off

    async def _through(self, lease: int, *, only_count: bool) -> None:
        """Place all agents of an ended lease."""
        after = ""
        while self._goes_on():
            page = self.group.machine.agents_on(lease, after=after, limit=BATCH_AGENTS)
            if only_count:
                self._left += len(page)
            else:
                await self._place(page)
            if len(page) < BATCH_AGENTS:
                return
            after = page[-1].name
            await asyncio.sleep(0)

    async def _through_queue(self, *, only_count: bool) -> None:
        """Place the agents that have no host, oldest first."""
        machine = self.group.machine
        if only_count:
            self._left += machine.agents_on_count(0)
            return
        queue: list[AgentRecord] = []
        while self._goes_on() and len(queue) < QUEUE_AGENTS_MAX:
            page = machine.agents_unplaced(after=self._queue_after, limit=BATCH_AGENTS)
            queue += page
            if len(page) < BATCH_AGENTS:
                self._queue_after = ""
                break
            self._queue_after = page[-1].name
            await asyncio.sleep(0)
        queue.sort(key=lambda record: record.epoch)
        for at in range(0, len(queue), BATCH_AGENTS):
            if not self._goes_on():
                return
            await self._place(queue[at : at + BATCH_AGENTS])
            await asyncio.sleep(0)

    async def _place(self, page: list[AgentRecord]) -> None:
        """Bind each agent to a host, or stop it if its deadline has passed.

        Hosts are chosen one at a time, so each choice counts for the next. The commands run
        concurrently.
        """
        work = list(self._commands(page))
        if work:
            await asyncio.gather(*work)

    def _commands(self, page: list[AgentRecord]) -> Iterator[Coroutine[Any, Any, None]]:
        for record in page:
            if record.status == "failed" or is_lost_start(self.group.machine, record):
                continue
            demand = demand_of(record)
            needed = (demand.shape, demand.resources)
            view = None if needed in self._hopeless else self.candidates.find(record.name, demand)
            if view is not None:
                yield self._bind(record, view.id, view.lease)
                continue
            self._counts["without_room"] += 1
            if needed not in self._hopeless:
                self.on_unplaced(record)
            self._hopeless.add(needed)
            until = _deadline_of(record)
            if until and until <= self.group.time.now_ms() / 1000:
                yield self._expire(record, demand)
            else:
                self._left += 1
                if until:
                    self._deadline = min(self._deadline, until)

    # --- commands to the Raft group ---------------------------------------------------------------

    async def _bind(self, record: AgentRecord, host: str, lease: int) -> None:
        try:
            await self.bindings.bind(
                record.name, record.epoch, host, lease, "take", timeout=BIND_TIMEOUT_S
            )
        except Refused:  # the agent moved or died, or the host left: check in the next pass
            self.candidates.occupancy.forget(record.name)
            self._on_failed("refused")
        except QuorateError as error:
            self.group.error_log.ended(PLACEMENT, error)
            self._on_failed("unavailable")
        else:
            self._counts["placed"] += 1
            if record.lease:
                self._failed_over[record.host][host] += 1
            self._progress += 1

    async def _expire(self, record: AgentRecord, demand: Requirements) -> None:
        pool, counts = self.candidates.pool(), self.candidates.occupancy.counts
        reason = f"{NO_CAPACITY}: {explain(pool, demand, counts)}"[:REASON_CHARS_MAX]
        try:
            await self.bindings.stop(
                record.name, life=record.life, reason=reason, timeout=BIND_TIMEOUT_S
            )
        except Refused:
            self._counts["refused"] += 1
        except QuorateError as error:
            self.group.error_log.ended(PLACEMENT, error)
            self._on_failed("unavailable")
        else:
            self._counts["expired"] += 1
            self._progress += 1

    def _on_failed(self, how: str) -> None:
        self._counts[how] += 1
        self._left += 1
        if how == "unavailable":
            self._cut_off += 1

    # --- shutdown ---------------------------------------------------------------------------------

    @property
    def idle(self) -> bool:
        """Whether every agent was placed at the last check."""
        return not self.waiting and not self._tasks

    def stop(self) -> None:
        self._stopped = True
        self._again.cancel()
        self._tasks.cancel()

    async def wait_stopped(self) -> None:
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def statistics(self) -> dict[str, Any]:
        return {
            "waiting": self.waiting,
            "leads": self._leads_since is not None,
            "backoff_s": round(self._backoff_s, 3),
            **{f"{name}_total": count for name, count in self._counts.items()},
        }


def _deadline_of(record: AgentRecord) -> float:
    """Return the placement deadline of a never-placed agent, in seconds of cluster time, or 0.

    An agent that lost its host has no deadline.
    """
    if record.lease or record.epoch != record.life:
        return 0.0
    return spec_of(record.spec).place_until
