"""Looks up the locations of agents in this host's copy of the Raft group.

Invariants: lookups show the state that this host has applied, and never a binding that it knows to
be replaced. The entry that changes a record also updates the cache and wakes the waiters for that
name.
"""

import asyncio
import math
from collections.abc import Iterable
from typing import Final, NamedTuple

from quorate.core.errors import WrongType
from quorate.core.group.group import Group
from quorate.core.group.signals import Signal
from quorate.core.machine.records import AgentRecord
from quorate.core.structures.dicts import drop_oldest
from quorate.hosts.agents.directory.hosts import AgentHosts, missing_class
from quorate.hosts.agents.model.classes import Classes
from quorate.hosts.agents.model.crashes import has_survived
from quorate.hosts.agents.model.former_names import is_script_alias

CACHED_RECORDS_MAX: Final = 32_768
ENDED_RECORDS_MAX: Final = 1024
BATCH_AGENTS: Final = 256
"""The number of agents that the leader binds at once. With more on a lease, their order matters."""
WANTED: Final = "agent.wanted"
PLACEMENT_WAIT_S: Final = 2.0

Change = tuple[str, AgentRecord | None, str]
"""(name, current record, reason)"""


class Location(NamedTuple):
    """The host, epoch and status of an agent."""

    host: str
    """The ID of its host. Empty while the agent waits for placement."""
    epoch: int
    status: str
    """`starting`, `active`, `passive`, `migrating`, `stopping` or `failed`, as its host reports, or
    `recovering` during a failover.
    """


