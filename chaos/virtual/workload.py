"""Runs a `Workload` in the simulator, with the same phases as a chaos test on real processes.

The phases are setup, load under faults, healing, final reads and the workload's own check. The
history passes through JSON, as it does between real processes, and its times are true virtual time.
"""

import asyncio
import json
from collections.abc import Awaitable, Callable
from functools import cached_property
from math import ceil
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar

from quorate.chaos.live.runner.options import FAST
from quorate.chaos.live.runner.verdicts import acknowledged, ask
from quorate.chaos.virtual.loop import where
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World
from quorate.chaos.workloads import client as clients
from quorate.chaos.workloads.catalogue import workload_of
from quorate.chaos.workloads.client import Client
from quorate.chaos.workloads.fenced_resource import Ledger, Resource
from quorate.chaos.workloads.workload import Workload
from quorate.consistency.check import jsonl
from quorate.consistency.check.history import Event, History
from quorate.consistency.check.verdict import Verdict
from quorate.core.errors import QuorateError

if TYPE_CHECKING:
    from quorate.chaos.patches import Change

SETUP_S = 120.0
UNLOAD_S = 12.0
"""Clients that are still busy this long after the faults are cancelled."""
READY_S = 30.0
RESOURCE_DELAY_S = 0.0005
"""The time that a message takes to or from the external resource."""


class VirtualResource(Resource):
    """The external resource without sockets. No fault affects the connection to it."""

    def __init__(self) -> None:
        super().__init__(None)
        self._ledger = Ledger({}, [])

    async def _ask(self, asked: dict[str, Any]) -> dict[str, Any]:
        await asyncio.sleep(RESOURCE_DELAY_S)
        answer = self._ledger.answer(json.loads(json.dumps(asked)))
        await asyncio.sleep(RESOURCE_DELAY_S)
        return answer


