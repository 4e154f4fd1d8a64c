"""The subjects `jobs`, `topics`, `messages` and `runs`, which run the workloads of those names.

They use fewer clients and agents than a test on real processes, and shorter timers. They can run
beside each other in the subject `mixed`.
"""

import asyncio
import random
from contextlib import suppress
from typing import Any

from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import OnDisk
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.workload import WorkloadSubject
from quorate.chaos.virtual.world import World
from quorate.chaos.workloads.jobs import JobsWorkload
from quorate.chaos.workloads.messages import MessagesWorkload
from quorate.chaos.workloads.runs import RunsWorkload
from quorate.chaos.workloads.topics import TopicsWorkload
from quorate.core.errors import QuorateError

TIMERS = {"heartbeat_s": 0.05, "election_min_s": 0.2, "election_max_s": 0.4}
AGENT_TIMERS = {**TIMERS, "agent_lease_s": 0.6, "timeout_s": 2.0}
MOVING = 0.3
CLERKS, FEWEST_CLERKS = 200, 10
AUTHORS = 6
UNDRAINED_MAX_S = 4.0
DRAINED_MAX_S = 0.5


class _Feature(WorkloadSubject):
    settle_s = 0.0  # the final reads wait for what they need
    agents_record = False

    def settings(self) -> dict[str, Any]:
        return dict(AGENT_TIMERS)


class JobsSubject(_Feature):
    """Checks that no job is lost, and that each ends with the result of its last worker."""

    name = "jobs"
    clients_per_host = 5

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options, JobsWorkload())

    def settings(self) -> dict[str, Any]:
        return {**AGENT_TIMERS, "timeout_s": 1.0}

    def counts(self) -> dict[str, int]:
        return {
            "answered": self.answered("put", "done"),
            "takes": self.answered("take"),
            "options": self.answered("put-many", "extend", "take-expired", "dispatch"),
        }


class TopicsSubject(_Feature):
    """Checks that every consumer receives the acknowledged messages in order and without gaps."""

    name = "topics"
    clients_per_host, rate_per_client = 6, 10.0

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options, TopicsWorkload())
        self._disk_lost_at: dict[str | None, float] = {}

    def settings(self) -> dict[str, Any]:
        return {**AGENT_TIMERS, "session_lease_s": 1.0}

    def on_disk(self, machine: Machine, what: OnDisk) -> None:
        if what != "copied":
            self._disk_lost_at[machine.id] = self.world.now

    def judge(self) -> list[str]:
        """Excuse the eventual messages that were acknowledged from a disk that was then lost."""
        for op in self.history.operations:
            lost = self.history.seconds(op.start) <= self._disk_lost_at.get(op.host, -1.0)
            eventual = op.f == "publish" and op.value.startswith("eventual")
            if lost and eventual and op.outcome == "ok":
                op.outcome = "unknown"
        return super().judge()

    def counts(self) -> dict[str, int]:
        log = self.last_result("ending").get("log", ())
        return {"answered": self.answered("publish"), "published": len(log)}


class MessagesSubject(_Feature):
    """Checks that each message is handled once and in order, if and only if its turn committed."""

    name = "messages"
    clients_per_host, rate_per_client = 4, 10.0

    def __init__(self, world: World, options: Options) -> None:
        clerks = options.more.get("clerks", max(FEWEST_CLERKS, int(CLERKS / options.slowdown**2)))
        super().__init__(world, options, MessagesWorkload(clerks, MOVING, lazy=True))

    def counts(self) -> dict[str, int]:
        books = self.last_result("books").values()
        return {
            "answered": self.answered("tell"),
            "messages": sum(len(numbers) for book in books for numbers in book["heard"].values()),
            "moves": self.answered("move"),
        }


class RunsSubject(_Feature):
    """Checks that every run ends, no finished step repeats, and failed runs are undone.

    Each host is also drained from time to time.
    """

    name = "runs"
    clients_per_host, rate_per_client = 1, 7.0
    agents_record = True

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options, RunsWorkload(options.more.get("authors", AUTHORS), MOVING))
        self._rng = random.Random(f"drains {options.seed}")
        self._drained = 0
        """The number of agents that drains moved."""
        self._over = False

    def on_process(self, machine: Machine) -> None:
        super().on_process(machine)
        machine.spawn(self._drain(machine))

    async def _drain(self, machine: Machine) -> None:
        """Drain the host periodically, and leave it undrained at the end."""
        agents, rng = machine.live_host.agents, self._rng
        while True:
            try:
                await agents.undrain()  # the previous process may have died while drained
            except QuorateError:
                await asyncio.sleep(DRAINED_MAX_S)
                continue
            await asyncio.sleep(rng.random() * UNDRAINED_MAX_S * self.options.slowdown**0.5)
            if self._over:
                return
            with suppress(QuorateError):
                moved = await agents.drain(timeout=AGENT_TIMERS["timeout_s"])
                self._drained += moved
            await asyncio.sleep(rng.random() * DRAINED_MAX_S)

    def calm(self) -> None:
        super().calm()
        self._over = True

    def judge(self) -> list[str]:
        for _ in range(self.answered("move")):
            self.world.reached("agent moved")
        return super().judge()

    def counts(self) -> dict[str, int]:
        return {
            "answered": self.answered("start"),
            "runs": self.answered("start"),
            "steps": self.answered("step"),
            "moves": self.answered("move"),
            "drained": self._drained,
        }
