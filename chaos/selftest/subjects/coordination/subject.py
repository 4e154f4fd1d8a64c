"""Clients on every host take from a rate limit, meet at barriers, or share locks.

After the faults end, a call must succeed on every host.
"""

import asyncio
import random
from collections import defaultdict
from contextlib import suppress
from itertools import count
from typing import Any

from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World
from quorate.chaos.workloads.coordination_checker import Take, Wait, early, fullest, total
from quorate.core.coordination.locks import Lock
from quorate.core.errors import Held, LeaseExpired, LockLost, Unavailable
from quorate.hosts.node.host import Host

PROGRAMS = 2
"""The number of clients per host."""
AMOUNT, PER_S = 100, 1.0
PARTIES = 3
SLOTS = 2
FAST_FAILOVER = {
    "heartbeat_s": 0.05,
    "election_min_s": 0.2,
    "election_max_s": 0.4,
    "timeout_s": 1.0,
    "session_lease_s": 1.0,
}


class RepeatedCallSubject(Subject):
    """Each client repeats `_call`."""

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._rng = random.Random(f"{self.name} {options.seed}")
        self._numbers = count()
        self._answered = 0
        self._unserved: set[str] = set()
        self._calm = False

    def settings(self) -> dict[str, Any]:
        return FAST_FAILOVER

    def on_process(self, machine: Machine) -> None:
        for _ in range(PROGRAMS):
            machine.spawn(self._program(machine))

    async def _program(self, machine: Machine) -> None:
        host, caller = machine.live_host, f"{machine.id}/{next(self._numbers)}"
        while self._unserved or not self._calm:
            pause_s = self._rng.random() * self._rng.choice((0.02, 0.1, 0.4))
            await asyncio.sleep(pause_s * self.options.slowdown)
            with suppress(Unavailable, Held, LockLost, LeaseExpired):
                await self._call(host, caller)
                self._answered += 1
                self._unserved.discard(host.id)

    async def _call(self, host: Host, caller: str) -> None:
        raise NotImplementedError

    def calm(self) -> None:
        self._calm, self._unserved = True, set(self.world.machines)

    def missing(self) -> str:
        return f"no call succeeds on {min(self._unserved)}" if self._unserved else ""

    def counts(self) -> dict[str, int]:
        return {"answered": self._answered}


class LimitsSubject(RepeatedCallSubject):
    """Takes of various sizes, some of which are partly refunded.

    No virtual time passes while a client runs. A take therefore counts at the moment when it
    returns, unless its host was paused.
    """

    name = "limits"

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._takes: list[Take] = []

    async def _call(self, host: Host, caller: str) -> None:
        rng, start = self._rng, self.world.now
        amount, wait = rng.choice((1, 1, 2, 5, 10, 30)), rng.random() < 0.5
        limit = host.limit("api", AMOUNT, per=PER_S)
        async with limit.take(amount, timeout=rng.choice((0.3, 2)), wait=wait) as budget:
            if rng.random() < 0.3:
                budget.used = rng.randint(0, amount)
            stood = self.world.machines[host.id].awake_s <= self.world.now - start
            self._takes.append(
                Take(start if stood else self.world.now, self.world.now, budget.used)
            )
            await asyncio.sleep(rng.choice((0, 0, 0.2)))

    def judge(self) -> list[str]:
        most = fullest(self._takes, PER_S)
        if total(most) <= AMOUNT:
            return []
        return [f"the limit of {AMOUNT} was exceeded: {total(most)} from {most[0].start:.3f} s on"]


class BarriersSubject(RepeatedCallSubject):
    """Uses a new barrier every second, with many rounds. Some callers time out early."""

    name = "barriers"

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._waits: defaultdict[str, list[Wait]] = defaultdict(list)

    async def _call(self, host: Host, caller: str) -> None:
        name = f"second-{int(self.world.now)}"
        waits = self._waits[name]
        at = len(waits)
        waits.append(Wait(self.world.now, None, caller))
        await host.barrier(name, PARTIES, ttl=1).wait(timeout=self._rng.choice((0.1, 1, 2)))
        waits[at] = waits[at]._replace(passed=self.world.now)

    def judge(self) -> list[str]:
        found = {name: early(waits, PARTIES) for name, waits in self._waits.items()}
        return [f"barrier {name}: {text}" for name, text in found.items() if text]


class SharingSubject(RepeatedCallSubject):
    """Readers, writers and semaphore holders share one lock. Only unexpired holders count."""

    name = "sharing"

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._inside: dict[Lock, float] = {}
        """Each holder, with the number of holders that it allows."""
        self._highest = self._written = 0

    async def _call(self, host: Host, caller: str) -> None:
        rng = self._rng
        allows = rng.choice((1, SLOTS, SLOTS, *[float("inf")] * 3))
        how: dict[str, Any] = {"ttl": rng.choice((None, 1)), "wait": rng.random() < 0.8}
        slot = host.semaphore("doc", SLOTS, **how)
        async with slot if allows == SLOTS else host.lock("doc", shared=allows > 1, **how) as lock:
            if not lock.lost:
                self._on_held(lock, allows)
            await asyncio.sleep(rng.random() * 0.2)

    def _on_held(self, lock: Lock, allows: float) -> None:
        self._inside = {one: n for one, n in self._inside.items() if not one.lost} | {lock: allows}
        if len(self._inside) > min(self._inside.values()):
            self.world.find(
                f"too many concurrent holders; their limits are {list(self._inside.values())}"
            )
        if lock.token <= (self._highest if allows == 1 else self._written):
            self.world.find(f"token {lock.token} was given after token {self._highest}")
        self._highest = max(self._highest, lock.token)
        if allows == 1:
            self._written = lock.token