class WorkloadSubject(Subject):
    """A subject whose clients and checker are those of `workload`.

    Subclass it to change the load, or to add invariants that inspect the hosts.
    """

    clients_per_host: ClassVar[int | None] = None
    """Replaces the workload's number of clients."""
    rate_per_client: ClassVar[float | None] = None
    """Replaces the workload's rate."""
    settle_s: ClassVar[float] = 4.0
    """The time that replicas get to converge before the final reads."""
    agents_record: ClassVar[bool] = True
    """Whether the workload's agents call `here`. Only one subject of a run can set this."""

    def __init__(self, world: World, options: Options, workload: Workload) -> None:
        super().__init__(world, options)
        self.workload = workload
        self._resource = VirtualResource()
        self._lines: list[str] = []
        self._doubts: list[str] = []
        self._loading = False
        self._final_at: float | None = None
        self._houses: dict[object, Client] = {}
        """The client of the agents in each process, by event loop."""
        self._tasks: dict[str, list[asyncio.Task[None]]] = {}
        """The clients in the current process of each machine."""
        self._finished: dict[tuple[str, str, int], bool] = {}
        """Whether a phase has finished, for each (phase, machine, incarnation) that began it."""

    def settings(self) -> dict[str, Any]:
        return {**FAST, **self.workload.settings}

    def changes(self) -> tuple[Change, ...]:
        def house() -> Client:
            return self._houses[asyncio.get_running_loop()]

        return ((clients, "house", house),) if self.agents_record else ()

    # --- clients ----------------------------------------------------------------------------------

    def client(self, machine: Machine, name: str | int) -> Client:
        """Create a client in the machine's current process."""
        host, incarnation = machine.host, machine.incarnation
        assert host is not None and incarnation is not None
        client_id = f"{machine.id}.{machine.lives}/{name}"

        def record(event: Event) -> None:
            if (
                not incarnation.over
            ):  # a killed process still runs its `finally` blocks when it is freed
                self._lines.append(line := jsonl.dump(event))
                self.world.transcript.trace(self.name, "line", len(self._lines), line.rstrip())

        return Client(
            host,
            client_id,
            rng=Random(f"{self.name} {self.options.seed}:{client_id}"),
            resource=self._resource,
            sink=record,
            peers=tuple(self.world.machines),
            clock=lambda: round(self.world.now * 1e9),
        )

    def on_process(self, machine: Machine) -> None:
        self._houses[machine.loop] = self.client(machine, "agent")
        self._tasks[machine.id] = []
        machine.spawn(self._register(self._houses[machine.loop]))
        if self._loading:
            machine.spawn(self._load(machine))

    async def _register(self, client: Client) -> None:
        for cls in self.workload.agents:
            client.host.agents.register(cls)

    async def _load(self, machine: Machine) -> None:
        """Start a machine's clients. Under a slowdown, there are fewer and slower ones."""
        wanted = self.clients_per_host or self.workload.clients_per_host
        count = ceil(wanted / self.options.slowdown**0.5)
        rate = self.rate_per_client or self.workload.rate_per_client
        rate *= wanted / count / self.options.slowdown
        for number, (invoke, per_s) in enumerate(self.workload.clients_of(machine.id, count, rate)):
            client = self.client(machine, number)
            calls = client.repeat(invoke, per_s, lambda: self._loading, self._on_error)
            self._tasks[machine.id].append(asyncio.ensure_future(calls))

    def _on_error(self, client: Client, error: Exception) -> None:
        self.world.find(f"{client.id} raised {type(error).__name__}: {error} ({where(error)})")

    # --- phases -----------------------------------------------------------------------------------

    def begin(self) -> None:
        first = list(self.world.machines.values())[:1]

        def set_up() -> bool:
            busy = self._phase("start", self._ready)
            return not (busy or self._phase("setup", self.workload.setup, first))

        if self.world.go_until(set_up, SETUP_S):
            self._loading = True
            for machine in self.world.running():
                machine.spawn(self._load(machine))
        elif not self.world.findings:
            self.world.find(f"the setup of {self.name} has not finished after {SETUP_S:g} s")

    def calm(self) -> None:
        self._loading = False

    def missing(self) -> str:
        if busy := self._phase("unload", self._unload):
            return busy
        if self._final_at is None:
            self._final_at = self.world.now + self.settle_s
        if self.world.now < self._final_at:
            return "the replicas are converging"
        return self._phase("final", self.workload.final_reads)

    async def _ready(self, client: Client) -> None:
        await client.host.ready(READY_S)
        if self.workload.agents:
            await client.host.agents.ready(READY_S)

    async def _unload(self, client: Client) -> None:
        if tasks := self._tasks[client.host.id]:
            await asyncio.wait(tasks, timeout=UNLOAD_S)
        for task in tasks:
            task.cancel()
        await self._ready(client)

    def _phase(
        self,
        phase: str,
        work: Callable[[Client], Awaitable[None]],
        machines: list[Machine] | None = None,
    ) -> str:
        """Run `work` once in the process of each machine. Describe who is still busy, if anyone."""

        async def run(client: Client, key: tuple[str, str, int]) -> None:
            try:
                await work(client)
            except QuorateError as error:
                self._doubts.append(f"{client.id} raised {type(error).__name__}: {error}")
            except Exception as error:
                self._on_error(client, error)
            self._finished[key] = True

        busy: list[str] = []
        for machine in machines or self.world.machines.values():
            key = (phase, machine.id, machine.lives)
            if key not in self._finished and machine.running:
                self._finished[key] = False
                machine.spawn(run(self.client(machine, phase), key))
            if not self._finished.get(key):
                busy.append(machine.id)
        return f"the {phase} phase of {self.name} is unfinished on {'+'.join(busy)}" if busy else ""

    # --- results ----------------------------------------------------------------------------------

    @cached_property
    def history(self) -> History:
        """The recorded operations. Read it only at the end of the run."""
        return jsonl.load(self._lines)

    @cached_property
    def _verdicts(self) -> list[Verdict]:
        return ask(self.workload.check, self.history)

    def judge(self) -> list[str]:
        found: list[str] = []
        for verdict in self._verdicts:
            if verdict.verdict == "broken":
                texts = [f"{one.kind}: {one.text}" for one in verdict.anomalies]
                found += texts or [verdict.text()]
        return found

    def doubts(self) -> list[str]:
        undecided = [verdict for verdict in self._verdicts if verdict.verdict == "unknown"]
        doubts = self._doubts + [f"{one.model}: {'; '.join(one.notes)}" for one in undecided]
        return doubts if self._verdicts else ["the workload's check returned no verdict"]

    def answered(self, *names: str) -> int:
        """Count the acknowledged operations that have one of these names."""
        return sum(op.f in names for op in acknowledged(self.history))

    def last_result(self, name: str) -> dict[str, Any]:
        """Return the result of the last acknowledged operation of this name, or an empty one."""
        results = [op.result for op in acknowledged(self.history) if op.f == name]
        return results[-1] if results else {}

    def counts(self) -> dict[str, int]:
        return {"answered": len(acknowledged(self.history))}


def subject_for(name: str) -> type[Subject]:
    """Create the subject that runs a workload.

    Args:
        name: The name of a built-in workload, or "module:Class".

    Returns:
        A class to pass to `Run`.

    Raises:
        UsageError: There is no such workload.
    """
    workload = workload_of(name)

    class Adapted(WorkloadSubject):
        name = workload.name or "own"

        def __init__(self, world: World, options: Options) -> None:
            super().__init__(world, options, type(workload)())

    return Adapted
