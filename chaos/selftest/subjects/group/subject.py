"""The subject `group`: linearizable keys, leases and locks under faults and member changes."""

import random
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from quorate.chaos.selftest.subjects.group import checker
from quorate.chaos.selftest.subjects.group.clients import HUGE_BYTES, Callers, draw_load
from quorate.chaos.selftest.subjects.group.faults import FAULTS
from quorate.chaos.selftest.subjects.group.history import History, Op
from quorate.chaos.selftest.subjects.group.invariants import RaftInvariants
from quorate.chaos.selftest.subjects.group.locks import LockClients
from quorate.chaos.selftest.subjects.group.observers import telling
from quorate.chaos.virtual import disk
from quorate.chaos.virtual.faults import KINDS
from quorate.chaos.virtual.membership import CHANGES
from quorate.chaos.virtual.subject import Subject
from quorate.core.values import codec
from quorate.hosts.node.runtime import wiring
from quorate.hosts.user_code.value_validation import loaded

if TYPE_CHECKING:
    from quorate.chaos.patches import Change
    from quorate.chaos.virtual.machine import Machine
    from quorate.chaos.virtual.nemesis import OnDisk
    from quorate.chaos.virtual.options import Options
    from quorate.chaos.virtual.world import World
    from quorate.core.raft.driver import RaftDriver

QUIET_S = 3.0
KEYS_MAX = 1_000_000


class GroupSubject(Subject):
    """Checks that acknowledged writes are on every host, once, in an order that respects real time.

    After the faults end, every host must serve requests, and the leader must not change.
    """

    name = "group"
    kinds = (*KINDS, *CHANGES, *FAULTS)
    fault_kinds = FAULTS

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self.history = History()
        self.watch = RaftInvariants(self.history, world.transcript, world.find)
        rng = random.Random(f"{self.name} {options.seed}")
        load = options.more.get("load")
        drawn = draw_load(rng)
        drawn = replace(
            drawn,
            writes_per_s=drawn.writes_per_s / options.slowdown,
            reads_per_s=drawn.reads_per_s / options.slowdown,
            huge_bytes=random.Random(f"huge {options.seed}").choice(HUGE_BYTES),
        )
        self.callers = Callers(world, self.history, replace(drawn, **load) if load else drawn)
        self._raft = draw_raft(rng)
        self._counted_at = 0.0
        self.lockers = LockClients(world)
        self._fresh: dict[str, Op] = {}
        self._quiet_since: float | None = None
        self._quiet_term = 0
        self._last_index = 0

    def changes(self) -> tuple[Change, ...]:
        return (*telling(self.watch, self.history), *small_raft(self._raft))

    # --- during the faults ------------------------------------------------------------------------

    def on_process(self, machine: Machine) -> None:
        if not self.callers.over:
            self.callers.begin(machine)
            self.lockers.begin(machine)

    def on_killed(self, machine: Machine) -> None:
        if machine.folder is not None:
            self.watch.on_kill(machine.id, machine.folder.journal)
        self.callers.on_killed(machine)
        self.lockers.on_killed(machine)

    def on_disk(self, machine: Machine, what: OnDisk) -> None:
        if what != "copied":
            self.watch.on_wiped(machine.id)

    def look(self) -> None:
        drivers: dict[str, RaftDriver] = {}
        for machine in self.world.running():
            host: Any = machine.host
            if host.state == "running":
                drivers[machine.id] = host.runtime.raft
                if machine.awake:
                    # An entry stays in the cache until it is on disk, whatever its size.
                    unsynced_bytes = sum(len(op.value or "") for op in self.callers.huge)
                    cache_max = self._raft["cache_bytes_max"] + unsynced_bytes
                    self.watch.check(self.world.now, machine.id, host.runtime.raft, cache_max)
        leaders = [driver for driver in drivers.values() if driver.node.is_leader]
        newest = max((driver.node.term for driver in drivers.values()), default=0)
        for leader in leaders:
            if leader.node.term == newest:
                self.watch.check_leader(leader, drivers)
                self.watch.check_commit(leader, drivers)
        self._check_links()

    def _check_links(self) -> None:
        """Check that no link stalls with queued bytes, and that none is flooded."""
        now, network = self.world.now, self.world.network
        stalled = network.idle_too_long()
        if stalled is not None:
            self.world.find(
                f"bytes wait on the idle link {stalled.source}>{stalled.target}: it forgot to flush"
            )
        elapsed_s = now - self._counted_at
        for pair, link in network.links.items():
            self.watch.count(pair, link.messages, elapsed_s)
        if elapsed_s >= 1.0:
            self._counted_at = now

    # --- healing and checking ---------------------------------------------------------------------

    def calm(self) -> None:
        self.callers.over = self.lockers.over = True

    def missing(self) -> str:
        """Require that every host serves, has caught up, and keeps its leader."""
        machines = list(self.world.machines.values())
        if not all(machine.running for machine in machines):
            return "some host is not running"
        for machine in machines:
            if not self._has_written(machine):
                return f"a fresh write of {machine.id} did not succeed"
        hosts: list[Any] = [machine.host for machine in machines]
        if any(op.outcome == "pending" for op in self.history.ops):
            return "some call has not ended"
        if not self._caught_up(hosts):
            return "some host has not caught up"
        return self._has_unrest(max(host.runtime.group.term for host in hosts))

    def _caught_up(self, hosts: list[Any]) -> bool:
        """Return whether all hosts have caught up.

        Other subjects keep the log growing, so with them the hosts only need to reach a fixed
        index. `RaftInvariants` compares their states entry by entry.
        """
        if len(self.options.subjects) == 1:
            return len({host.runtime.group.machine.digest for host in hosts}) == 1
        applied = [host.runtime.group.machine.applied_index for host in hosts]
        self._last_index = self._last_index or max(applied)
        return min(applied) >= self._last_index

    def _has_written(self, machine: Machine) -> bool:
        """Retry a write on this host, and return whether one has been acknowledged."""
        op = self._fresh.get(machine.id)
        if op is None or op.outcome in ("no", "unknown"):
            op = self._fresh[machine.id] = self.callers.add(machine)
        return op.outcome == "ok"

    def _has_unrest(self, term: int) -> str:
        """Check that the healed group holds no election for `QUIET_S`."""
        now = self.world.now
        if self._quiet_since is None:
            if self.world.leader() is None:  # a slow one resigned after the fresh writes
                return "no host leads"
            self._quiet_since, self._quiet_term = now, term
        if term != self._quiet_term:
            self.world.find(
                f"an election in a healthy group: term {self._quiet_term} became {term}"
            )
        return (
            ""
            if now - self._quiet_since >= QUIET_S
            else "the leader has not been stable for long enough"
        )

    def judge(self) -> list[str]:
        states = {machine.id: _contents(machine) for machine in self.world.running()}
        return checker.evaluate(self.history, states)

    def counts(self) -> dict[str, int]:
        ops = self.history.ops
        reads = sum(op.kind == "read" and op.outcome == "ok" for op in ops)
        writes = len(self.history.acknowledged())
        return {
            "answered": reads + writes,
            "calls": len(ops),
            "writes": writes,
            "huge_writes": sum(op.outcome == "ok" for op in self.callers.huge),
            "reads": reads,
            "locks": self.lockers.granted,
            "leaders": self.watch.leader_changes,
        }


