"""The workload `attempts`: every kind of background work, with every kind of failure, in time."""

import asyncio
import math
import random
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import quorate
from quorate.chaos.selftest.subjects.attempts import checker
from quorate.chaos.selftest.subjects.attempts.configuration import (
    ATTEMPTS,
    Configuration,
    draw_options,
)
from quorate.chaos.selftest.subjects.attempts.faults import Faults
from quorate.chaos.selftest.subjects.attempts.history import (
    POISONS,
    SAMPLE_S,
    Attempt,
    Duration,
    History,
    Work,
)
from quorate.chaos.selftest.subjects.attempts.retry_workload import PlannedFailure, WorkProgram
from quorate.chaos.selftest.subjects.attempts.timer_workload import (
    DURATION_KINDS,
    STORED_KINDS,
    DurationProgram,
)
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Nemesis
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World
from quorate.core.group.time_keeper import BUSY_TICK_MS

WORK_PER_KIND = 3
POLL_S = 0.5
LONG_S = 600.0
"""A duration that must outlast the run, whatever the wall clocks do."""
SETTLE_S = 1.0
"""The cluster counts as stable once all hosts have served for this long."""


class AttemptsSubject(Subject):
    """Submits work and durations during the faults, and waits until all of them have ended."""

    name = ATTEMPTS

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._configuration: Configuration = options.more["configuration"]
        self._rng = random.Random(f"attempts work {options.seed}")
        self._history = History()
        self._faults = Faults(world, self._history)
        self.fault_kinds = {**self._faults.kinds, "poison": self._add_poison}
        self._nemesis: Nemesis | None = None
        self._unsent: deque[Work | Duration] = deque()
        self._sending: dict[str, list[Work | Duration]] = {}
        self._armed: set[str] = set()
        self._calm_at = math.inf
        self._unstable_at = 0.0
        self._leaderless: list[float] = []
        self._clock_was_wrong = self._majority_was_down = False
        self._checks = 0

    @classmethod
    def draw_options(cls, seed: int, name: str, **choices: Any) -> Options:
        return draw_options(seed, **choices)

    def begin(self) -> None:
        rng, configuration = self._rng, self._configuration
        items: list[Work | Duration] = [
            self._new_work(kind, rng.choice(configuration.behaviours), rng)
            for kind in configuration.kinds
            for _ in range(WORK_PER_KIND)
        ]
        for kind in DURATION_KINDS:
            for name, seconds in ((f"{kind}-short", rng.uniform(2, 8)), (f"{kind}-long", LONG_S)):
                items.append(
                    self._history.durations.setdefault(name, Duration(name, kind, seconds))
                )
        for item in items:
            after_s = rng.uniform(0, self.options.seconds * 0.7)
            self.world.queue.after(after_s, partial(self._unsent.append, item))

    def _new_work(self, kind: str, behaviour: str, rng: random.Random) -> Work:
        name = f"{kind}-{len(self._history.work)}"
        work = self._history.work[name] = Work(name, kind, behaviour, rng.choice((0, 0.05, 0.6)))
        return work

    def _add_poison(self, nemesis: Nemesis, rng: random.Random) -> None:
        """Submit poison work, with healthy work that is in progress when its host dies."""
        self._nemesis = nemesis
        kinds = self._configuration.kinds
        kind = rng.choice(kinds)
        poison = self._new_work(kind, rng.choice(POISONS), rng)
        self._unsent.append(poison)
        for neighbour in (kind, kind, rng.choice(kinds)):
            healthy = self._new_work(neighbour, "healthy", rng)
            healthy.takes_s = poison.takes_s + 0.3
            self._unsent.append(healthy)

    # --- programs ---------------------------------------------------------------------------------

    def on_process(self, machine: Machine) -> None:
        self._faults.on_process(machine)
        machine.spawn(self._program(machine))

    def on_killed(self, machine: Machine) -> None:
        self._unsent.extend(self._sending.pop(machine.id, ()))

    async def _program(self, machine: Machine) -> None:
        host = machine.live_host
        if host.state != "running":
            return
        work = WorkProgram(host, partial(self._execute, machine), self._configuration, self._armed)
        timed = DurationProgram(host, self._configuration, self._history, lambda: self.world.now)
        machine.spawn(work.work_on_jobs())
        machine.spawn(timed.work_on_jobs())
        if "group" in self._configuration.kinds:
            machine.spawn(work.consume())
        for poll in (
            partial(self._observe_work, work),
            partial(self._observe_durations, timed),
            partial(self._use_limit_and_schedule, timed),
        ):
            machine.spawn(self._poll(host, poll))
        while host.state == "running":
            await asyncio.sleep(self._rng.uniform(0, 0.1 * self.options.hosts))
            while self._unsent and host.state == "running":
                item = self._unsent.popleft()
                self._sending.setdefault(machine.id, []).append(item)
                machine.spawn(self._submit(machine, item, work, timed))

    async def _submit(
        self, machine: Machine, item: Work | Duration, work: WorkProgram, timed: DurationProgram
    ) -> None:
        try:
            await machine.live_host.agents.ready()  # handlers get only what is published after this
            item.submitted = min(item.submitted, self.world.now)
            await (work.submit(item) if isinstance(item, Work) else timed.submit(item))
            item.acknowledged = self.world.now
            self.world.transcript.note(machine.id, "submitted", item)
        except quorate.QuorateError as error:
            self.world.transcript.note(machine.id, "could not submit", item, repr(error))
            self._unsent.append(item)
        self._sending[machine.id].remove(item)

    async def _execute(self, machine: Machine, name: str) -> None:
        """The user code of all work."""
        world, work, tries = self.world, self._history.work[name], self._configuration.retry.tries
        attempt = Attempt(machine.id, world.now)
        work.attempts.append(attempt)
        world.transcript.note(machine.id, "begins", work.behaviour, name)
        if work.takes_s:
            await asyncio.sleep(work.takes_s)
        attempt.ended = world.now
        if work.behaviour in POISONS:
            assert self._nemesis is not None
            attempt.result = "poison"
            self._faults.poison(self._nemesis, machine, name, freeze=work.behaviour == "freezing")
            await asyncio.Event().wait()
        if work.behaviour == "waiting" and work.count("told to wait") <= tries:
            attempt.result = "told to wait"
            raise quorate.BreakerOpen("as planned", retry_after=checker.RETRY_AFTER_S)
        recovered = work.behaviour == "flaky" and work.count("raised") >= tries - 1
        if recovered or work.behaviour in ("healthy", "waiting"):
            attempt.result = "returned"
            return
        attempt.result = "raised"
        if work.behaviour == "permanent":
            raise quorate.UsageError("as planned")
        # An error of user code counts whatever its class.
        raise self._rng.choice((PlannedFailure, quorate.Timeout))("as planned")

    async def _poll(self, host: quorate.Host, poll: Callable[[], Awaitable[None]]) -> None:
        while host.state == "running":
            with suppress(quorate.QuorateError):
                await poll()
            await asyncio.sleep(self._rng.uniform(0.5, 1.5) * POLL_S * self.options.hosts)

    async def _observe_work(self, program: WorkProgram) -> None:
        for work in list(self._history.work.values()):
            if work.outcome is None and work.acknowledged < self.world.now:
                with suppress(quorate.QuorateError):
                    work.outcome = await program.outcome(work) or work.outcome

    async def _observe_durations(self, program: DurationProgram) -> None:
        for one in self._history.durations.values():
            if one.kind in STORED_KINDS and one.acknowledged < self.world.now < one.ended:
                await program.observe(one)

    async def _use_limit_and_schedule(self, program: DurationProgram) -> None:
        if self._history.scheduled == math.inf:
            await program.schedule()
        await program.take()

    # --- checks -----------------------------------------------------------------------------------

    def look(self) -> None:
        self._sample()
        self._checks += 1
        if self._checks % 10 == 0 and (violation := next(self._violations(), "")):
            self.world.find(violation)

    def _sample(self) -> None:
        world, history, now = self.world, self._history, self.world.now
        for one in history.durations.values():
            if one.kind not in STORED_KINDS and one.ended == math.inf:
                one.running = now
        serving = all(one.running and one.awake for one in world.machines.values())
        if not serving or any(one.began <= now <= one.ended for one in history.outages):
            self._unstable_at = now
        if world.leader() is None:
            self._leaderless.append(now)
            self._clock_was_wrong |= bool(self._faults.wrong_clocks())
            self._majority_was_down |= 2 * len(world.running()) <= len(world.machines)
            return
        if self._clock_was_wrong:
            history.uncounted += self._leaderless
            if self._majority_was_down:
                # Cluster time resumes from its last recorded value.
                history.uncounted += [now] * round(BUSY_TICK_MS / 1000 / SAMPLE_S)
        self._leaderless = []
        self._clock_was_wrong = self._majority_was_down = False
        if now > self._unstable_at + SETTLE_S:
            history.stable.append(now)

    def _violations(self) -> Iterator[str]:
        history, configuration = self._history, self._configuration
        for work in history.work.values():
            yield from checker.check_work(history, work, configuration)
        yield from checker.check_durations(history)
        yield from checker.check_limit(history, configuration)
        one_clock = self.options.hosts < 3 and any(
            fault.kind == "clock_jump" for fault in self.options.faults
        )
        every_s = configuration.schedule_every_s
        yield from checker.check_schedule(history, every_s, self.world.now, one_clock=one_clock)

    def calm(self) -> None:
        self._calm_at = self.world.now
        self._faults.calm()

    def operating(self) -> str:
        # Poison work goes on killing hosts after the calm, so it gets a healing period of its own.
        return self._unfinished(POISONS)

    def _unfinished(self, behaviours: tuple[str, ...] | None = None) -> str:
        for work in self._history.work.values():
            if work.outcome is None and (behaviours is None or work.behaviour in behaviours):
                return f"neither done nor dead-lettered: {work}"
        return ""

    def missing(self) -> str:
        history = self._history
        for one in history.durations.values():
            if one.acknowledged == math.inf or (one.seconds < LONG_S and one.ended == math.inf):
                return f"has not ended: {one}"
        if sum(at > self._calm_at for at in history.ticks.values()) < 2:
            return "the schedule is silent"
        if not any(
            take.result == "granted" and take.began > self._calm_at for take in history.takes
        ):
            return "the limit has not refilled"
        return self._unfinished()

    def judge(self) -> list[str]:
        return list(self._violations())

    def counts(self) -> dict[str, int]:
        history = self._history
        work, durations = history.work.values(), history.durations.values()
        return {
            "answered": sum(one.acknowledged < math.inf for one in (*work, *durations)),
            "attempts": sum(len(one.attempts) for one in work),
            "dead_letters": sum(one.outcome == "dead" for one in work),
            "poisoned_hosts": sum(one.count("poison") for one in work),
            "durations_ended": sum(one.ended < math.inf for one in durations),
            "scheduled_runs": len(history.ticks),
        }
