"""A simulated cluster that records the CPU time and the traffic of each host.

The hosts are real, and the network and the disks are models with constant delays. A host's CPU time
is that of its callbacks. It includes the models' work, but no system calls and no LMDB.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Generator, Iterable
from contextlib import contextmanager
from typing import NamedTuple

import quorate
from quorate.chaos.virtual.learners import admit, configure
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.network import LinkProfile
from quorate.chaos.virtual.world import World

HOP_S = 0.0002
SYNC_S = 0.0002
WITHIN_S = 120.0
"""The deadline of every call and of every phase, in virtual time."""
STAGGER_S = 0.5
"""The hosts become ready over this period, so that their timers are not synchronized."""
TICK_S = 0.001


class Usage(NamedTuple):
    """The work of one host. Traffic is what the host sent, without framing."""

    cpu_s: float
    sent_bytes: float
    messages: float

    def minus(self, other: Usage, times: float = 1.0) -> Usage:
        """Return this work without `times` times the work of `other`."""
        return Usage(*(own - times * less for own, less in zip(self, other, strict=True)))


class MeteredCluster:
    """`count` simulated hosts, of which the last `learners` do not vote.

    Create one with `metered_cluster`.
    """

    def __init__(self, count: int, learners: int = 0) -> None:
        weather = LinkProfile(
            delay_min_s=HOP_S, delay_max_s=HOP_S, spike_probability=0, bytes_per_s=1e9
        )
        self.world = world = World(0, 0, weather=weather)
        peers = {f"h{number:02}": f"h{number:02}:1" for number in range(count)}
        world.machines = {
            name: world.add_machine(name, peers=peers, timeout_s=WITHIN_S) for name in peers
        }
        self._learners = configure(world, learners)
        self.ids = list(peers)
        self._cpu_s = dict.fromkeys(peers, 0.0)
        self._metering = False

    def start(self, classes: Iterable[type[quorate.Agent]]) -> None:
        """Start the hosts, register the agent classes, and wait until all hosts are ready."""

        async def join(host: quorate.Host) -> None:
            await host.ready(WITHIN_S)
            await asyncio.sleep(STAGGER_S * self.ids.index(host.id) / len(self.ids))
            for cls in classes:
                host.agents.register(cls)
            await host.agents.ready(WITHIN_S)

        for machine in self.world.machines.values():
            machine.disk.model.latency_min_s = machine.disk.model.latency_max_s = SYNC_S
            machine.start()
            self._meter(machine)
        self._advance_until(lambda: self.world.leader() is not None)
        for learner in self._learners:
            admit(self.world, learner)
        self.on_hosts(join)

    def _meter(self, machine: Machine) -> None:
        assert machine.incarnation is not None
        run = machine.incarnation.around

        def metered(act: Callable[[], object]) -> None:
            if self._metering:
                run(act)
                return
            self._metering, began = True, time.thread_time()
            try:
                run(act)
            finally:
                self._cpu_s[machine.id] += time.thread_time() - began
                self._metering = False

        machine.incarnation.around = metered

    def host(self, host_id: str) -> quorate.Host:
        """Return the running host with this ID."""
        return self.world.machines[host_id].live_host

    @property
    def leader(self) -> str:
        """The ID of the leader."""
        machine = self.world.leader()
        assert machine is not None
        return machine.id

    def on_hosts(
        self, work: Callable[[quorate.Host], Awaitable[object]], ids: Iterable[str] = ()
    ) -> None:
        """Run `work` on these hosts, by default on all, and advance time until it has ended.

        Raises:
            RuntimeError: `work` raised an exception, or did not end within `WITHIN_S`.
        """
        running = dict.fromkeys(ids or self.ids)

        async def run(host_id: str) -> None:
            try:
                await work(self.host(host_id))
            except Exception as error:
                self.world.on_error(host_id, f"{type(error).__name__}: {error}")
            del running[host_id]

        for host_id in list(running):
            self.world.machines[host_id].spawn(run(host_id))
        self._advance_until(lambda: not running)

    def _advance_until(self, holds: Callable[[], bool]) -> None:
        until = self.world.now + WITHIN_S
        while not holds():
            if self.world.now > until:
                raise RuntimeError(f"the simulated hosts did not finish in {WITHIN_S:g} s")
            self.advance(TICK_S)

    def advance(self, seconds: float) -> None:
        """Advance virtual time. Raises `RuntimeError` if the simulator reports a problem."""
        self.world.go(seconds)
        if self.world.findings:
            raise RuntimeError(self.world.findings[0])

    def usage(self) -> dict[str, Usage]:
        """Return the work of each host so far."""
        sent, messages = dict.fromkeys(self.ids, 0), dict.fromkeys(self.ids, 0)
        for (source, _), link in self.world.network.links.items():
            sent[source] += link.bytes
            messages[source] += link.messages
        return {each: Usage(self._cpu_s[each], sent[each], messages[each]) for each in self.ids}

    def usage_since(self, before: dict[str, Usage]) -> dict[str, Usage]:
        """Return the work of each host since `usage` returned `before`."""
        return {each: now.minus(before[each]) for each, now in self.usage().items()}

    def entries(self) -> int:
        """Return the number of entries that have been appended to the Raft log so far."""
        return self.host(self.leader).status()["last_index"]

    def commands(self) -> int:
        """Return the number of Raft commands that all hosts have submitted so far."""
        groups = (self.host(each).statistics()["group"] for each in self.ids)
        return sum(group["proposer"]["submitted_total"] for group in groups)


@contextmanager
def metered_cluster(
    count: int, classes: Iterable[type[quorate.Agent]], learners: int = 0
) -> Generator[MeteredCluster]:
    """Run a simulated cluster of `count` hosts, which have these agent classes registered."""
    cluster = MeteredCluster(count, learners)
    with cluster.world.isolated():
        try:
            cluster.start(tuple(classes))
            yield cluster
        finally:
            cluster.world.end()
