"""Runs one chaos test, from starting the hosts to the verdict.

The phases are start, setup, load without faults, faults, healing, load without faults, final reads,
checking and reporting. After an error or Ctrl-C, the cluster is still healed and stopped, and the
partial history is checked and written. Such a test never passes.
"""

import asyncio
import os
import random
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, ClassVar

from quorate.chaos.live.cluster.cluster import WORKER, LabCluster, Network
from quorate.chaos.live.nemesis.effect_check import reasons_against
from quorate.chaos.live.nemesis.nemesis import Nemesis
from quorate.chaos.live.nemesis.schedule import check_plan, plan_of
from quorate.chaos.live.runner import verdicts
from quorate.chaos.live.runner.folder import RunFolder
from quorate.chaos.live.runner.options import FAST, RunOptions, RunResult
from quorate.chaos.live.runner.output_files import conclude
from quorate.chaos.live.runner.progress import Echo, Progress, quiet
from quorate.chaos.live.runner.raft_invariants import RaftInvariants
from quorate.chaos.process.errors import LabError
from quorate.chaos.report.fault_spans import spans
from quorate.chaos.workloads.catalogue import workload_of
from quorate.chaos.workloads.fenced_resource import Effect, ResourceServer
from quorate.chaos.workloads.workload import Workload
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Verdict
from quorate.core.errors import QuorateError, UsageError
from quorate.core.system.tasks import cancel_and_wait
from quorate.hosts.settings.config import make_settings

READY_S = 120.0
"""This timeout and the following ones allow for a busy machine."""
SETUP_S = 120.0
ORDER_S = 30.0
UNLOAD_S = 60.0
SETTLE_S = 1.0
FINAL_S = 60.0
PROGRESS_EVERY_S = 2.0
CHECK_EVERY_S = 5.0
CHECKED_EVENTS_MAX = 20_000
ERRORS_MAX = 200
DOUBTS_MAX = 10
SECRET = "the laboratory runs on loopback only"


