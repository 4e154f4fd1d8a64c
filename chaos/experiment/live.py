"""Runs an experiment on real host processes behind Toxiproxy."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from math import inf
from pathlib import Path
from time import monotonic
from typing import ClassVar

from quorate.chaos.experiment import worker
from quorate.chaos.experiment.link_check import check_links
from quorate.chaos.experiment.model import Experiment, Operation
from quorate.chaos.experiment.program_cluster import ProgramCluster
from quorate.chaos.experiment.run import ExperimentRun, options_for
from quorate.chaos.faults.partitions import Pair
from quorate.chaos.live.cluster.cluster import LabCluster
from quorate.chaos.live.cluster.links import Condition
from quorate.chaos.live.faults.fault import inject_fault
from quorate.chaos.live.runner.options import RunResult
from quorate.chaos.live.runner.progress import Echo, quiet
from quorate.chaos.patches import changes_of
from quorate.chaos.process.errors import LabError

POLL_S = 0.01


class LiveStage:
    """The `Stage` of real processes."""

    def __init__(self, cluster: LabCluster) -> None:
        self._cluster = cluster

    def now(self) -> float:
        return monotonic()

    def running(self, host: str) -> bool:
        return host in self._cluster.up

    async def leader(self, within_s: float) -> str:
        return await self._cluster.leader(within_s)

    async def set_links(self, links: Mapping[Pair, Condition]) -> None:
        await self._cluster.links.apply(links)

    async def set_disk(self, host: str, delay_s: float) -> None:
        if delay_s == inf:
            await inject_fault(self._cluster, host, "fsync-stalls")
        else:
            await inject_fault(self._cluster, host, "fsync-slow", delay_ms=delay_s * 1000)

    async def kill(self, host: str) -> None:
        await self._cluster.kill(host)

    async def stop(self, host: str) -> None:
        await self._cluster.terminate(host)

    async def start(self, host: str) -> None:
        await self._cluster.start_host(host)

    async def ready(self, host: str, within_s: float) -> None:
        answer = await self._cluster.order(host, "ready", 2 * within_s, within_s=within_s)
        if not answer.get("ok"):
            raise LabError(f"host {host} was not ready after {within_s:g} s: {answer.get('text')}")

    def pause(self, host: str) -> None:
        self._cluster.pause(host)

    def resume(self, host: str) -> None:
        self._cluster.resume(host)


class _LiveRun(ExperimentRun):
    module: ClassVar[str] = worker.__name__

    async def _act(self) -> None:
        assert self.cluster is not None, "the cluster is not open"
        self._spawn(self._report_progress())
        programs = self.cluster if isinstance(self.cluster, ProgramCluster) else None
        if programs:
            await programs.start_clients()
        timeline = self.begin(LiveStage(self.cluster), self._send)
        self._spawn(check_links(self.cluster, timeline.failures.append))
        await self.load()
        self.progress.enter("faults", self.experiment.duration_s)
        await timeline.run(self.experiment.timeline, self.experiment.duration_s)
        await self.heal()
        if programs:
            await programs.stop_clients()
        await self.unload()
        await self.read_finally()

    async def _load(self, host: str) -> None:
        while self.is_unready(host):  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        await super()._load(host)

    async def _send(self, host: str, operation: Operation, count: int) -> None:
        fields = {"operation": asdict(operation), "count": count}
        with suppress(LabError):  # another action has ended the host
            await self.lab.order(host, "burst", self.experiment.duration_s, **fields)


async def run_live(
    experiment: Experiment,
    *,
    folder: str | Path = "runs",
    plant: str | None = None,
    echo: Echo = quiet,
    report: bool = True,
) -> RunResult:
    """Run an experiment on real processes, and write its results to a new folder.

    If the call is cancelled, it stops all processes and returns a result marked `interrupted`.

    Args:
        experiment: What to run.
        folder: The folder in which the run's own folder is created.
        plant: A bug to inject into the hosts, as "module:name". See `patches.changes_of`.
        echo: Receives each progress line.
        report: Whether to write the HTML report.

    Returns:
        The result. Only the verdict `held` is a pass.

    Raises:
        UsageError: There is no such bug, or an agent class cannot be loaded.
    """
    changes_of(plant)  # an unknown bug fails here, instead of in every host
    options = options_for(experiment, folder, plant, report=report)
    run = _LiveRun(experiment, options, echo)
    run.worker |= worker.settings_for(experiment)
    if experiment.programs:
        run.make_cluster = partial(ProgramCluster, experiment)
    return await run.go()
