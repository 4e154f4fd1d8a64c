"""Runs a batch of generated programs on one virtual cluster.

Invariants: a seed always runs in the same batch, on the same cluster, with the same faults.
"""

# The hooks reach into the engine.
# pyright: reportPrivateUsage=false

import asyncio
import random
import re
from collections import Counter
from collections.abc import Coroutine
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any, NamedTuple

from quorate.chaos.patches import Change, changed
from quorate.chaos.selftest.mutants.catalogue import PROGRAM_MUTANTS
from quorate.chaos.selftest.programs.calls import Ledger
from quorate.chaos.selftest.programs.checker import check
from quorate.chaos.selftest.programs.client import Client
from quorate.chaos.selftest.programs.faults import Injector
from quorate.chaos.selftest.programs.generate import generate
from quorate.chaos.selftest.programs.history import HISTORIES, History, Violation
from quorate.chaos.selftest.programs.interpreter import Runner
from quorate.chaos.selftest.programs.report import report
from quorate.chaos.selftest.programs.set_order import seeded_set_order
from quorate.chaos.virtual.garbage import collected_once
from quorate.chaos.virtual.loop import IncarnationLoop
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.time import MachineClock, Process
from quorate.chaos.virtual.world import World
from quorate.core.group.agent_commands import Bindings
from quorate.hosts.runs import execution, executor, local_runs, retention

BATCH = 50
"""The number of programs that share a cluster."""
CLUSTER_FEATURES = ("faults", "passivation", "task-factories", "retention")
HOSTS = (1, 3, 1, 5, 1, 1, 3, 1, 1, 1)
"""Cluster sizes of successive batches. A program costs about as many times more as it has hosts."""
STARTS_WITHIN_S = 5.0
RETENTION_S = 0.1
STUCK_S = 150.0
"""A run has stopped for good if nothing has happened to any open run for this long."""
BATCH_MAX_S = 900.0
EVENTS_MAX = 5_000_000
RUN_ID = re.compile(r"run-(\d+)")


@dataclass(frozen=True, slots=True)
class Options:
    """What applies to every batch.

    `without`: features of programs and clusters that are not used. `plant`: the name of an
    injected bug. `hosts`: overrides the drawn cluster size. `reported`: seeds that get a report
    even if they hold."""

    without: frozenset[str] = frozenset()
    plant: str | None = None
    hosts: int | None = None
    reported: frozenset[int] = frozenset()