class Run:
    """One chaos test, started with `await run.go()`. Raises `UsageError` for invalid options.

    `workload` replaces the one that the options name.
    """

    network: ClassVar[Network] = "toxiproxy"
    module: ClassVar[str] = WORKER
    timeouts: ClassVar[Mapping[str, float]] = FAST
    """The hosts' Raft timeouts, unless the workload or the options override them."""

    def __init__(
        self, options: RunOptions, echo: Echo = quiet, workload: Workload | None = None
    ) -> None:
        self.options = options
        self.workload = workload or workload_of(options.workload)
        self._plan = plan_of(options.nemesis)
        check_plan(self._plan, options.host_ids)
        lacking = self._plan.needs - self.workload.has
        if lacking:
            raise UsageError(
                f"{options.nemesis!r} needs a workload with {', '.join(sorted(lacking))}, and "
                f"{options.workload!r} has none"
            )
        self._settings = {**self.timeouts, **self.workload.settings, **options.settings}
        make_settings(self._settings)
        self.host_settings: Mapping[str, Mapping[str, Any]] = {}
        """Overrides the settings for single hosts."""
        self.make_cluster: Callable[..., LabCluster] = LabCluster
        self.final_s = FINAL_S
        self.secret = SECRET
        self.worker: dict[str, Any] = {"workload": options.workload, "seed": options.seed}
        """The settings of every worker process; see `cluster/worker.py`."""
        self._echo = echo
        self.folder = RunFolder.make(Path(options.folder), *self._label(), options.seed)
        self.progress = Progress(time.monotonic)
        self.cluster: LabCluster | None = None
        self.admins: dict[str, str] = {}
        """Where each host's admin API listens, if it has one."""
        self.faults: list[dict[str, Any]] = []
        self.resource = ResourceServer(self._on_effect)
        self._internals = RaftInvariants()
        self._errors: list[tuple[str, str]] = []
        self._doubts: list[str] = []
        self._loading = False
        self._calm: tuple[float, float] = (0.0, 0.0)
        self.nemesis: Nemesis | None = None
        self._scenario: asyncio.Task[Any] | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self.failure: BaseException | None = None

    @property
    def lab(self) -> LabCluster:
        """The running cluster."""
        assert self.cluster is not None, "the cluster is not open"
        return self.cluster

    def _label(self) -> tuple[str, str]:
        """Return the two words in the name of the run's folder."""
        return self.workload.name or "own", self.options.nemesis

    # --- phases -----------------------------------------------------------------------------------

    async def go(self) -> RunResult:
        """Run the whole test. If cancelled, clean up and return a result marked `interrupted`."""
        self._scenario = asyncio.current_task()
        interrupted = False
        try:
            async with self.opened():
                await self._act()
        except asyncio.CancelledError as error:
            interrupted, self.failure = self.failure is None, self.failure or error
            if self._scenario is not None:
                self._scenario.uncancel()
            if interrupted:
                self._doubts.append("the run was interrupted")
        except (QuorateError, OSError, TimeoutError) as error:
            self._fail(error)
        try:
            return await self._finish(interrupted)
        except OSError as error:  # not even the result can be written
            self._fail(error)
            return RunResult("invalid", [], 0, 0.0, 0, self.folder.path, self._doubts, interrupted)

    @asynccontextmanager
    async def opened(self) -> AsyncGenerator[LabCluster]:
        """Start the cluster and run the workload's setup. Stop the cluster afterwards."""
        options = self.options
        await self.resource.start()
        try:
            cluster = self.make_cluster(
                self.folder.path,
                hosts=options.host_ids,
                settings={**self._settings, "secret": self.secret},
                host_settings=self.host_settings,
                plant=options.plant,
                on_event=self._on_event,
                worker={**self.worker, "resource": self.resource.address},
                module=self.module,
                network=self.network,
            )
            self.progress.enter("start")
            async with cluster:
                self.cluster = cluster
                self._write_state(cluster)
                try:
                    await self._prepare(cluster)
                    yield cluster
                finally:
                    await self._end_tasks()
                    self.folder.state(None)
        finally:
            await self.resource.stop()

    async def _prepare(self, cluster: LabCluster) -> None:
        await cluster.ready(READY_S)
        await self._must(cluster.order(cluster.hosts[0], "setup", SETUP_S), "setup")

    async def _act(self) -> None:
        self._spawn(self._report_progress())
        self._spawn(self._check_periodically())
        await self.load()
        await self.calm()
        await self.inject_fault(self.options.seconds)
        await self.heal()
        await self.rest(self.options.calm_s)
        await self.unload()
        await self.read_finally()

    async def load(self) -> None:
        """Start the clients on every host, including hosts that restart later."""
        self._loading = True
        await asyncio.gather(*(self._load(host) for host in self.lab.hosts))

    async def rest(self, seconds: float) -> None:
        self.progress.enter("calm", seconds)
        await asyncio.sleep(seconds)

    async def calm(self) -> None:
        """Run without faults, to measure the baseline throughput."""
        began = time.monotonic()
        await self.rest(self.options.calm_s)
        self._calm = (began, time.monotonic())

    async def inject_fault(self, seconds: float) -> None:
        """Inject faults for `seconds`, and heal them."""
        self.progress.enter("faults", seconds)
        self.nemesis = Nemesis(
            self.lab, self._plan, random.Random(self.options.seed), self._on_fault
        )
        await self.nemesis.run(seconds)

    async def heal(self) -> None:
        """Heal the cluster and wait until every host serves."""
        self.progress.enter("heal")
        await self.lab.heal()
        await self.lab.ready(READY_S)

    async def unload(self) -> None:
        """Stop the clients and wait for their operations to finish."""
        self.progress.enter("end")
        self._loading = False
        hosts = self.lab.hosts
        orders = [self.lab.order(host, "unload", UNLOAD_S) for host in hosts]
        await asyncio.gather(*(self._must(order, "unload") for order in orders))
        await asyncio.sleep(SETTLE_S)

    async def read_finally(self) -> None:
        """Do the final reads on every host."""
        orders = [self.lab.order(host, "final", self.final_s) for host in self.lab.hosts]
        await asyncio.gather(*(self._must(order, "final reads") for order in orders))

    def _fail(self, error: BaseException) -> None:
        """Record a failure of the test harness."""
        if self.failure is None:
            self.failure = error
            self._doubts.insert(0, f"the test harness failed: {type(error).__name__}: {error}")

    async def _must(self, order: Awaitable[dict[str, Any]], what: str) -> None:
        """Await a required command. If it fails, the test continues but cannot pass."""
        try:
            answer = await order
        except LabError as error:
            answer = {"ok": False, "text": str(error)}
        if not answer.get("ok"):
            self._doubts.append(f"{what}: {answer.get('text') or answer.get('error')}")

    async def _load(self, host: str) -> None:
        """Start a host's clients if the load is running."""
        if self._loading and self.cluster is not None:
            fields = {"rate": self.options.rate, "clients": self.options.clients}
            with suppress(LabError):
                await self.cluster.order(host, "load", ORDER_S, **fields)

    # --- events -----------------------------------------------------------------------------------

    def _on_event(self, host: str, event: dict[str, Any]) -> None:
        kind = event.get("k")
        if kind == "op":
            body = {name: value for name, value in event.items() if name != "k"}
            self.progress.on_event(str(body.get("type")))
            try:
                self.folder.event(body)
            except OSError as error:  # an incomplete history cannot be trusted
                self._fail(error)
                if self._scenario is not None:
                    self._scenario.cancel()
        elif kind == "ready":
            self.admins[host] = str(event.get("admin"))
            self._internals.on_start(host)
            if self._loading:
                self._spawn(self._load(host))
        elif kind == "status":
            self._internals.on_status(host, event)
        elif kind == "error" and len(self._errors) < ERRORS_MAX:
            self._errors.append((host, str(event.get("text"))))
            if event.get("what") == "workload" and len(self._doubts) < DOUBTS_MAX:
                self._doubts.append(f"the workload raised an error: {event.get('text')}")

    def _on_fault(self, event: dict[str, Any]) -> None:
        self.faults.append(event)
        self.folder.fault(event)
        self.progress.on_fault(event)
        what = event.get("text") or " ".join([event["name"], *(event.get("hosts") or ())])
        self._echo(f"{event.get('phase'):>5} {what}")

    def _on_effect(self, effect: Effect) -> None:
        self.folder.effect({**effect._asdict(), "t": time.monotonic()})

    def _write_state(self, cluster: LabCluster) -> None:
        self.folder.state(
            {
                "pid": os.getpid(),
                "folder": str(self.folder.path),
                "hosts": list(cluster.hosts),
                "toxiproxy": cluster.server.address,
                "admin": {},
            }
        )

    # --- background tasks -------------------------------------------------------------------------

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _end_tasks(self) -> None:
        self._loading = False
        await cancel_and_wait(self._tasks)

    async def _report_progress(self) -> None:
        while True:
            await asyncio.sleep(PROGRESS_EVERY_S)
            self._echo(self.progress.line())

    async def _check_periodically(self) -> None:
        """Check the partial history periodically, to show violations early."""
        while sum(self.progress.outcomes.values()) < CHECKED_EVENTS_MAX:
            await asyncio.sleep(CHECK_EVERY_S)
            found = await asyncio.to_thread(self._check_so_far)
            self.progress.violations = max(self.progress.violations, found)

    def _check_so_far(self) -> int:
        with suppress(Exception):  # a line may be incomplete; the final check decides
            evaluated = verdicts.ask(self.workload.check, self.folder.history())
            return sum(len(verdict.anomalies) for verdict in evaluated)
        return 0

    # --- results ----------------------------------------------------------------------------------

    def _summary(
        self, history: History, evaluated: list[Verdict], per_s: float
    ) -> verdicts.Summary:
        """Combine the checkers' verdicts with the conditions for a valid test."""
        return verdicts.summary(
            evaluated,
            per_s=per_s,
            met_nobody=verdicts.missed(history, spans(self.faults)),
            against=reasons_against(self._plan, self.faults),
            doubts=self._doubts,
        )

    def _facts(self) -> dict[str, Any]:
        """Return the entries of `run.json` that are not part of the result."""
        return {
            "promise": self.workload.promise,
            "calm": list(self._calm),
            "outcomes": dict(self.progress.outcomes),
            "toxiproxy_revivals": 0 if self.cluster is None else self.cluster.server.revivals,
            "errors": [f"{host}: {text}" for host, text in self._errors],
        }

    async def _finish(self, interrupted: bool) -> RunResult:
        history = self.folder.close()
        self.progress.enter("check")
        evaluated = await asyncio.to_thread(verdicts.ask, self.workload.check, history)
        if self._internals.count:
            evaluated.append(self._internals.verdict())
        evaluated += verdicts.check_hosts(self._errors)
        options = self.options
        begun = sum(event.get("phase") == "begin" for event in self.faults)
        per_s = verdicts.per_second(history, *self._calm)
        found = self._summary(history, evaluated, per_s)
        count = len(verdicts.acknowledged(history))
        result = RunResult(
            found.word,
            found.verdicts,
            count,
            per_s,
            begun,
            self.folder.path,
            found.notes,
            interrupted,
            expectations=found.expectations,
        )
        result = await asyncio.to_thread(conclude, self.folder, options, result, self._facts())
        if result.verdict == "held":
            self.folder.drop_data()
        return result


async def run(options: RunOptions, echo: Echo = quiet) -> RunResult:
    """Run one test. If cancelled, stop the cluster and write the results before raising."""
    result = await Run(options, echo).go()
    if result.interrupted:
        raise asyncio.CancelledError
    return result
