"""The subject `routine`: hosts with default settings, a mixed load, and no fault."""

import asyncio
import random
import re
from collections import deque
from functools import partial
from typing import Any

import quorate
from quorate.chaos.patches import Change
from quorate.chaos.selftest.subjects import dormant_agents
from quorate.chaos.selftest.subjects.liveness.configuration import default_weather
from quorate.chaos.selftest.subjects.order.subject import ORDER
from quorate.chaos.selftest.subjects.routine.bursts import BURSTS
from quorate.chaos.selftest.subjects.routine.operations import (
    ON_ONE_HOST,
    OPERATIONS,
    Procedure,
    RoutineOperator,
)
from quorate.chaos.selftest.subjects.routine.workload import (
    AGENTS,
    KINDS,
    SHOP,
    Application,
    Ledger,
)
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Nemesis, plan
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World
from quorate.core.version import COMMAND_VERSION
from quorate.hosts.runs.retention import RETENTION_MIN_S

ROUTINE = "routine"
SECONDS = 70.0
"""Long enough for retention to delete the first runs."""
DORMANT_AFTER_S = 0.5
"""In a seed with dormant agents, the shops are also dormant between most of their calls."""
OPERATIONS_PER_S = 0.2
CALLS_PER_S = 2.0
CALLS_PER_BURST = 40
"""Bursts are far apart, because two of them for one agent might not fit."""


def draw_options(seed: int, *, hosts: int | None = None) -> Options:
    """Expand a seed into a run.

    Args:
        seed: Determines everything else.
        hosts: The size of the cluster. By default, 1, 3 or 5. Two of five may be learners.

    Returns:
        The options to pass to `Run`.
    """
    rng = random.Random(f"routine {seed}")
    drawn_hosts = rng.choice((1, 3, 3, 3, 5, 5))
    hosts = hosts or drawn_hosts
    learners = rng.choice((0, max(0, hosts - 3)))
    round_trip_s = rng.choice((0.0005, 0.002, 0.02))
    possible = [kind for kind in OPERATIONS if hosts > 1 or kind in ON_ONE_HOST]
    return Options(
        seed,
        (ROUTINE, ORDER),
        faults=plan(seed, possible, OPERATIONS_PER_S, SECONDS),
        seconds=SECONDS,
        hosts=hosts,
        weather=default_weather(round_trip_s),
        settings=rng.choice(({}, {"command_version_max": COMMAND_VERSION - 1})),
        learners=learners,
        configuration=f"hosts={hosts}; learners={learners}; round trip {round_trip_s:g} s",
    )


INTENDED_FAILURE = re.compile(r"\(failing of agent '[^']+'\) failed: ValueError$")
UNANNOUNCED = "is unreachable: it is down"


class RoutineSubject(Subject):
    """Checks that routine operation repeats nothing, fails nothing and logs no warning."""

    name = ROUTINE

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self.fault_kinds = {kind: partial(self._request, kind) for kind in OPERATIONS}
        self._rng = random.Random(f"routine calls {options.seed}")
        self._ledger = Ledger(world)
        self._applications: dict[str, Application] = {}
        self._procedures: deque[tuple[str, Procedure]] = deque()
        """The operation in progress, and those that wait for it."""
        self._calls = self._operations = 0
        self._has_agents = self._is_calm = False
        self._has_dormant = options.more.get(
            "dormant", dormant_agents.has_dormant_agents(options.seed)
        )

    @classmethod
    def draw_options(cls, seed: int, name: str, **choices: Any) -> Options:
        return draw_options(seed, hosts=choices["hosts"])

    def changes(self) -> tuple[Change, ...]:
        return dormant_agents.LOW_LIMITS if self._has_dormant else ()

    def on_process(self, machine: Machine) -> None:
        idle_after_s = DORMANT_AFTER_S if self._has_dormant else quorate.Agent.idle_after_s
        self._applications[machine.id] = Application(machine, self._ledger, self._rng, idle_after_s)
        machine.spawn(self._applications[machine.id].work())

    def begin(self) -> None:
        machine = self.world.running()[0]
        machine.spawn(self._start_agents(machine.live_host))

    async def _start_agents(self, host: quorate.Host) -> None:
        await host.agents.ready(30)
        await asyncio.sleep(1.0)  # the other hosts announce their classes
        for number in range(AGENTS):
            await host.agents.start(SHOP, f"shop-{number}")
        if self._has_dormant:
            await dormant_agents.start_carts(host)
        await host.runs.set_retention(RETENTION_MIN_S)
        self._has_agents = True
        self._plan_call()

    # --- the load and the operations --------------------------------------------------------------

    def _plan_call(self) -> None:
        if self._is_calm:
            return
        serving = [host for host, machine in self.world.machines.items() if machine.takes_calls]
        if serving:
            self._calls += 1
            host, kind = self._rng.choice(serving), self._rng.choice(KINDS)
            if self._calls % CALLS_PER_BURST == 0:
                kind = self._rng.choice(BURSTS)
            self.world.machines[host].open_calls += 1
            self.world.machines[host].spawn(self._call(host, f"{kind} {self._calls}", kind))
        self.world.queue.after(self._rng.expovariate(CALLS_PER_S), self._plan_call)

    async def _call(self, host: str, name: str, kind: str) -> None:
        try:
            await self._applications[host].call(name, kind)
        except quorate.QuorateError as error:
            self.world.find(f"{name} on {host} failed: {type(error).__name__}: {error}")
        self.world.machines[host].open_calls -= 1

    def _request(self, operation: str, nemesis: Nemesis, rng: random.Random) -> None:
        operator = RoutineOperator(nemesis)
        self._procedures.append((operation, operator.perform(operation, rng)))

    def _is_expected(self, warning: str) -> bool:
        # Of five hosts two may be down, and the first has then missed the other's announcement.
        if self._procedures and self._procedures[0][0] == "overlap" and UNANNOUNCED in warning:
            return len(self.world.machines) > 3
        return bool(INTENDED_FAILURE.search(warning))

    def look(self) -> None:
        while self.world.warnings:
            if not self._is_expected(warning := self.world.warnings.pop(0)):
                self.world.find(f"a host logged a warning: {warning}")
        if self._has_agents and self._procedures and next(self._procedures[0][1], True):
            self._procedures.popleft()
            self._operations += 1

    # --- the end ----------------------------------------------------------------------------------

    def calm(self) -> None:
        self._is_calm = True
        while len(self._procedures) > 1:
            self._procedures.pop()

    def operating(self) -> str:
        return f"{self._procedures[0][0]!r} has not ended" if self._procedures else ""

    def missing(self) -> str:
        unfinished = list(self._ledger.unfinished)
        return f"{', '.join(unfinished[:5])} did not finish" if unfinished else ""

    def counts(self) -> dict[str, int]:
        started = len(self._ledger.started)
        return {"answered": self._calls, "started": started, "operations": self._operations}
