"""The subject `overload`: hosts with default settings, and more calls than they can handle."""

import asyncio
import math
import random
from collections.abc import Awaitable, Callable
from typing import Any

import quorate
from quorate.chaos.selftest.subjects.liveness.client import Client
from quorate.chaos.selftest.subjects.overload.checker import Call, Checker
from quorate.chaos.selftest.subjects.overload.configuration import OVERLOAD, Scenario, draw_options
from quorate.chaos.selftest.subjects.overload.workload import NAME, RELAY, Workload
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World

CLOSED_LOOP_WIDTH, CLOSED_LOOP_CALLS = 8, 48
FITTING_BURST_S = 2.0
"""The work in a burst that must not be refused, in seconds at the measured capacity."""
RECOVERY_S, NORMAL_S, NORMAL_LOAD = 3.0, 4.0, 0.6
SYNC_S, PROBE_S, POLL_S = 0.001, 1.0, 0.05
CATCH_UP_S, SETTLE_S = 15.0, 4.0


class OverloadSubject(Subject):
    """Checks that a cluster does as much as it can in a burst, and refuses the rest at once."""

    name = OVERLOAD

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._scenario: Scenario = options.more["scenario"]
        self._rng = random.Random(f"overload calls {options.seed}")
        self._checker = Checker(self._scenario)
        self._workload = Workload(self._checker, self._rng)
        self._hosts: dict[str, quorate.Host] = {}
        self._clients: dict[str, Client] = {}
        self._owner = self._rng.choice(list(world.machines))
        # Calls to a local agent pass no link.
        is_remote = (self._scenario.work, self._scenario.bottleneck) == ("agent", "links")
        callers = [host for host in world.machines if not is_remote or host != self._owner]
        self._callers = self._rng.sample(callers, min(self._scenario.callers, len(callers)))
        self._leader: Machine | None = None
        self._phase = "warm-up"
        self._set_bottleneck("none")

    @classmethod
    def draw_options(cls, seed: int, name: str, **choices: Any) -> Options:
        del choices["seconds"]  # the seed draws the length of the burst
        return draw_options(seed, **choices)

    def _set_bottleneck(self, bottleneck: str) -> None:
        bytes_per_s = self._scenario.bytes_per_s
        for machine in self.world.machines.values():
            disk = machine.disk.model
            sync_s = self._scenario.service_s if bottleneck == "syncs" else SYNC_S
            disk.latency_min_s, disk.latency_max_s = 0.8 * sync_s, 1.2 * sync_s
        for link in self.world.network.links.values():
            link.fault.bytes_per_s = bytes_per_s if bottleneck == "links" else None

    def on_process(self, machine: Machine) -> None:
        machine.spawn(self._start_client(machine))

    async def _start_client(self, machine: Machine) -> None:
        host, worker = machine.live_host, self._workload.agent_class
        self._hosts[host.id] = host
        self._clients[host.id] = Client(host, self._checker.activations.append)
        host.agents.register(worker)
        await self._clients[host.id].set_up()
        if host.id == self._owner:
            await host.agents.start(worker, NAME, hints={"host": host.id})
            await host.agents.start(worker, RELAY)

    # --- the load ---------------------------------------------------------------------------------

    def calm(self) -> None:
        """Start the load. It follows the fault phase, because its length is not known before."""
        self._leader = self.world.leader()
        self.world.machines[self._callers[0]].spawn(self._run_phases())

    def operating(self) -> str:
        return "" if self._phase == "done" else self._describe(f"{self._phase!r} has not ended")

    async def _run_phases(self) -> None:
        checker, scenario, began = self._checker, self._scenario, self.world.now
        self._set_bottleneck(scenario.bottleneck)
        self._probe()  # tells cost turns too, so the capacity is measured with them
        await self._offer_at_once("closed loop", CLOSED_LOOP_WIDTH)
        answers = [call.ended for call in checker.calls if not call.error]
        checker.capacity = len(answers) / (max(answers) - began)
        await self._offer_at_once("fitting burst", int(FITTING_BURST_S * checker.capacity))
        await self._offer("burst", scenario.load, scenario.burst_s)
        await self._offer("recovery", NORMAL_LOAD, RECOVERY_S)
        await self._offer("normal load", NORMAL_LOAD, NORMAL_S)
        await self._offer_at_once("audit", 0)
        self._set_bottleneck("none")
        host = self._hosts[self._callers[0]]
        await host.kv.put("settled", 1, timeout=CATCH_UP_S)  # waits for this host's backlog
        await asyncio.sleep(SETTLE_S)
        await self._workload.audit(host)
        self._enter("done")

    def _enter(self, phase: str) -> None:
        self._phase = phase
        self.world.transcript.note(f"phase {phase!r}:", self._checker.figures())

    async def _offer_at_once(self, phase: str, count: int) -> None:
        self._enter(phase)
        for _ in range(count):
            self._start_call()
        # Each host has its own event loop, so the callers cannot share an event.
        while any(call.ended == math.inf for call in self._checker.calls):  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)

    async def _offer(self, phase: str, load: float, seconds: float) -> None:
        self._enter(phase)
        rate, end = load * self._checker.capacity, self.world.now + seconds
        while self.world.now < end:
            self._start_call()
            await asyncio.sleep(self._rng.expovariate(rate) if self._scenario.poisson else 1 / rate)

    def _start_call(self) -> None:
        calls, number = self._checker.calls, len(self._checker.calls)
        caller = self._callers[number % len(self._callers)]
        calls.append(Call(self._phase, caller, self.world.now))
        self._spawn(calls[-1], lambda: self._workload.call(self._hosts[caller], number))

    def _spawn(self, call: Call, make: Callable[[], Awaitable[object]]) -> None:
        async def record() -> None:
            try:
                await make()
            except quorate.QuorateError as error:
                call.error = error.with_traceback(None)  # its frames hold a large value
            call.ended = self.world.now
            self.world.transcript.trace(call)
            if call.phase == "closed loop" and len(self._checker.calls) < CLOSED_LOOP_CALLS:
                self._start_call()

        self.world.machines[call.caller].spawn(record())

    def _probe(self) -> None:
        if self._phase == "audit":
            return
        caller, target = self._rng.choices(list(self._hosts), k=2)
        for bystander, make in (
            ("another agent", lambda: self._clients[caller].call("agent", target, "", 0)),
            ("another namespace", lambda: self._hosts[caller].kv.put("probe", 1)),
        ):
            self._checker.probes.append(Call(bystander, caller, self.world.now))
            self._spawn(self._checker.probes[-1], make)
        sender = self._callers[0]
        self.world.machines[sender].spawn(self._workload.tell(self._hosts[sender]))
        self.world.queue.after(PROBE_S, self._probe)

    # --- checks -----------------------------------------------------------------------------------

    def look(self) -> None:
        if self._leader is None:
            return
        checker, hosts = self._checker, self._hosts.values()
        locks = [client.lock for client in self._clients.values()]
        for what, is_lost in (
            ("the leadership", self.world.leader() is not self._leader),
            ("an agent", len(set(checker.activations)) < len(checker.activations)),
            ("a lock", any(not lock or lock.lost for lock in locks)),
        ):
            if is_lost:
                self.world.find(self._describe(f"{what} was lost in {self._phase!r}"))
        links, value_bytes = self.world.network.links.values(), self._scenario.value_bytes
        lines = [sum(link.lanes.queued_bytes) / value_bytes for link in links]
        lines += [len(host.runtime.group.submitter.proposer.waiting) for host in hosts]
        lines += [len(agent.queue) for host in hosts for agent in host.runtime.agents.live.values()]
        checker.backlog = max(checker.backlog, *lines)

    def _describe(self, text: str) -> str:
        roles = f"leader {self._leader and self._leader.id}, agent on {self._owner}"
        return (
            f"{text} [{self._checker.figures()}; {roles}, calls from {' '.join(self._callers)}; "
            f"{self.options.configuration}]"
        )

    def judge(self) -> list[str]:
        violations = "; ".join(self._checker.violations())
        return [self._describe(violations)] if violations else []

    def counts(self) -> dict[str, int]:
        failed = sum(call.error is not None for call in self._checker.calls)
        return {"answered": len(self._checker.calls) - failed, "failed": failed}
