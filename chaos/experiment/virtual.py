"""Runs an experiment in the simulator. The same experiment and seed give the same history."""

import asyncio
import json
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import ClassVar

from quorate.chaos.experiment.model import Experiment, Operation
from quorate.chaos.experiment.run import ExperimentRun, options_for
from quorate.chaos.faults.partitions import Pair
from quorate.chaos.live.cluster.links import Condition
from quorate.chaos.live.runner.options import RunResult
from quorate.chaos.live.runner.progress import Echo, quiet
from quorate.chaos.live.runner.runner import DOUBTS_MAX
from quorate.chaos.live.runner.verdicts import Summary
from quorate.chaos.patches import changed, changes_of
from quorate.chaos.process import records
from quorate.chaos.process.errors import LabError
from quorate.chaos.virtual import run as simulator
from quorate.chaos.virtual.garbage import collected_once
from quorate.chaos.virtual.loop import IncarnationLoop, where
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Nemesis
from quorate.chaos.virtual.network import SILENCE_S, LinkProfile
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.stdlib_patches import StdlibPatches
from quorate.chaos.virtual.time import MachineClock, Process
from quorate.chaos.virtual.workload import WorkloadSubject
from quorate.chaos.virtual.world import World
from quorate.chaos.workloads.client import Client
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Anomaly, Verdict
from quorate.core.errors import QuorateError, UsageError

POLL_S = 0.01
START_S = 60.0
STOP_S = 120.0
HALT_S = 1.0
"""How long the clients of a stopping host may finish their calls, as in a live worker."""
OVERRUN_S = 3600.0
"""How long after its duration a timeline may still be restarting hosts."""
LOGGED = re.compile(r" *\S+ (log:|FOUND:|\S+ (starts|leads|stops))")
"""The lines of the transcript that are kept in `hosts/all.log`."""
WEATHER = LinkProfile(spike_probability=0.0)
"""No random delays, because the timeline is to be the only cause of trouble."""


