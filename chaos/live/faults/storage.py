"""Faults of one host's disk and wall clock.

They are injected inside the worker, into the host's storage layer and clock. The machine's real
disk and clock are unaffected. When a fault ends, a host that stopped because of it is restarted.
"""

from contextlib import suppress
from typing import Any

from quorate.chaos.live.faults.fault import Fault, FaultContext, FaultEffect
from quorate.chaos.process.errors import LabError

SLOW_MS = (50, 800)
JUMPS_S = (-3600.0, -60.0, -2.0, 2.0, 60.0, 3600.0)
NOT_THE_DISK = (
    "The fault is injected into quorate's storage layer, so it does not test how LMDB or the "
    "kernel handle a failing disk."
)


class InProcessFault(Fault):
    """An in-process fault that lasts until it is healed."""

    def __init__(self) -> None:
        super().__init__()
        self._affected_before = 0

    def details(self, context: FaultContext) -> dict[str, Any]:
        """Draw the fault's parameters, if it has any."""
        return {}

    async def begin(self, context: FaultContext) -> None:
        host = await context.choose(self.kind.target)
        self.affected.hosts = [host]
        self.affected.facts = {**self.details(context), "life": context.cluster.lives(host)}
        counters = await context.cluster.counters()
        self._affected_before = int(counters.get(host, {}).get("commits_hurt", 0))
        details = {name: value for name, value in self.affected.facts.items() if name != "life"}
        context.cluster.inside.setdefault(host, set()).add(self.name)
        await context.inject_fault(host, self.name, **details)

    async def shown(self, context: FaultContext) -> FaultEffect:
        [host] = self.affected.hosts
        cluster = context.cluster
        if host not in cluster.up or cluster.lives(host) > self.affected.facts["life"]:
            return FaultEffect(True, f"host {host} stopped serving")
        counters = await cluster.counters()
        count = int(counters.get(host, {}).get("commits_hurt", 0)) - self._affected_before
        return FaultEffect(count > 0, f"{count} commits of host {host} were affected")

    async def end(self, context: FaultContext) -> None:
        cluster = context.cluster
        for host in self.affected.hosts:
            if host in cluster.up and cluster.lives(host) == self.affected.facts.get("life"):
                with suppress(LabError):  # a host that is just stopping is restarted below
                    await context.inject_fault(host, "heal")
            cluster.inside.get(host, set()).discard(self.name)
            await cluster.start_host(host)


class DiskFull(InProcessFault):
    name = "disk-full"
    does = "Fails every commit of one host for lack of disk space."
    cannot = NOT_THE_DISK


class FsyncFails(InProcessFault):
    name = "fsync-fails"
    does = "Fails a commit of one host after its pages are written. The host must then stop."
    cannot = NOT_THE_DISK


class FsyncSlow(InProcessFault):
    name = "fsync-slow"
    does = "Every commit of one host takes 50 to 800 ms longer."
    cannot = NOT_THE_DISK

    def details(self, context: FaultContext) -> dict[str, Any]:
        return {"delay_ms": context.rng.randint(*SLOW_MS)}


class ClockJump(InProcessFault):
    name = "clock-jump"
    does = "Shifts one host's wall clock by 2 s, a minute or an hour, in either direction."
    cannot = "The monotonic clock and the clocks of other processes do not jump."

    def details(self, context: FaultContext) -> dict[str, Any]:
        return {"by_s": context.rng.choice(JUMPS_S)}

    async def shown(self, context: FaultContext) -> FaultEffect:
        [host] = self.affected.hosts
        counters = await context.cluster.counters()
        ahead_s = float(counters.get(host, {}).get("ahead_s", 0.0))
        return FaultEffect(ahead_s != 0.0, f"the wall clock of host {host} is off by {ahead_s:g} s")
