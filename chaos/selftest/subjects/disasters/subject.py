"""Runs in which a cluster that uses every feature is recovered, restored or rolled back.

The other subjects assume that no acknowledged write is ever lost. This one knows which writes a
disaster may lose (ledger.py), so it has the cluster to itself.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.selftest.subjects.disasters.audit import audit_group, audit_stores
from quorate.chaos.selftest.subjects.disasters.ledger import Ledger, Position
from quorate.chaos.selftest.subjects.disasters.procedures import Procedures, Steps
from quorate.chaos.selftest.subjects.disasters.workload import CALL_S, Account, Workload
from quorate.chaos.selftest.subjects.group.subject import draw_raft, small_raft
from quorate.chaos.selftest.subjects.mixed.configuration import MIXED
from quorate.chaos.virtual.faults import USUAL
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import FaultSpec, Nemesis
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World
from quorate.core.errors import QuorateError
from quorate.hosts.node.host import Host

Disaster = Callable[[Procedures], Steps]

DISASTERS: dict[str, Disaster] = {
    "recover": Procedures.recover,
    "restore": Procedures.restore,
    "detectable rollback": partial(Procedures.rollback, how="detectable"),
    "rollback with restored": partial(Procedures.rollback, how="restored"),
    "rollback of stores": partial(Procedures.rollback, how="stores"),
}
WEIGHTS = (4, 4, 1, 1, 1)
CLIENTS = 2
"""On each host."""
CALLS_PER_S = 24.0
"""Of all clients together, while no call has to wait."""
AUDIT_S = 5.0


class DisastersSubject(Subject):
    """Clients on every host, one or two disasters, and an audit of all data.

    In `options.more`, `disasters` and `history` replace the drawn ones (see `Procedures`).
    """

    name = "disasters"
    kinds = (*USUAL, "transfer", "compact")

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self.fault_kinds = {name: partial(self._strike, one) for name, one in DISASTERS.items()}
        self._rng = random.Random(f"disasters {options.seed}")
        self._ledger = Ledger(lambda: world.now, world.find)
        self._workload = Workload(self._ledger, list(world.machines), self._committed, self._rng)
        self._procedures: Procedures | None = None
        self._queued: deque[Steps] = deque()
        self._waits_for = ""
        self._position: Position = (0, 0)
        self._clients_stopped = False
        self._healing = self._heal()

    @classmethod
    def planned(cls, options: Options) -> list[FaultSpec]:
        rng = random.Random(f"disasters plan {options.seed}")
        drawn = rng.choices(list(DISASTERS), WEIGHTS, k=rng.choice((1, 1, 2)))
        kinds: Sequence[str] = options.more.get("disasters", drawn)
        times = sorted(rng.uniform(0.2, 0.6) * options.seconds for _ in kinds)
        return [FaultSpec(*one, rng.getrandbits(32)) for one in zip(times, kinds, strict=True)]

    def changes(self) -> tuple[Change, ...]:
        if MIXED in self.options.subjects:
            return ()  # it draws the limits
        return small_raft(draw_raft(random.Random(f"{self.name} {self.options.seed}")))

    def settings(self) -> dict[str, Any]:
        quick = {"heartbeat_s": 0.1, "election_min_s": 0.35, "election_max_s": 0.7}
        return {**quick, "agent_lease_s": 1.0, "session_lease_s": 1.5, "timeout_s": CALL_S}

    # --- disasters --------------------------------------------------------------------------------

    def _strike(self, disaster: Disaster, nemesis: Nemesis, rng: random.Random) -> None:
        if self._procedures is None:
            history = self.options.more.get("history")
            self._procedures = Procedures(nemesis, self._ledger, rng, history)
            self._queued.append(self._procedures.note_roles())
        self._queued.append(disaster(self._procedures))

    def look(self) -> None:
        groups = {
            machine.folder.journal.group: machine.id
            for machine in self.world.running()
            if machine.folder and machine.folder.journal.group and not self._is_outdated(machine)
        }
        if len(groups) > 1:
            self.world.find(f"hosts {' and '.join(groups.values())} have different group IDs")
        while self._queued:
            self._waits_for = next(self._queued[0], "")
            if self._waits_for:
                return
            self._queued.popleft()

    def _committed(self) -> Position:
        """Return the newest entry that a host of the current group is known to have applied."""
        for machine in self.world.machines.values():
            if machine.folder is not None and not self._is_outdated(machine):
                state = machine.folder.state.machine
                self._position = max(self._position, (state.applied_index, state.applied_term))
        return self._position

    def on_new_group(self) -> None:
        self._position = (0, 0)

    def _is_outdated(self, machine: Machine) -> bool:
        return self._procedures is not None and machine.id in self._procedures.outdated

    def on_killed(self, machine: Machine) -> None:
        self._committed()  # its answers may still be on their way

    # --- clients ----------------------------------------------------------------------------------

    def on_process(self, machine: Machine) -> None:
        if not self._is_outdated(machine):
            machine.spawn(self._program(machine))

    async def _program(self, machine: Machine) -> None:
        host = machine.live_host
        if host.state != "running":  # its disk is full or failing
            return
        host.agents.register(Account)
        machine.spawn(self._workload.work(host))
        for _ in range(CLIENTS):
            machine.spawn(self._client(host))

    async def _client(self, host: Host) -> None:
        operations = self._workload.operations
        pause_s = 2 * CLIENTS * len(self.world.machines) / CALLS_PER_S
        while True:
            await asyncio.sleep(self._rng.random() * pause_s)
            if self._clients_stopped:
                return
            with suppress(QuorateError):
                await operations[self._rng.choice(list(operations))](host, self._ledger.new_label())

    # --- healing ----------------------------------------------------------------------------------

    def operating(self) -> str:
        return f"the operator waits for {self._waits_for}" if self._queued else ""

    def missing(self) -> str:
        return next(self._healing, "")

    def _heal(self) -> Iterator[str]:
        self._clients_stopped = True
        yield from self._on_every_host(self._use_every_feature)
        yield from self._on_every_host(self._audit)

    def _on_every_host(self, task: Callable[[Host, dict[str, str]], Any]) -> Iterator[str]:
        """Run `task` on all hosts. Each removes its host from the problems when it is done."""
        problems = {host: f"host {host} does not answer" for host in self.world.machines}
        for machine in self.world.machines.values():
            while machine.host is None or machine.host.state != "running":
                yield f"host {machine.id} is not running"
            machine.spawn(task(machine.host, problems))
        while problems:
            yield next(iter(problems.values()))

    async def _use_every_feature(self, host: Host, problems: dict[str, str]) -> None:
        for feature, operation in self._workload.operations.items():
            while True:
                try:
                    await operation(host, self._ledger.new_label())
                    break
                except QuorateError as error:
                    problems[host.id] = f"{feature} do not work on host {host.id}: {error!r}"
                await asyncio.sleep(0.2)
        del problems[host.id]

    async def _audit(self, host: Host, problems: dict[str, str]) -> None:
        while True:
            try:
                async with asyncio.timeout(AUDIT_S):
                    found = [one async for one in audit_stores(host, self._ledger)]
                    if host.id == min(self.world.machines):
                        found += [one async for one in audit_group(host, self._ledger)]
            except (QuorateError, TimeoutError) as error:
                found = [f"host {host.id} cannot read the data back: {error!r}"]
            if not found:
                del problems[host.id]
                return
            problems[host.id] = "; ".join(found)
            await asyncio.sleep(0.5)

    def counts(self) -> dict[str, int]:
        writes = self._ledger.writes
        return {"answered": len(writes), "waived": sum(write.waived for write in writes)}