class _Subject(WorkloadSubject):
    """The hosts and clients of an experiment. It is also the timeline's `Stage`."""

    name = "experiment"
    settle_s: ClassVar[float] = 1.0
    nemesis: Nemesis

    def __init__(self, world: World, options: Options, run: ExperimentRun) -> None:
        super().__init__(world, options, run.workload)
        self._run = run
        self._stopping: set[str] = set()
        self._healthy_sync_s: dict[str, tuple[float, float]] = {}
        """The shortest and longest sync of each host without a disk fault."""
        hardware = MachineClock(world.queue, skew_s=0, rate=1)
        self._outside = Process(world.queue, hardware, clock_offset_s=0)
        peers = {host: f"{host}:1" for host in run.experiment.hosts}
        for host, settings in run.experiment.hosts.items():
            world.machines[host] = world.add_machine(host, peers=peers)
            world.machines[host].settings.update(settings)

    # --- the subject ------------------------------------------------------------------------------

    def settings(self) -> dict[str, object]:
        return {}

    def process(self) -> Process:
        """Return the process whose code is running."""
        loop = asyncio.events._get_running_loop()
        lives = (
            one.incarnation
            for one in self.world.machines.values()
            if one.incarnation and one.loop is loop
        )
        return next(lives, self._outside)

    def origin(self) -> tuple[str, str, float]:
        """Replace `records.origin`, because all hosts share this process."""
        process, machines = self.process(), self.world.machines.values()
        name = next((machine.id for machine in machines if machine.incarnation is process), "")
        # The `finally` blocks of a killed process run when it is freed, and must leave no record.
        return name and str(self._run.folder.path / records.FILE), name, self.world.now

    def begin(self) -> None:
        """Start the load, and execute the timeline in a process that no fault affects."""
        super().begin()
        world, experiment = self.world, self._run.experiment
        if world.findings:
            return
        incarnation = self._outside
        loop = IncarnationLoop(incarnation, lambda text: world.on_error("the timeline", text))
        timeline = self._run.begin(self, self._send)
        task = loop.create_task(timeline.run(experiment.timeline, experiment.duration_s))
        try:
            if world.go_until(task.done, experiment.duration_s + OVERRUN_S):
                task.result()
        except LabError as error:
            timeline.failures.append(str(error))
        finally:
            incarnation.end()
            loop.abandon()

    async def _load(self, machine: Machine) -> None:
        host = machine.live_host
        # As in a live worker.
        await self._wait(lambda: host.state == "running" and not self._run.is_unready(host.id))
        for number, (invoke, per_s) in enumerate(self.workload.clients_of(machine.id, 0, 0.0)):
            calls = self.client(machine, number).repeat(
                invoke,
                per_s,
                lambda: self._loading and machine.id not in self._stopping,
                self._on_error,
            )
            self._tasks[machine.id].append(asyncio.ensure_future(calls))

    async def _register(self, client: Client) -> None:
        """Register the agent classes in a new process, and run the `on_start` hooks."""
        await super()._register(client)
        if hooks := self._run.experiment.on_start:
            loop = asyncio.get_running_loop()
            await self._wait(lambda: client.host.state == "running")
            # The `finally` blocks of a killed process run when it is freed, and may fail then.
            await self._run.workload.run_hooks(
                client.alone("on_start"),
                hooks,
                lambda client, error: loop.is_closed() or self._on_error(client, error),
            )

    async def _send(self, host: str, operation: Operation, count: int) -> None:
        loop = self.world.machines[host].loop
        client = self._houses[loop].alone("burst")
        task = loop.create_task(self._run.workload.burst(client, operation, count))
        self._tasks[host].append(task)  # the final reads must not begin before it has ended
        await self._wait(lambda: task.done() or loop.is_closed())
        if (
            task.done()
            and not task.cancelled()
            and isinstance(error := task.exception(), Exception)
        ):
            self._on_error(client, error)

    def _on_error(self, client: Client, error: Exception) -> None:
        self._doubts.append(f"{client.id} raised {type(error).__name__}: {error} ({where(error)})")

    def judge(self) -> list[str]:
        return []  # the history is checked once it is in the run's folder

    def doubts(self) -> list[str]:
        return self._doubts

    def counts(self) -> dict[str, int]:
        return {}

    @property
    def lines(self) -> list[str]:
        """The events of the history, as JSON."""
        return self._lines

    # --- the stage --------------------------------------------------------------------------------

    def now(self) -> float:
        return self.world.now

    def running(self, host: str) -> bool:
        return self.world.machines[host].running

    def _leader(self) -> str:
        hosts = [machine.host for machine in self.world.running() if machine.awake]
        terms = {
            host.id: host.runtime.group.term
            for host in hosts
            if host is not None and host.state == "running" and host.runtime.group.leads
        }
        return max(terms, key=terms.__getitem__, default="")

    async def leader(self, within_s: float) -> str:
        await self._wait(self._leader, within_s, "no leader")
        return self._leader()

    async def set_links(self, links: Mapping[Pair, Condition]) -> None:
        network = self.world.network
        for pair, condition in links.items():
            link, slow = network.links[pair], condition.kind in ("slow", "congested")
            narrow = condition.kind in ("narrow", "congested")
            link.fault.bytes_per_s = condition.rate_kb_s * 1000 if narrow else None
            link.fault.slow_s = condition.latency_ms / 1000 if slow else 0.0
            link.fault.jitter_s = condition.jitter_ms / 1000 if slow else 0.0
            if condition.cuts:
                network.block(link, SILENCE_S)
            else:
                network.unblock(link)

    async def set_disk(self, host: str, delay_s: float) -> None:
        disk = self.world.machines[host].disk.model
        low_s, high_s = self._healthy_sync_s.setdefault(
            host, (disk.latency_min_s, disk.latency_max_s)
        )
        disk.hung = delay_s == inf
        added_s = 0.0 if disk.hung else delay_s
        disk.latency_min_s, disk.latency_max_s = low_s + added_s, high_s + added_s

    async def kill(self, host: str) -> None:
        self.nemesis.kill(self.world.machines[host])
        await self.set_disk(host, 0.0)  # a live disk fault ends with its process too

    async def stop(self, host: str) -> None:
        machine, tasks = self.world.machines[host], self._tasks[host]

        async def stop() -> None:
            if tasks:
                await asyncio.wait(tasks, timeout=HALT_S)
            for task in tasks:
                task.cancel()
            if machine.host is not None:
                await machine.host.stop()
            self._stopping.discard(host)

        self._stopping.add(host)
        machine.spawn(stop())
        await self._wait(lambda: host not in self._stopping, STOP_S, f"host {host} had not stopped")
        self.nemesis.kill(machine)

    async def start(self, host: str) -> None:
        machine = self.world.machines[host]
        self.nemesis.revive(machine)
        started = machine.host
        assert started is not None
        await self._wait(
            lambda: started.state == "running", START_S, f"host {host} had not started"
        )

    async def ready(self, host: str, within_s: float) -> None:
        machine = self.world.machines[host]
        served: list[bool] = []

        async def wait() -> None:
            with suppress(QuorateError):
                await self._ready(self.client(machine, "ready"))
                served.append(True)

        if machine.running:
            machine.spawn(wait())
        await self._wait(lambda: served, within_s, f"host {host} was not ready")
        # Real peers dial a restarted host at once, whereas simulated ones may first back off.
        awake = {machine.id for machine in self.world.machines.values() if machine.awake}
        links = [link for link in self.world.network.of(host) if link.source in awake]
        await self._wait(
            lambda: all(link.up or link.fault.blocked or not link.redialling for link in links),
            within_s,
            f"host {host} was not connected",
        )

    def pause(self, host: str) -> None:
        self.world.machines[host].pause()

    def resume(self, host: str) -> None:
        self.world.machines[host].resume()

    async def _wait(
        self, holds: Callable[[], object], within_s: float = inf, otherwise: str = ""
    ) -> None:
        until = self.world.now + within_s
        while not holds():
            if self.world.now > until:
                raise LabError(f"{otherwise} after {within_s:g} s")
            await asyncio.sleep(POLL_S)


