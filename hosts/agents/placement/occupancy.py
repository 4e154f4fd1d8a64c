"""Maintains the counts of placed agents on which placement decisions are based.

Applied placements are read from the Raft group's state. This host's own choices are counted too,
until the agent's record changes or `PENDING_S` passes. Agent totals come from the group's counters.
Demands with resources or a spread group are read once, and then updated with each change.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from quorate.core.errors import UsageError
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import AgentRecord
from quorate.core.system.clock import NO_TIMER, Clock, Scheduler
from quorate.hosts.agents.directory.directory import Change
from quorate.hosts.agents.model.start_spec import spec_of
from quorate.hosts.agents.placement.counts import Counts
from quorate.hosts.agents.placement.requirements import Requirements

PENDING_S: Final = 10.0
PENDING_MAX_CHOICES: Final = 65_536
READ_PAGE_AGENTS: Final = 500


class _Pending(NamedTuple):
    lease: int
    demand: Requirements
    until_s: float


def demand_of(record: AgentRecord) -> Requirements:
    """Return the agent's demand. If that is unreadable, require only its class."""
    try:
        demand = Requirements.from_plain(spec_of(record.spec).demand)
    except UsageError:
        return Requirements(record.kind)
    return demand if demand.kind else demand._replace(kind=record.kind)


def _may_be_tracked(spec: bytes) -> bool:
    """Check cheaply whether a spec may have resources or a spread group, without decoding it."""
    return b"resources" in spec or b"spread" in spec


class Occupancy:
    """The placement counts by lease. `counts` is up to date after `refresh`."""

    def __init__(
        self, machine: Callable[[], Machine], *, clock: Clock, scheduler: Scheduler
    ) -> None:
        self._machine = machine
        self._now = clock.monotonic
        self._scheduler = scheduler
        self.counts = Counts()
        self._counted_at: tuple[int, int, tuple[int, ...]] | None = None
        self._placed: dict[str, tuple[int, Requirements]] = {}
        """Name -> (lease, demand), for agents with resources or a spread group."""
        self._known: dict[Requirements, Requirements] = {}
        """Interns equal demands."""
        self._pending: dict[str, _Pending] = {}
        self._pending_on: Counter[int] = Counter()
        self._reader = NO_TIMER
        self._read_after = ""
        self.complete = False
        """Whether all placed agents have been read. Until then, reservations may be
        undercounted.
        """

    # --- lifecycle --------------------------------------------------------------------------------

    def start(self) -> None:
        """Read all placed agents, a page at a time."""
        self._placed.clear()
        self.counts.reserved.clear()
        self.counts.groups.clear()
        for pending in self._pending.values():
            self.counts.reserve(pending.lease, pending.demand, 1)
        self._read_after = ""
        self.complete = False
        if self._reader is NO_TIMER:
            self._reader = self._scheduler.call_later(0.0, self._read_some)

    def stop(self) -> None:
        self._reader.cancel()
        self._reader = NO_TIMER

    def _read_some(self) -> None:
        page = self._machine().agents(limit=READ_PAGE_AGENTS, after=self._read_after)
        for record in page:
            self._note(record.name, record)
        if len(page) < READ_PAGE_AGENTS:
            self._reader = NO_TIMER
            self.complete = True
            return
        self._read_after = page[-1].name
        self._reader = self._scheduler.call_later(0.0, self._read_some)

    # --- applied placements -----------------------------------------------------------------------

    def on_changes(self, changes: Iterable[Change]) -> None:
        """Handle the binding changes of an applied log entry."""
        for name, record, why in changes:
            if why != "updated":
                self.forget(name)
                self._note(name, record)

    def _note(self, name: str, record: AgentRecord | None) -> None:
        old = self._placed.pop(name, None)
        if old is not None:
            self.counts.reserve(*old, -1)
        if record is not None and record.lease and _may_be_tracked(record.spec):
            demand = demand_of(record)
            if demand.tracked:
                demand = self._known.setdefault(demand, demand)
                if len(self._known) > 4096:
                    self._known.clear()
                self._placed[name] = (record.lease, demand)
                self.counts.reserve(record.lease, demand, 1)

    # --- pending placements -----------------------------------------------------------------------

    def expect(self, name: str, lease: int, demand: Requirements) -> None:
        """Count a placement that this host has chosen and the Raft group has not yet applied."""
        self.forget(name)
        if len(self._pending) >= PENDING_MAX_CHOICES:
            self.forget(next(iter(self._pending)))
        self._pending[name] = _Pending(lease, demand, self._now() + PENDING_S)
        self._pending_on[lease] += 1
        self.counts.take(lease, demand)

    def forget(self, name: str) -> None:
        """Stop counting a pending placement, because it was applied or abandoned."""
        pending = self._pending.pop(name, None)
        if pending is not None:
            self._pending_on[pending.lease] -= 1
            if not self._pending_on[pending.lease]:
                del self._pending_on[pending.lease]
            self.counts.give(pending.lease, pending.demand)

    def sweep(self) -> None:
        """Drop pending placements that have expired."""
        now = self._now()
        for name, pending in list(self._pending.items()):
            if pending.until_s > now:
                break
            self.forget(name)

    # --- queries ----------------------------------------------------------------------------------

    def refresh(self, leases: tuple[int, ...]) -> Counts:
        """Return the current counts for these leases."""
        machine = self._machine()
        at = (id(machine), machine.revision, leases)
        if at == self._counted_at:
            return self.counts
        self.counts.agents = Counter(
            {lease: machine.agents_on_count(lease) + self._pending_on[lease] for lease in leases}
        )
        self._counted_at = at
        return self.counts

    def statistics(self) -> dict[str, Any]:
        return {
            "tracked": len(self._placed),
            "pending": len(self._pending),
            "complete": self.complete,
        }
