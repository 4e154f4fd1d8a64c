"""Places unplaced agents, including those of failed hosts. It runs only on the leader.

An agent is unplaced if its host's lease has ended, or if it was started without a host. Agents are
bound in batches to the hosts that `candidates` chooses. The Raft group rejects stale bindings, so a
deposed leader does no harm.

If a lease had more than one batch of agents, those that have work or are awaited go first. The
dormant ones are the backlog, of which each pass places one batch.

An agent for which no host has room is retried after relevant changes, and otherwise with a backoff
from `BACKOFF_MIN_S` to `BACKOFF_MAX_S`. A new agent that is still unplaced at its deadline is
stopped with the reason "no capacity".
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import (
    AsyncIterator,
    Callable,
    Collection,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
)
from dataclasses import dataclass
from itertools import batched
from typing import Any, Final

from quorate.core.calls.retry import backoff_s
from quorate.core.errors import QuorateError, Refused
from quorate.core.group.agent_commands import Bindings
from quorate.core.group.rpc import Reply
from quorate.core.machine.records import AgentRecord
from quorate.core.machine.write_batch import AGENT_MESSAGES, OPEN_RUNS
from quorate.core.structures.dicts import totals
from quorate.core.system.clock import NO_TIMER
from quorate.hosts.agents.directory.directory import BATCH_AGENTS, WANTED
from quorate.hosts.agents.model.classes import Classes
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.model.crashes import has_survived
from quorate.hosts.agents.model.failed_starts import is_lost_start
from quorate.hosts.agents.model.start_spec import spec_of
from quorate.hosts.agents.placement.candidates import Candidates
from quorate.hosts.agents.placement.occupancy import demand_of
from quorate.hosts.agents.placement.requirements import Requirements
from quorate.hosts.agents.placement.selection import explain
from quorate.hosts.workers.task_owner import TaskOwner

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


@dataclass
class _Backlog:
    """The progress with an ended lease that has many agents."""

    busy: list[str]
    """Its agents that are not dormant."""
    after: str = ""
    """The last dormant agent that was considered."""


@dataclass(eq=False, repr=False)
class FailoverPlacer(TaskOwner):
    """The leader's placer."""

    context: AgentContext
    bindings: Bindings
    candidates: Candidates
    classes: Classes

    def __post_init__(self) -> None:
        super().__init__(self.context.group, "placer")
        self._up_at: dict[str, float] = {}
        self._leads_since: float | None = None
        self._again = NO_TIMER
        self._again_at = float("inf")
        self._all = True
        """Whether the next pass looks at everything, and not only at `_fresh`."""
        self._fresh: dict[str, None] = {}
        """Agents that have become unplaced since the last pass."""
        self._wanted: dict[str, None] = {}
        """Agents of the backlog for which a message or a caller waits."""
        self.backlogs: dict[int, _Backlog] = {}
        """By ended lease."""
        self._queue_after = ""
        self._hopeless: set[tuple[Any, ...]] = set()
        self._deadline = float("inf")
        """The earliest deadline of a waiting start, in seconds of cluster time."""
        self._progress = self._left = self._cut_off = 0
        self._futile_passes = 0
        self._rest_s = 0.0
        """The duration of the last pass without progress, times `RESTS`."""
        self._failed_over: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.on_failed_over: Callable[[str, Mapping[str, int]], None] = lambda former, to: None
        """Called after a pass with a host that lost agents, and how many each new host got."""
        self.on_unplaced: Callable[[AgentRecord], None] = lambda record: None
        """Called in each pass with one agent for each demand that no host meets."""
        self.waiting = 0
        """The number of unplaced agents after the last pass."""
        self._counts: dict[str, int] = dict.fromkeys(
            ("placed", "expired", "refused", "unavailable", "passes", "without_room"), 0
        )
        self._group.requests.handle(WANTED, self._on_wanted)

    # --- events -----------------------------------------------------------------------------------

    def on_leader(self) -> None:
        """Start or stop placing when the leader changes."""
        if not self._group.leads:
            self._leads_since = None
            self.backlogs.clear()
            self._wanted.clear()
            self._group.error_log.succeeded(PLACEMENT)
        elif self._leads_since is None:
            self._leads_since = self._now()
            self.check()

    def on_peer(self, peer: str, *, up: bool) -> None:
        if up:
            self._up_at[peer] = self._now()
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

    def _on_wanted(self, peer: str, names: list[Any], reply: Reply) -> None:
        self.want(map(str, names))
        reply(None)

    def want(self, names: Iterable[str]) -> None:
        """Place these agents next, if their lease has ended."""
        if self._leads_since is not None:
            self._wanted.update(dict.fromkeys(record.name for record in self._orphans(names)))
            if self._wanted:
                self._check_within(0.0)

    def _orphans(self, names: Iterable[str]) -> list[AgentRecord]:
        machine = self._group.machine
        records = filter(None, map(machine.agent, names))
        return [record for record in records if record.lease and not machine.lease(record.lease)]

    def on_time(self) -> None:
        """Check periodically for unplaced agents, in case an event was missed."""
        if self._leads_since is None or self._again is not NO_TIMER or not self._goes_on():
            return
        if self._group.machine.ended_agent_leases() or self._group.machine.agents_on_count(0):
            self._check_within(0.0, everything=True)

    # --- scheduling -------------------------------------------------------------------------------

    def _check_within(self, delay_s: float, *, everything: bool = False) -> None:
        if self._stopped or not self._group.leads:
            return
        self._all = self._all or everything
        at = self._now() + delay_s
        if at >= self._again_at:
            return
        self._again.cancel()
        self._again_at = at
        self._again = self._group.scheduler.call_later(delay_s, self._begin)

    def _begin(self) -> None:
        if self._tasks:
            self._again = self._group.scheduler.call_later(BACKOFF_MIN_S, self._begin)
            return
        self._again = NO_TIMER
        self._again_at = float("inf")
        if not self._stopped and self._group.leads:
            self._tasks.spawn(self._pass())

    def _plan_next(self, took_s: float, *, everything: bool) -> None:
        """Schedule the next pass if agents remain, backing off while passes make no progress."""
        if self._progress or not self._left:
            self._futile_passes = 0
        if everything:
            self._rest_s = 0.0 if self._progress else RESTS * took_s
        if self._wanted:
            self._check_within(0.0)
        if not self._left:
            return
        delay_s = max(self._rest_s, self._backoff_s * (0.75 + 0.5 * self._group.rng.random()))
        self._futile_passes += 1
        due_s = max(BACKOFF_MIN_S, self._deadline - self._group.time.now_ms() / 1000)
        self._check_within(min(delay_s, due_s), everything=True)

    @property
    def _backoff_s(self) -> float:
        return backoff_s(self._futile_passes + 1, BACKOFF_MIN_S, BACKOFF_MAX_S)

    def _joining(self) -> float:
        """Return the seconds to wait for newly connected hosts to join, or 0."""
        now = self._now()
        since = self._leads_since if self._leads_since is not None else now
        rows = self.candidates.agent_hosts.rows
        left_s = 0.0
        for peer in self.context.members():
            if peer not in rows and self.context.reaches(peer):
                came_at = max(since, self._up_at.get(peer, since))
                left_s = max(left_s, came_at + JOIN_GRACE_S - now)
        return left_s

    # --- a pass -----------------------------------------------------------------------------------

    async def _pass(self) -> None:
        """Try to place all unplaced agents, or only those in `_fresh`."""
        began = self._now()
        everything = self._all
        self._all = False
        fresh = list(self._fresh)
        self._fresh = {}
        self._counts["passes"] += 1
        self._hopeless.clear()
        self._progress = self._left = self._cut_off = 0
        grace_s = self._joining()
        try:
            if everything:
                self._deadline = float("inf")
                await self._through_ended(only_count=grace_s > 0)
                await self._through_queue(only_count=grace_s > 0)
            else:
                await self._place_wanted()
                records = map(self._group.machine.agent, fresh)
                await self._place([one for one in records if one is not None and not one.lease])
        finally:
            self.waiting = self._left if everything else self.waiting + self._left
            while self._failed_over and not (self.backlogs and self._progress):
                self.on_failed_over(*self._failed_over.popitem())
        if not self._cut_off:
            self._group.error_log.succeeded(PLACEMENT)
        if grace_s > 0 and self._left:
            self._check_within(grace_s, everything=True)
        else:
            took_s = self._now() - began
            self._plan_next(took_s, everything=everything)

    def _goes_on(self) -> bool:
        return not self._stopped and self._group.leads and not self._cut_off

    async def _through_ended(self, *, only_count: bool) -> None:
        """Place the agents of the ended leases, but only one batch of each backlog."""
        machine = self._group.machine
        left = self._left
        leases = machine.ended_agent_leases()
        self.backlogs = {lease: self.backlogs[lease] for lease in leases if lease in self.backlogs}
        if not only_count:
            await self._place_wanted()
            for lease in filter(self._has_backlog, leases):
                await self._place_busy(lease)
            self._left = left  # the batches count those again
            for lease in leases:
                await self._place_batch(lease)
        if only_count or self.backlogs:
            self._left = left + sum(map(machine.agents_on_count, leases))

    def _has_backlog(self, lease: int) -> bool:
        return lease in self.backlogs or self._group.machine.agents_on_count(lease) > BATCH_AGENTS

    async def _place_busy(self, lease: int) -> None:
        """Place the agents of a lease that are not dormant. They are looked for only once."""
        if backlog := self.backlogs.get(lease):
            backlog.busy = [record.name for record in self._orphans(backlog.busy)]
            await self._place_all(backlog.busy)
            return
        backlog = self.backlogs[lease] = _Backlog([])
        async for page in self._pages(lease, ""):
            busy = [record for record in page if not self._is_dormant(record)]
            backlog.busy += [record.name for record in busy]
            await self._place(busy)

    async def _place_batch(self, lease: int) -> None:
        """Go through the agents of a lease, until a batch has made progress."""
        backlog = self.backlogs.get(lease) or _Backlog([])
        after = backlog.after
        backlog.after = ""
        async for page in self._pages(lease, after):
            progress = self._progress
            await self._place(page)
            if self._progress > progress and len(page) == BATCH_AGENTS:
                backlog.after = page[-1].name
                return
        if not after:  # those that remain have no room, or have failed
            self.backlogs.pop(lease, None)

    async def _pages(self, lease: int, after: str) -> AsyncIterator[list[AgentRecord]]:
        """Yield the agents of a lease. Those that are wanted meanwhile go before the next page."""
        while self._goes_on():
            await self._place_wanted()
            page = self._group.machine.agents_on(lease, after=after, limit=BATCH_AGENTS)
            yield page
            if len(page) < BATCH_AGENTS:
                return
            after = page[-1].name
            await asyncio.sleep(0)

    async def _place_wanted(self) -> None:
        names = list(self._wanted)
        self._wanted = {}
        await self._place_all(names)

    async def _place_all(self, names: list[str]) -> None:
        for batch in batched(names, BATCH_AGENTS, strict=False):
            await self._place(self._orphans(batch))

    def _is_dormant(self, record: AgentRecord) -> bool:
        """Return whether only a new message can give an agent anything to do."""
        machine = self._group.machine
        known = self.classes.get(record.kind)
        if record.reminders or record.status == "starting" or known is None or known.cls.eager:
            return False
        prefix = f"{record.name}*"
        stored = (OPEN_RUNS, AGENT_MESSAGES)
        has_work = any(machine.kv_range(prefix=prefix, ns=ns, limit=1) for ns in stored)
        return not (has_work or machine.downs_for(record.name, limit=1))

    async def _through_queue(self, *, only_count: bool) -> None:
        """Place the agents that have no host, oldest first."""
        machine = self._group.machine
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
        for batch in batched(queue, BATCH_AGENTS, strict=False):
            if not self._goes_on():
                return
            await self._place(batch)
            await asyncio.sleep(0)

    async def _place(self, page: Iterable[AgentRecord]) -> None:
        """Bind each agent to a host, or stop it if its deadline has passed.

        Hosts are chosen one at a time, so each choice counts for the next. The commands run
        concurrently.
        """
        await asyncio.gather(*self._commands(page))

    def _commands(self, page: Iterable[AgentRecord]) -> Iterator[Coroutine[Any, Any, None]]:
        for record in page:
            if record.status == "failed" or is_lost_start(self._group.machine, record):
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
            if until and until <= self._group.time.now_ms() / 1000:
                yield self._expire(record, demand)
            else:
                self._left += 1
                if until:
                    self._deadline = min(self._deadline, until)

    # --- commands to the Raft group ---------------------------------------------------------------

    async def _bind(self, record: AgentRecord, host: str, lease: int) -> None:
        # The work of a host that has stopped in good order is not suspected of a crash.
        mode = (
            "move" if record.lease and has_survived(self._group.machine, record.lease) else "take"
        )
        is_handed_over = mode == "move" and self._has_backlog(record.lease)  # by a graceful stop
        try:
            await self.bindings.bind(
                record.name, record.epoch, host, lease, mode, timeout=BIND_TIMEOUT_S
            )
        except Refused:  # the agent moved or died, or the host left: check in the next pass
            self.candidates.occupancy.forget(record.name)
            self._counts["refused"] += 1
            self._left += 1
        except QuorateError as error:
            self._on_unavailable(error)
        else:
            self._counts["placed"] += 1
            if record.lease and not is_handed_over:
                self._failed_over[record.host][host] += 1
            self._progress += 1

    async def _expire(self, record: AgentRecord, demand: Requirements) -> None:
        pool = self.candidates.pool()
        counts = self.candidates.occupancy.counts
        reason = f"{NO_CAPACITY}: {explain(pool, demand, counts)}"[:REASON_CHARS_MAX]
        try:
            await self.bindings.stop(
                record.name, life=record.life, reason=reason, timeout=BIND_TIMEOUT_S
            )
        except Refused:
            self._counts["refused"] += 1
        except QuorateError as error:
            self._on_unavailable(error)
        else:
            self._counts["expired"] += 1
            self._progress += 1

    def _on_unavailable(self, error: QuorateError) -> None:
        self._group.error_log.ended(PLACEMENT, error)
        self._counts["unavailable"] += 1
        self._left += 1
        self._cut_off += 1

    # --- shutdown ---------------------------------------------------------------------------------

    @property
    def idle(self) -> bool:
        """Whether every agent was placed at the last check."""
        return not self.waiting and not self._tasks

    def stop(self) -> None:
        self._again.cancel()
        super().stop()

    def statistics(self) -> dict[str, Any]:
        return {
            "waiting": self.waiting,
            "leads": self._leads_since is not None,
            "backoff_s": round(self._backoff_s, 3),
            **totals(self._counts),
        }


def _deadline_of(record: AgentRecord) -> float:
    """Return the placement deadline of a never-placed agent, in seconds of cluster time, or 0.

    An agent that lost its host has no deadline.
    """
    if record.lease or record.epoch != record.life:
        return 0.0
    return spec_of(record.spec).place_until