class _VirtualRun(ExperimentRun):
    virtual: ClassVar[bool] = True
    _findings: tuple[str, ...] = ()

    def simulate(self) -> RunResult:
        """Simulate the experiment, and conclude it in the same way as a live run."""
        options = Options(self.options.seed, (), (), seconds=0.0, hosts=0, weather=WEATHER)
        with (self.folder.path / "hosts" / "all.log").open("w", encoding="utf-8") as log:
            simulation = simulator.Run(
                options,
                [partial(_Subject, run=self)],
                echo=lambda line: LOGGED.match(line) and print(line, file=log),
            )
            [subject] = simulation.subjects
            assert isinstance(subject, _Subject)
            subject.nemesis = simulation.nemesis
            try:
                with (
                    StdlibPatches(self.options.seed, subject.process).applied(),
                    changed([(records, "origin", subject.origin)]),
                ):
                    report = simulation.run()
                self._findings = tuple(report.findings) if report.verdict == "broken" else ()
            except KeyboardInterrupt as error:
                self.failure = error
                self._doubts.append("the run was interrupted")
                with collected_once():
                    simulation.world.end()
        self._doubts += subject.doubts()[:DOUBTS_MAX]
        for line in subject.lines:
            self._on_event("", {"k": "op", **json.loads(line)})
        return asyncio.run(self._finish(interrupted=self.failure is not None))

    def _summary(self, history: History, evaluated: list[Verdict], per_s: float) -> Summary:
        if self._findings:
            found = [Anomaly("host-failed", text) for text in self._findings]
            evaluated = [*evaluated, Verdict("broken", "hosts", len(found), found)]
            self.failure = LabError(self._findings[0])  # the simulation ended there
        return super()._summary(history, evaluated, per_s)


def run_virtual(
    experiment: Experiment,
    *,
    folder: str | Path = "runs",
    plant: str | None = None,
    echo: Echo = quiet,
    report: bool = True,
) -> RunResult:
    """Run an experiment in virtual time, and write its results to a new folder.

    Call it outside an event loop. After Ctrl-C, it returns a result marked `interrupted`.

    Args:
        experiment: What to run.
        folder: The folder in which the run's own folder is created.
        plant: A bug to inject into the hosts, as "module:name". See `patches.changes_of`.
        echo: Receives each progress line.
        report: Whether to write the HTML report.

    Returns:
        The result. Only the verdict `held` is a pass.

    Raises:
        UsageError: There is no such bug, an agent class cannot be loaded, or the experiment has
            commands.
    """
    if experiment.programs:
        raise UsageError(
            "`command` and [clients] are real processes: omit --virtual, or use `on_start` instead"
        )
    options = options_for(experiment, folder, plant, report=report, virtual=True)
    with changed(changes_of(plant)):
        return _VirtualRun(experiment, options, echo).simulate()