class Directory:
    """A cache of the agent bindings that this host has applied."""

    def __init__(
        self, group: Group, hosts: AgentHosts, classes: Classes, loop: asyncio.AbstractEventLoop
    ) -> None:
        self._group = group
        self._hosts = hosts
        self._classes = classes
        self._loop = loop
        self._cache: dict[str, AgentRecord] = {}
        self._ended: dict[str, AgentRecord] = {}
        self._changed = Signal(self._loop.create_future)
        self._wanted: list[str] = []
        self._misses = 0

    # --- lookups ----------------------------------------------------------------------------------

    def lookup(self, name: str) -> AgentRecord | None:
        """Return the record of a live agent, or None."""
        record = self._cache.get(name)
        return self._load(name) if record is None else record

    def _load(self, name: str) -> AgentRecord | None:
        self._misses += 1
        record = self._group.machine.agent(name)
        if record is not None:
            if len(self._cache) >= CACHED_RECORDS_MAX:
                # Listing the keys takes linear time, so evict many at once.
                for old in list(self._cache)[: CACHED_RECORDS_MAX // 16]:
                    del self._cache[old]
            self._cache[name] = record
        return record

    def cached(self, name: str) -> AgentRecord | None:
        """Return the record only if it is cached."""
        return self._cache.get(name)

    def peek(self, name: str) -> AgentRecord | None:
        """Like `lookup`, but without caching the result."""
        return self._cache.get(name) or self._group.machine.agent(name)

    def runs(self, record: AgentRecord) -> bool:
        """Return whether the binding's lease is alive, so that its host may run the agent."""
        return record.lease != 0 and self._hosts.is_alive(record.lease)

    def location(self, record: AgentRecord) -> Location:
        """Return what a binding says about its agent's location."""
        status = "recovering" if record.lease and not self.runs(record) else record.status
        return Location(record.host, record.epoch, status)

    def has_lease(self, host: str) -> bool:
        """Return whether a host may run agents, as far as is known here."""
        return host in self._hosts.rows

    def why_unplaced(self, name: str) -> str:
        """Return what is known to keep every host from running this agent, or ""."""
        if self._group.stalled:
            return f"this host is stalled: {self._group.stalled}"
        record = self.peek(name)
        if record is None or self.runs(record):
            return ""
        reason = missing_class(self._hosts.rows.values(), record)
        if reason and (hosts := self._hosts.unavailable_for(record)):
            return (
                f"the hosts that have the class {record.kind!r} ({', '.join(hosts)}) are too slow "
                "to hold a lease for agents; `quorate health` shows why"
            )
        return reason

    def accepted_methods(self, kinds: Iterable[str]) -> list[list[str]]:
        """Return the method names that each other host accepts for these kinds."""
        return [
            row.methods.get(kind, "").split()
            for kind in kinds
            for row in self._hosts.rows.values()
            if row.methods and kind in row.classes and row.id != self._group.host_id
        ]

    def class_error(self, name: str, kind: str) -> WrongType | None:
        """Return an error if the agent is not an instance of `kind`, and both classes are known."""
        if not kind or (record := self.lookup(name)) is None or record.kind == kind:
            return None
        if (local := self._classes.get(record.kind)) and kind in local.lineage:
            return None
        actual = self._lineage(record.kind)
        kinds = wanted.kinds if (wanted := self._classes.get(kind)) else (kind,)
        is_instance = any(base in kinds or is_script_alias(base, kind) for base in actual)
        if is_instance or not actual or not self._lineage(kind):
            return None
        return WrongType(
            f"agent {name!r} has the class {record.kind!r}, not {kind!r}: all classes share one "
            "set of names, so give each class its own prefix, as in 'order:42'"
        )

    def _lineage(self, kind: str) -> set[str]:
        """Return a class's lineage on all hosts, whose code differs during a deploy."""
        local = self._classes.get(kind)
        remote = [row.lineages.get(kind, ()) for row in self._hosts.rows.values() if row.lineages]
        return set(local.lineage if local else ()).union(*remote)

    async def check_class(self, name: str, kind: str, until: float) -> None:
        """Raise `class_error` once this host has caught up, as the agent may have been replaced."""
        if self.class_error(name, kind):
            left_s = max(0.0, until - self._group.clock.monotonic())
            await self._group.read_point("linearizable", min(left_s, self._group.timeout_s))
            if error := self.class_error(name, kind):
                raise error

    # --- events -----------------------------------------------------------------------------------

    def on_changes(self, changes: Iterable[Change]) -> None:
        """Handle the binding changes of an applied log entry."""
        cache = self._cache
        for name, record, _ in changes:
            if name in cache:
                if record is None:
                    self._keep_ended(cache.pop(name))
                else:
                    cache[name] = record
            if name in self._changed.waiters:
                self._changed.notify(name)

    def _keep_ended(self, record: AgentRecord) -> None:
        self._ended.pop(record.name, None)
        self._ended[record.name] = record
        drop_oldest(self._ended, ENDED_RECORDS_MAX)

    def ended(self, name: str) -> AgentRecord | None:
        """Return the last cached record of an agent that died recently."""
        return self._ended.get(name)

    def on_everything_changed(self) -> None:
        """Clear the cache and wake all waiters, after a snapshot or a change of hosts."""
        self._cache.clear()
        self.wake_all()

    def wake_all(self) -> None:
        """Wake all waiters, so that they check again."""
        self._changed.notify_all()

    async def wait(self, name: str, until: float, wait_max_s: float = math.inf) -> bool:
        """Wait for the next change of the name or the hosts. Returns False at `until`
        (monotonic), or after `wait_max_s` seconds.
        """
        now = self._group.clock.monotonic()
        left_s = min(until, now + wait_max_s) - now
        if left_s <= 0:
            return False
        if self.is_in_backlog(name):
            self._want(name)
        return await self._changed.wait(timeout_s=left_s, key=name)

    # --- agents whose host has gone ---------------------------------------------------------------

    def has_ended_leases(self) -> bool:
        """Return whether any agent is bound to a lease that has ended."""
        return bool(self._group.machine.ended_agent_leases())

    def is_in_backlog(self, name: str) -> bool:
        """Return whether an agent waits behind many others, or was left to the leader."""
        record = self.peek(name)
        machine = self._group.machine
        if record is None or not record.lease or self.runs(record) or record.status == "failed":
            return False
        if machine.lease(record.lease) or missing_class(self._hosts.rows.values(), record):
            return False
        is_many = machine.agents_on_count(record.lease) > BATCH_AGENTS
        return is_many or has_survived(machine, record.lease)

    def _want(self, name: str) -> None:
        """Ask the leader to place an agent next. Whoever waits for it asks again."""
        if not self._wanted:
            self._group.scheduler.call_soon(self._send_wanted)
        self._wanted.append(name)

    def _send_wanted(self) -> None:
        names = self._wanted
        self._wanted = []
        if leader := self._group.leader:
            for at in range(0, len(names), BATCH_AGENTS):
                self._group.requests.notify(leader, WANTED, names[at : at + BATCH_AGENTS])

    async def wait_placed(self, names: Iterable[str], until: float) -> None:
        """Have those agents placed now that are in a backlog, if there is room."""
        backlog = [name for name in names if self.is_in_backlog(name)]
        for name in backlog:
            self._want(name)
        for name in backlog:
            limit = min(until, self._group.clock.monotonic() + PLACEMENT_WAIT_S)
            while self.is_in_backlog(name):
                if not await self.wait(name, limit):
                    return

    def statistics(self) -> dict[str, object]:
        return {
            "cached": len(self._cache),
            "misses_total": self._misses,
            **self._changed.statistics(),
        }