class Setup(NamedTuple):
    """The cluster of one batch. `fault_share` is the probability of a fault at each commit."""

    hosts: int
    lease_s: float
    in_memory_s: float
    task_factory: str
    fault_share: float


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result for one program. `report` is empty unless it failed or was asked for."""

    seed: int
    violations: list[Violation]
    counts: Counter[str]
    report: str


def draw_setup(batch: int, options: Options) -> Setup:
    """Return the cluster for a batch."""
    rng, without = random.Random(f"cluster {batch}"), options.without
    lease_s, in_memory_s = rng.choice((0.5, 1.5, 1.5)), rng.choice((0.5, 1.0, 2.0))
    factory = rng.choice(("default", "default", "eager", "foreign"))
    if "task-factories" in without or (factory == "eager" and _EAGER is None):
        factory = "default"
    return Setup(
        hosts=options.hosts or HOSTS[batch % len(HOSTS)],
        lease_s=lease_s,
        in_memory_s=BATCH_MAX_S if "passivation" in without else in_memory_s,
        task_factory=factory,
        fault_share=0.0 if "faults" in without else rng.choice((0.1, 0.2, 0.4)),
    )


def run_batch(batch: int, options: Options) -> list[Verdict]:
    """Run the seeds from `batch * BATCH` on, and return the verdict for each."""
    plant = nullcontext() if options.plant is None else PROGRAM_MUTANTS[options.plant].injected()
    with collected_once(), plant, seeded_set_order(batch):
        return _Simulation(batch, options).run()


_EAGER: Any = getattr(asyncio, "eager_task_factory", None)


def _foreign_factory(loop: Any, coro: Coroutine[Any, Any, Any], **how: Any) -> asyncio.Task[Any]:
    """Wrap each coroutine, as the task factories of tracing libraries do."""

    async def traced() -> Any:
        return await coro

    return asyncio.Task(traced(), loop=loop, **how)


class _Simulation:
    def __init__(self, batch: int, options: Options) -> None:
        self._options = options
        self._setup = setup = draw_setup(batch, options)
        self._rng = random.Random(f"batch {batch}")
        self._world = world = World(
            f"programs {batch}",
            setup.hosts,
            echo=self._on_line,
            agent_lease_s=setup.lease_s,
        )
        self._injector = Injector(world, setup.fault_share, setup.lease_s, self._start)
        self._histories: dict[int, History] = {}
        for seed in range(batch * BATCH, (batch + 1) * BATCH):
            agent = f"runner:{seed - 1 if seed % 5 == 4 else seed}"  # some runs share an agent
            self._histories[seed] = History(generate(seed, options.without), world, agent)
            self._histories[seed].on_call = self._injector.on_call

    def run(self) -> list[Verdict]:
        world = self._world
        incarnation = Process(
            world.queue, MachineClock(world.queue, skew_s=0, rate=1), clock_offset_s=0
        )
        loop = IncarnationLoop(incarnation, lambda text: world.on_error("client", text))
        HISTORIES.update(self._histories)
        with world.isolated(), changed(self._hooks()):
            try:
                for machine in world.machines.values():
                    self._start(machine)
                self._run_clients(loop)
                self._assign_findings()
                return [self._verdict(history) for history in self._histories.values()]
            finally:
                incarnation.end()
                loop.abandon()
                world.end()
                HISTORIES.clear()

    def _start(self, machine: Machine) -> None:
        machine.start()
        factory = {"eager": _EAGER, "foreign": _foreign_factory}.get(self._setup.task_factory)
        if factory is not None:
            machine.loop.set_task_factory(factory)
        host = machine.live_host
        machine.loop.call_soon(lambda: host.agents.register(Runner))
        machine.loop.call_soon(lambda: host.agents.register(Ledger))

    def _run_clients(self, loop: IncarnationLoop) -> None:
        queue = self._world.queue

        async def drive(client: Client, after_s: float) -> None:
            await asyncio.sleep(after_s)
            await client.run()

        clients = {history: Client(history) for history in self._histories.values()}
        tasks = {
            history: loop.create_task(drive(client, 2 + self._rng.uniform(0, STARTS_WITHIN_S)))
            for history, client in clients.items()
        }
        while waiting := [history for history, task in tasks.items() if not task.done()]:
            active_at = max(history.log[-1][0] if history.log else 0.0 for history in waiting)
            if queue.now > min(active_at + STUCK_S, BATCH_MAX_S) or queue.count > EVENTS_MAX:
                break
            queue.run_until(queue.now + 0.5)
        for history, task in tasks.items():
            if task.done():
                task.result()
            else:
                history.violated("ends", f"the client is still {clients[history].doing}")

    # --- the only places that depend on the engine ------------------------------------------------

    def _hooks(self) -> list[Change]:
        """Return hooks that time faults, shorten retention, and recognize a body's teardown."""
        commit, leave = Bindings.commit, execution.RunExecution.leave

        def on_leave(run: execution.RunExecution) -> None:
            self._note_leaving(run.id)
            leave(run)

        def on_failed_write(live: Any, error: Any, fail: Any = executor.LiveExecutor._fail) -> None:
            if not live.sequencer.outcome.done():
                self._note_leaving(live._journal.id)
            fail(live, error)

        async def on_commit(
            bindings: Bindings, name: str, epoch: int, writes: Any = (), *args: Any, **kwargs: Any
        ) -> Any:
            key = next((write[1] for write in writes if write[1].startswith("run-")), "")
            if (history := self._history_in(key)) is not None:
                self._injector.on_commit(history, key, done=False)
            committed = await commit(bindings, name, epoch, writes, *args, **kwargs)
            if history is not None:
                self._injector.on_commit(history, key, done=True)
            return committed

        def index_key(ended_ms: int, id_: str, key: Any = retention._ended_key) -> str:
            # A program's own run must not expire, because its client inspects and retries it.
            is_exempt = ended_ms and RUN_ID.fullmatch(id_)
            return key(ended_ms + int(BATCH_MAX_S * 1000) if is_exempt else ended_ms, id_)

        kept_s = retention.KEPT_S if "retention" in self._options.without else RETENTION_S
        return [
            (retention, "KEPT_S", kept_s),
            (retention, "_ended_key", index_key),
            (Bindings, "commit", on_commit),
            (execution.RunExecution, "leave", on_leave),
            (executor.LiveExecutor, "_fail", on_failed_write),
            (local_runs, "IN_MEMORY_S", self._setup.in_memory_s),
        ]

    def _note_leaving(self, run_id: str) -> None:
        if RUN_ID.fullmatch(run_id) and (history := self._history_in(run_id)) is not None:
            history.leave()

    # --- verdicts ---------------------------------------------------------------------------------

    def _history_in(self, text: str) -> History | None:
        match = RUN_ID.search(text)
        return None if match is None else self._histories.get(int(match[1]))

    def _on_line(self, line: str) -> None:
        _, logged, text = line.partition(" log: ")
        if logged and (history := self._history_in(text)) is not None:
            history.note(f"log: {text}")
            history.warnings += "other arguments" in text
            is_expected = history.changed_rounds and "other arguments" in text
            if "suspended" in text and not is_expected:
                history.violated("unchanged", text)

    def _assign_findings(self) -> None:
        """Blame a failure of a host on the run that it names, or else on the first of the batch."""
        for text in self._world.findings:
            history = self._history_in(text) or next(iter(self._histories.values()))
            history.violations.append(Violation("hosts", text))

    def _verdict(self, history: History) -> Verdict:
        faults = [one for one in self._injector.faults if one.agent in ("", history.agent)]
        violations, seed = check(history, faults), history.program.seed
        rounds = {(one.era, one.round) for one in history.executions}
        counts = Counter(
            {
                "replays": len(history.executions) - len(rounds),
                "steps": sum(not one.undoes for one in history.attempts),
                "undos": sum(one.undoes for one in history.attempts),
                "messages": history.sent.total(),
                "calls": len(history.effects),
                "retries": history.era,
                "suspensions": len(history.accepted_rounds),
                "retries from a step": len(history.named_retries),
                "continuations": max((round_ for _, round_ in rounds), default=0),
            }
        )
        counts.update(f"ended {ending.status}" for ending in history.endings)
        if seed % BATCH == 0:
            counts.update({f"fault {kind}": n for kind, n in self._injector.counts.items()})
            counts["virtual seconds"] = round(self._world.now)
        wanted = violations or seed in self._options.reported
        text = report(history, str(self._setup), faults, violations) if wanted else ""
        return Verdict(seed, violations, counts, text)
