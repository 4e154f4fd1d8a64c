"""Disasters, and the procedures of the manual with which an operator answers them.

A procedure is a generator. It yields what it is waiting for, and is resumed a moment later. The
ordinary faults of the run go on meanwhile, so every step is retried until it succeeds.
"""

import random
from collections.abc import Awaitable, Callable, Generator, Iterator, Sequence

from quorate.chaos.selftest.subjects.disasters.ledger import Ledger
from quorate.chaos.virtual import backups, disk_rollbacks
from quorate.chaos.virtual.faults import cut
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Nemesis
from quorate.chaos.virtual.storage.memory_engine import MemoryEngine
from quorate.chaos.virtual.time import EPOCH_S
from quorate.core.errors import QuorateError
from quorate.core.raft.journal import TABLES, Journal
from quorate.hosts.node.backup.restore import NO_LOOP
from quorate.hosts.node.host import Host

Steps = Iterator[str]

CALL_S = 2.0
HISTORY = ("member change", "snapshot")


class Procedures:
    """The disasters of one run, one at a time.

    Args:
        history: What precedes a recovery or a restore: any of `HISTORY`. It is drawn by default.
    """

    def __init__(
        self, nemesis: Nemesis, ledger: Ledger, rng: random.Random, history: Sequence[str] | None
    ) -> None:
        self._history = history
        self._nemesis, self._world, self._ledger, self._rng = nemesis, nemesis.world, ledger, rng
        self._machines = list(self._world.machines.values())
        self._learners: set[str] = set()
        self.outdated: set[str] = set()
        """Hosts whose disks belong to a group that was replaced."""

    # --- the disasters ----------------------------------------------------------------------------

    def recover(self) -> Steps:
        """All hosts but one are lost. The survivor is recovered and the others join it."""
        if len(self._machines) == 1:
            yield from self.restore()  # nothing survives
            return
        if (yield from self._build_history()):
            self._world.reached("recovery after a member change")
        voters = self._voters()  # the only voter needs no recovery
        survivor = self._rng.choice([one for one in self._machines if [one] != voters])
        self._learners.discard(survivor.id)
        lost = [machine for machine in self._machines if machine is not survivor]
        if self._rng.random() < 0.5 and not self._nemesis.over:  # the survivor falls behind first
            links = self._world.network.of(survivor.id)
            lagging = self._rng.sample(links, self._rng.randint(1, len(links)))
            cut(self._nemesis, self._rng, lagging, f"cut links of {survivor.id}", (1.0, 1.0))
            yield from self._sleep(0.2, 0.9)
        self._nemesis.note("all hosts but", survivor.id, "are lost")
        self._stop(lost)
        yield from self._sleep(0.0, 0.5)
        self._stop([survivor])
        self._replace_group(lost)
        disk = survivor.disk
        self._ledger.on_recover(Journal(MemoryEngine(TABLES, NO_LOOP, disk.model, image=disk.log)))
        self._ledger.on_disks_left([survivor])
        recovery = backups.recover(survivor, self._rng, EPOCH_S + self._world.now)
        self._nemesis.note("recovered", survivor.id, "at entry", recovery.last_index)
        self._world.reached("recovery")
        self._start(survivor)
        if len(self._machines) > 2 and self._rng.random() < 0.3:
            yield from self._lost_host_returns(self._rng.choice(lost))
        yield from self._join(lost)

    def restore(self) -> Steps:
        """A backup is made under load. Later all hosts are replaced by hosts restored from it."""
        yield from self._build_history()
        began_at_s, backup = yield from self._back_up()
        yield from self._sleep(0.0, 1.5)
        self._stop(self._machines)
        self._replace_group([])
        voters = self._voters()
        count = self._rng.choice((len(voters), self._rng.randint(1, len(voters))))
        restored = self._rng.sample(voters, count)
        self._nemesis.note("restore onto", "+".join(machine.id for machine in restored))
        for machine in self._machines:
            self._empty(machine, join=machine not in restored)
        backups.restore(backup, restored, self._rng, EPOCH_S + self._world.now)
        self._ledger.on_restore(began_at_s, backups.VirtualBackup(backup).check().missing)
        self._world.reached("restore")
        for machine in restored:
            self._start(machine)
        yield from self._join([machine for machine in self._machines if machine not in restored])

    def rollback(self, how: disk_rollbacks.How) -> Steps:
        """The files of a stopped host are overwritten with an older copy."""
        if len(self._machines) == 1 or (how != "stores" and len(self._voters()) < 3):
            yield from self.restore()  # the other hosts could not repair it
            return
        machine = self._rng.choice(self._machines)
        self._stop([machine])
        roll_back = disk_rollbacks.take_copy(self._nemesis, machine, how)
        self._start(machine)
        yield from self._sleep(0.5, 2.0)
        self._stop([machine])
        roll_back()
        self._ledger.on_disks_left(self._machines)
        if how == "stores":
            self._ledger.release_lost_numbers()
        yield from self._sleep(0.0, 0.5)
        self._start(machine)
        yield from self.settle()

    def _lost_host_returns(self, machine: Machine) -> Steps:
        """A host of the old group starts after all. The recovered group must refuse it."""
        self._nemesis.note(machine.id, "returns with its old disk")
        self._start(machine)
        yield from self._sleep(0.5, 1.5)
        self._stop([machine])

    # --- the cluster's past -----------------------------------------------------------------------

    def _build_history(self) -> Generator[str, None, bool]:
        """Leave member changes and snapshots in the log. Return whether a member was changed."""
        drawn = self._rng.choices(HISTORY, k=self._rng.choice((0, 1, 1, 2)))
        changed = False
        for event in drawn if self._history is None else self._history:
            machine = self._rng.choice(self._machines)
            if event == "snapshot":
                yield from self._snapshot()
            elif len([one for one in self._voters() if one is not machine]) >= 2:
                yield from self._replace_member(machine)
                changed = True
        return changed

    def _replace_member(self, machine: Machine) -> Steps:
        self._nemesis.note("replace member", machine.id)
        while (roles := self._roles()) is None or machine.id in roles:
            yield from self._on_leader(
                f"remove {machine.id}", lambda host: host.members.remove(machine.id)
            )
        self._stop([machine])
        others = [one for one in self._machines if one is not machine]
        self._ledger.on_disks_left(others)
        yield from self._join([machine])

    def _snapshot(self) -> Steps:
        async def compact(host: Host) -> None:
            await host.snapshot(timeout=CALL_S)
            host.runtime.raft.compact()

        self._nemesis.note("snapshots and compaction")
        for machine in self._machines:
            if self._rng.random() < 0.7:
                yield from self._call(machine, "a snapshot", compact)

    def _back_up(self) -> Generator[str, None, tuple[float, bytes]]:
        while True:
            machine, began_at_s = self._rng.choice(self._machines), self._world.now
            backup = yield from self._call(
                machine, "a backup", lambda host: backups.back_up(host, CALL_S)
            )
            if backup is not None:
                self._nemesis.note(machine.id, f"made the backup that began at {began_at_s:.4f}")
                return began_at_s, backup

    # --- members ----------------------------------------------------------------------------------

    def note_roles(self) -> Steps:
        """Remember the learners, so that they join as learners again."""
        while (roles := self._roles()) is None or len(roles) < len(self._machines):
            yield "a leader and all members"
        self._learners = {host for host, role in roles.items() if role == "learner"}

    def _voters(self) -> list[Machine]:
        return [machine for machine in self._machines if machine.id not in self._learners]

    def _roles(self) -> dict[str, str] | None:
        """Return the leader's committed members and their roles, or None if there are none."""
        leader = self._world.leader()
        if leader is None or leader.host is None or leader.id in self.outdated:
            return None
        node = leader.host.runtime.raft.node
        if node.commit_index < max(node.configuration_index, node.leadership.term_start):
            return None
        return {member.id: member.role for member in node.configuration.members}

    def _join(self, machines: Sequence[Machine]) -> Steps:
        """Start the machines with empty disks and add them to the group."""
        for machine in machines:
            self._empty(machine, join=True)
            self._start(machine)
        for machine in machines:
            yield from self._add(machine.id)
        yield from self.settle()

    def _add(self, host_id: str) -> Steps:
        role = "learner" if host_id in self._learners else "voter"
        while host_id not in (self._roles() or ()):
            yield from self._on_leader(
                f"add {host_id}",
                lambda host: host.members.add(host_id, f"{host_id}:1", role=role, timeout=CALL_S),
            )

    def settle(self) -> Steps:
        """Wait until every host has its role, has caught up, and holds its keys of the stores."""
        while problem := self._unsettled():
            yield problem

    def _unsettled(self) -> str:
        roles = self._roles()
        if roles is None:
            return "a leader"
        for machine in self._machines:
            host, role = machine.host, "learner" if machine.id in self._learners else "voter"
            if host is None or host.state != "running" or roles.get(machine.id) != role:
                return f"{machine.id} to be a {role}"
            if host.runtime.raft.journal.doubt:
                return f"{machine.id} to catch up"
            ring = host.runtime.stores.replica.ring if host.runtime.stores.is_open else None
            if ring is None or ring.before is not None or len(ring.hosts) < len(roles):
                return f"the stores' keys to reach their owners ({machine.id} has {ring})"
        return ""

    # --- machines ---------------------------------------------------------------------------------

    def _stop(self, machines: Sequence[Machine]) -> None:
        for machine in machines:
            self._nemesis.out.add(machine.id)
            self._nemesis.kill(machine)

    def _start(self, machine: Machine) -> None:
        self._nemesis.out.discard(machine.id)
        self._nemesis.start(machine)

    def _empty(self, machine: Machine, *, join: bool) -> None:
        self._world.network.drop_in_flight(machine.id)
        self._nemesis.wipe(machine)
        machine.settings |= {"join": join, "peers": {}}
        self.outdated.discard(machine.id)

    def _replace_group(self, outdated: Sequence[Machine]) -> None:
        for machine in self._machines:
            self._world.network.drop_in_flight(machine.id)
        self.outdated = {machine.id for machine in outdated}
        for listener in self._nemesis.listeners:
            listener.on_new_group()

    def _sleep(self, low_s: float, high_s: float) -> Steps:
        until = self._world.now + self._rng.uniform(low_s, high_s)
        while self._world.now < until:
            yield "time to pass"

    def _on_leader(self, what: str, call: Callable[[Host], Awaitable[object]]) -> Steps:
        leader = self._world.leader()
        if leader is None or self._roles() is None:
            yield f"a leader, to {what}"
        else:
            yield from self._call(leader, what, call)

    def _call[T](
        self, machine: Machine, what: str, call: Callable[[Host], Awaitable[T]]
    ) -> Generator[str, None, T | None]:
        """Run `call` in the machine's process. Return None if the call or the process fails."""
        host, incarnation = machine.host, machine.incarnation
        if host is None or host.state != "running":
            yield f"{machine.id} to run, for {what}"
            return None
        results: list[T | None] = []

        async def run() -> None:
            try:
                results.append(await call(host))
            except QuorateError as error:
                self._world.transcript.note("operator:", what, type(error).__name__, error)
                results.append(None)

        machine.spawn(run())
        while not results and machine.incarnation is incarnation:
            yield f"{machine.id}: {what}"
        return results[0] if results else None