def draw_raft(rng: random.Random) -> dict[str, Any]:
    """Draw small Raft limits, so that situations that are rare on a real host are common."""
    return {
        "append_bytes_max": rng.choice((2_000, 16_000, 100_000)),
        "entry_bytes_max": rng.choice((600, 8_000, 64_000)),
        "in_flight_messages_max": rng.choice((2, 8, 32)),
        "in_flight_bytes_max": rng.choice((8_000, 200_000)),
        "queue_batches_max": rng.choice((8, 500)),
        "snapshot_chunk_bytes": rng.choice((3_000, 20_000)),
        "snapshot_window_chunks": rng.choice((2, 8)),
        "trailing_entries": rng.choice((5, 50, 2_000)),
        "compact_slack_entries": rng.choice((5, 50)),
        "cache_bytes_max": rng.choice((2_000, 100_000)),
        "disk_stall_max_s": 3.0,
        "staging_lag_entries_max": 20,
    }


def small_raft(limits: dict[str, Any]) -> tuple[Change, ...]:
    """Make every host use the limits that `draw_raft` gave."""
    config = {name: value for name, value in limits.items() if name != "cache_bytes_max"}
    return (
        (wiring, "RaftConfig", partial(wiring.RaftConfig, **config)),
        (disk, "Journal", partial(disk.Journal, cache_bytes_max=limits["cache_bytes_max"])),
    )


def _contents(machine: Machine) -> dict[str, tuple[str, int, int]]:
    """Everything in the key-value space: key -> (value, version, revision)."""
    host: Any = machine.host
    return {
        record.key: (
            codec.loads(loaded(host.runtime.group.machine, record.value)),
            record.version,
            record.mod_revision,
        )
        for record in host.runtime.group.machine.kv_range(limit=KEYS_MAX)
    }
