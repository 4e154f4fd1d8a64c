"""A simulated operator, who performs routine operations as the guides describe.

A procedure is a generator that yields while it waits, because it acts on several machines and each
has its own event loop.
"""

import random
from collections.abc import Awaitable, Callable, Generator
from itertools import zip_longest

import quorate
from quorate.chaos.selftest.subjects.routine.workload import AGENTS
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Nemesis

Procedure = Generator[None]
OPERATIONS = (
    "overlap",
    "restart",
    "drain",
    "move",
    "replace",
    "transfer",
    "upgrade",
    "compact",
    "rebalance",
)
ON_ONE_HOST = ("overlap", "restart", "upgrade", "compact")
HEALTHY_S = 10.0
ASK_AGAIN_S = 0.05
REBALANCE_S = 16.0
"""Long enough for the leader to level the hosts."""


class RoutineOperator:
    """Has one procedure for each of the `OPERATIONS`. Any error of a call is a violation."""

    def __init__(self, nemesis: Nemesis) -> None:
        self._nemesis, self._world = nemesis, nemesis.world

    def perform(self, operation: str, rng: random.Random) -> Procedure:
        """Perform an operation on a random host, and wait until the cluster is healthy."""
        machine = rng.choice(list(self._world.machines.values()))
        self._nemesis.note(operation, machine.id)
        yield from getattr(self, f"_{operation}")(machine, rng)
        until = self._world.now + HEALTHY_S
        while not (health := (yield from self._call(machine, lambda host: host.health()))):
            if self._world.now > until:
                self._world.find(f"{HEALTHY_S:g} s after {operation!r}: {health.text}")

    def _call[T](
        self, machine: Machine, call: Callable[[quorate.Host], Awaitable[T]]
    ) -> Generator[None, None, T]:
        results: list[T] = []

        async def make() -> None:
            results.append(await call(machine.live_host))

        machine.spawn(make())
        while not results:
            yield
        return results[0]

    def _wait(self, seconds: float) -> Procedure:
        until = self._world.now + seconds
        while self._world.now < until:
            yield

    def _other(self, machine: Machine, rng: random.Random) -> Machine:
        return rng.choice([other for other in self._world.running() if other is not machine])

    def _stop_calls(self, machine: Machine) -> Procedure:
        machine.takes_calls = False
        while machine.open_calls:
            yield

    def _stop(self, machine: Machine, rng: random.Random) -> Procedure:
        self._nemesis.out.add(machine.id)  # or the end of the schedule would restart it
        yield from self._call(machine, lambda host: host.stop())
        self._nemesis.kill(machine)
        yield from self._wait(rng.uniform(0.0, 4.0))
        self._nemesis.out.discard(machine.id)

    def _wait_serving(self, machine: Machine) -> Procedure:
        while not machine.takes_calls:
            yield

    def _prepare_stop(self, machine: Machine) -> Procedure:
        is_alone = len(self._world.machines) == 1
        while not is_alone and not (yield from self._call(machine, lambda host: host.ok_to_stop())):
            yield from self._wait(ASK_AGAIN_S)
        voters = set(machine.live_host.configuration.voters)
        if not is_alone and 2 * len(voters - {machine.id, *self._nemesis.out}) <= len(voters):
            self._world.find(f"ok_to_stop approves {machine.id}, whose stop ends the majority")
        yield from self._stop_calls(machine)

    def _stop_and_start(self, machine: Machine, rng: random.Random) -> Procedure:
        yield from self._stop(machine, rng)
        self._nemesis.start(machine)
        yield from self._wait_serving(machine)

    def _restart(self, machine: Machine, rng: random.Random) -> Procedure:
        yield from self._prepare_stop(machine)
        yield from self._stop_and_start(machine, rng)

    def _overlap(self, machine: Machine, rng: random.Random) -> Procedure:
        """Restart a host, and meanwhile another one as soon as `ok_to_stop` allows that."""
        procedures = [self._stop_and_start(machine, rng)]
        if len(self._world.machines) > 1:
            second = self._other(machine, rng)
            yield from self._stop_calls(second)  # now, so that its stop follows the answer at once
            procedures.append(self._restart(second, rng))
        yield from self._prepare_stop(machine)
        for _ in zip_longest(*procedures):
            yield

    def _drain(self, machine: Machine, rng: random.Random) -> Procedure:
        asked = rng.choice(self._world.running())
        yield from self._call(asked, lambda host: host.agents.drain(machine.id))
        yield from self._call(asked, lambda host: host.agents.undrain(machine.id))

    def _move(self, machine: Machine, rng: random.Random) -> Procedure:
        asked, name = rng.choice(self._world.running()), f"shop-{rng.randrange(AGENTS)}"
        yield from self._call(asked, lambda host: host.agents.move(name, machine.id))

    def _replace(self, machine: Machine, rng: random.Random) -> Procedure:
        """Remove a member, or have it leave, and add it again with an empty disk."""
        asked = self._other(machine, rng)
        role = "voter" if machine.id in asked.live_host.configuration.voters else "learner"
        yield from self._stop_calls(machine)
        if rng.random() < 0.5:
            yield from self._call(machine, lambda host: host.leave())
        else:
            yield from self._call(asked, lambda host: host.members.remove(machine.id))
        yield from self._stop(machine, rng)
        self._nemesis.wipe(machine)
        machine.settings |= {"join": True, "peers": {}}
        self._nemesis.start(machine)
        address = f"{machine.id}:1"
        yield from self._call(asked, lambda host: host.members.add(machine.id, address, role=role))
        yield from self._wait_serving(machine)

    def _transfer(self, machine: Machine, rng: random.Random) -> Procedure:
        yield from self._call(machine, lambda host: host.transfer_leadership())

    def _upgrade(self, machine: Machine, rng: random.Random) -> Procedure:
        yield from self._call(machine, lambda host: host.finalize_upgrade())

    def _compact(self, machine: Machine, rng: random.Random) -> Procedure:
        async def compact(host: quorate.Host) -> None:
            host.runtime.raft.compact()

        yield from self._call(machine, compact)

    def _rebalance(self, machine: Machine, rng: random.Random) -> Procedure:
        yield from self._drain(machine, rng)
        yield from self._wait(REBALANCE_S)
