"""Injects the faults of a plan into a cluster.

Every fault that began is ended, and the cluster is healed before `run` returns, even after a
cancellation. Each event goes to `on_fault` immediately, and `effect_check.py` evaluates them later:

    {"k": "fault", "phase": "begin", "name", "t", "hosts", "pairs", ...}
    {"k": "fault", "phase": "end", "name", "t", "hosts", "pairs", "shown", "effect", "held_s"}
    {"k": "fault", "phase": "skipped", "name", "t", "why"}        it could not begin or end
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from random import Random
from typing import Any

from quorate.chaos.live.cluster.cluster import LabCluster
from quorate.chaos.live.faults.catalogue import fault_of
from quorate.chaos.live.faults.fault import Fault, FaultContext, FaultEffect
from quorate.chaos.live.nemesis.schedule import FaultTiming, Plan, check_plan
from quorate.chaos.process.errors import LabError
from quorate.core.system.tasks import run_to_completion

OnFault = Callable[[dict[str, Any]], object]
LEAST_HOLD_S = 2.5
"""A shorter fault might show no effect, because an idle link sends only once a second."""
NOBODY_LOOKED = FaultEffect(False, "the effect was not checked")
LATE = frozenset({"pause"})
"""These faults begin last and end first, so that links do not change while a host is paused."""


@dataclass(slots=True)
class _StartedFault:
    """A fault of the current round."""

    fault: Fault
    at: float
    affected: dict[str, Any] = field(default_factory=lambda: {"hosts": [], "pairs": []})
    whole: bool = False
    """Whether `begin` completed."""
    shown: FaultEffect = NOBODY_LOOKED


@dataclass(eq=False, repr=False)
class Nemesis:
    """Executes a fault plan. Raises `UsageError` if the cluster is too small for it."""

    cluster: LabCluster
    plan: Plan
    rng: Random
    on_fault: OnFault
    _: KW_ONLY
    timing: FaultTiming = field(default_factory=FaultTiming)
    sleep: Callable[[float], Awaitable[Any]] = asyncio.sleep
    now: Callable[[], float] = time.monotonic

    def __post_init__(self) -> None:
        check_plan(self.plan, self.cluster.hosts)
        self.current: tuple[str, ...] = ()
        """The names of the active faults."""
        self._context = FaultContext(self.cluster, self.rng, self.sleep)

    async def run(self, seconds: float) -> None:
        """Inject faults for `seconds`, then heal the cluster, even if cancelled."""
        try:
            await self._turns(seconds)
        finally:
            await run_to_completion(self.cluster.heal())

    async def _turns(self, seconds: float) -> None:
        until = self.now() + seconds
        if self.plan.does_nothing:
            return await self.sleep(seconds)
        number = 0
        while (left_s := until - self.now()) >= min(LEAST_HOLD_S, seconds):
            names = self.plan.drawn(number, self.rng)
            number += 1
            await self._turn(names, self.timing.hold(self.rng, left_s))
            left_s = until - self.now()
            if left_s > 0:
                await self.sleep(self.timing.calm(self.rng, left_s))
        return None

    async def _turn(self, names: tuple[str, ...], hold_s: float) -> None:
        """Begin the faults, wait, observe their effects, and end them in reverse order."""
        begun: list[_StartedFault] = []
        try:
            for name in sorted(names, key=lambda name: name in LATE):
                one = _StartedFault(fault_of(name)(), self.now())
                begun.append(one)
                try:
                    await one.fault.begin(self._context)
                    one.affected.update(one.fault.affected.as_event())
                except LabError as error:
                    self._report(one.fault, "skipped", one.at, one.affected, why=str(error))
                    continue
                one.whole = True
                self._report(one.fault, "begin", one.at, one.affected)
                self.current = (*self.current, name)
                hosts = one.affected["hosts"]
                if len(hosts) < len(self.cluster.hosts):
                    self._context.taken.update(hosts)
            if self.current:
                await self.sleep(hold_s)
        finally:
            for one in begun:
                if one.whole:
                    one.shown = await run_to_completion(self._shown(one.fault))
            for one in reversed(begun):
                await self._over(one)
            self.current = ()
            self._context.taken.clear()

    async def _over(self, one: _StartedFault) -> None:
        """End a fault, even if its `begin` did not complete, and report the outcome."""
        why = await run_to_completion(self._ended(one.fault))
        now = self.now()
        if one.whole:
            shown, held_s = one.shown, round(now - one.at, 3)
            more = {"shown": shown.ok, "effect": shown.text, "held_s": held_s}
            if shown.nobody_there:
                more["nobody_there"] = True
            self._report(one.fault, "end", now, one.affected, **more)
        if why:
            self._report(one.fault, "skipped", now, one.affected, why=why)

    async def _shown(self, fault: Fault) -> FaultEffect:
        try:
            return await fault.shown(self._context)
        except LabError as error:
            return FaultEffect(False, f"the effect could not be checked: {error}")

    async def _ended(self, fault: Fault) -> str:
        """End a fault and return any error message. The final heal repairs what is left."""
        try:
            await fault.end(self._context)
        except LabError as error:
            return f"it could not be ended: {error}"
        return ""

    def _report(
        self, fault: Fault, phase: str, at: float, affected: Mapping[str, Any], **more: Any
    ) -> None:
        event = {"k": "fault", "name": fault.name, "phase": phase, "t": at, **affected, **more}
        self.on_fault(event)
