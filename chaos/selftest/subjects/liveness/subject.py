"""The subject `liveness`: hosts with default settings, of which a minority stays faulty."""

import math
import random
from functools import partial
from typing import Any

import quorate
from quorate.chaos.patches import Change
from quorate.chaos.selftest.subjects.liveness.checker import OPERATIONS, Call, Checker
from quorate.chaos.selftest.subjects.liveness.client import Client
from quorate.chaos.selftest.subjects.liveness.configuration import (
    LARGE_WRITERS,
    LARGE_WRITES_S,
    LIVENESS,
    WARM_UP_S,
    Conditions,
    draw_options,
)
from quorate.chaos.selftest.subjects.liveness.faults import ALL_DISKS_SLOW, FAULTS
from quorate.chaos.virtual.invariants import InvariantChecker
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Nemesis
from quorate.chaos.virtual.network import SILENCE_S
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World
from quorate.hosts.agents.model.crashes import CrashRecord
from quorate.hosts.settings.config import Settings

ROUND_S = 1.0
"""Each operation is called once per round, whether or not earlier calls have ended."""


class LivenessSubject(Subject):
    """Checks that the healthy hosts are served during a fault, and that the others recover."""

    name = LIVENESS

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._conditions: Conditions = options.more["conditions"]
        self._rng = random.Random(f"liveness calls {options.seed}")
        self._guard, self._checker = InvariantChecker(world), Checker(self._conditions)
        self.fault_kinds = {kind: partial(self._inject, kind) for kind in FAULTS}
        self._clients: dict[str, Client] = {}
        self._fault = "no fault"
        self._is_calm = False
        self._recovering: list[str] = []
        self._apply_conditions()

    @classmethod
    def draw_options(cls, seed: int, name: str, **choices: Any) -> Options:
        return draw_options(seed, **choices)

    def _apply_conditions(self) -> None:
        for machine in self.world.machines.values():
            disk, sync_s = machine.disk.model, self._conditions.sync_s
            disk.latency_min_s, disk.latency_max_s, disk.hung = 0.8 * sync_s, 1.2 * sync_s, False
        for link in self.world.network.links.values():
            link.fault.bytes_per_s = self._conditions.bytes_per_s

    def changes(self) -> tuple[Change, ...]:
        after_crash = CrashRecord.after_crash

        def checked(record: CrashRecord) -> CrashRecord:
            if record.agent in self._healthy:
                self._report(f"work on healthy host {record.agent} was counted as crashed")
            return after_crash(record)

        return *self._guard.changes(), (CrashRecord, "after_crash", checked)

    @property
    def _healthy(self) -> list[str]:
        return [host for host in self.world.machines if host not in self._checker.faulty]

    # --- the fault --------------------------------------------------------------------------------

    def _inject(self, kind: str, nemesis: Nemesis, rng: random.Random) -> None:
        world, checker, leader = self.world, self._checker, self.world.leader()
        if leader is None or not all(client.is_set_up for client in self._clients.values()):
            self._report(f"the cluster does not serve {WARM_UP_S:g} s after its first election")
            return
        checker.fault, checker.fault_at, checker.leaders = kind, world.now, [leader.id]
        if kind == ALL_DISKS_SLOW:
            severity = rng.random()
            for machine in world.machines.values():
                self._fault = "all hosts: " + FAULTS[kind](
                    nemesis, random.Random(severity), machine
                )
            checker.all_syncs_s = leader.disk.model.latency_max_s
        else:
            victims = self._choose_victims(kind, leader, rng)
            checker.faulty = tuple(machine.id for machine in victims)
            self._fault = ", ".join(
                f"{'leader' if machine is leader else 'follower'} {machine.id}: "
                + FAULTS[kind](nemesis, rng, machine)
                for machine in victims
            )
        nemesis.note(self._fault)
        for holder in checker.faulty:
            contender = rng.choice(self._healthy)
            world.machines[contender].spawn(self._clients[contender].contend(holder))
        if self._conditions.large_writes:
            writer = rng.choice([host for host in self._healthy if host != leader.id])
            for number in range(LARGE_WRITERS):
                world.machines[writer].spawn(self._fill_links(writer, f"large-{number}"))
        self._start_round()

    def _choose_victims(self, kind: str, leader: Machine, rng: random.Random) -> list[Machine]:
        followers = [machine for machine in self.world.machines.values() if machine is not leader]
        rng.shuffle(followers)
        if kind == "broken_link":
            return followers[:1]
        candidates = [leader, *followers] if self._conditions.leader_is_faulty else followers
        return candidates[: rng.randint(1, len(followers) // 2)]

    async def _fill_links(self, writer: str, key: str) -> None:
        while self.world.now < self._checker.fault_at + LARGE_WRITES_S:
            await self._clients[writer].write_large_value(key)

    # --- clients ----------------------------------------------------------------------------------

    def on_process(self, machine: Machine) -> None:
        machine.spawn(self._start_client(machine))

    async def _start_client(self, machine: Machine) -> None:
        client = Client(machine.live_host, partial(self._on_activated, machine.id))
        self._clients[machine.id] = client
        await client.set_up()
        await client.work_on_jobs()

    def _on_activated(self, host_id: str, agent: str) -> None:
        if not self._is_calm:
            self._checker.activations[agent].append(host_id)

    def begin(self) -> None:
        self._guard.begin()

    def _start_round(self) -> None:
        if self._is_calm:
            return
        rng, healthy = self._rng, self._healthy
        for operation in OPERATIONS:
            self._start_call(operation, rng.choice(healthy), rng.choice(healthy))
        for host in self._checker.faulty:
            self._start_call("agent", rng.choice(healthy), host)
            # A faulty host's own calls may fail, but they must not harm the others.
            self._start_call(rng.choice(OPERATIONS), host, rng.choice((host, *healthy)))
        self.world.queue.after(ROUND_S, self._start_round)

    def _start_call(self, operation: str, caller: str, target: str) -> None:
        call = Call(operation, caller, target, self.world.now)
        self._checker.calls.append(call)
        self.world.machines[caller].spawn(self._call(call, f"call-{len(self._checker.calls)}"))

    async def _call(self, call: Call, name: str) -> None:
        limit_s, default_s = self._checker.limit_s(call), Settings().timeout_s
        timeout_s = default_s if limit_s == math.inf else max(default_s, limit_s)
        owner = self._checker.activations[call.target][-1]
        may_fail_over = owner in self._checker.faulty and not self._clients[owner].is_stalled
        try:
            await self._clients[call.caller].call(call.operation, call.target, name, timeout_s)
        except quorate.QuorateError as error:
            call.error = f"{type(error).__name__}: {error}"
            if may_fail_over and isinstance(error, quorate.OutcomeUnknown):
                call.was_interrupted = self._clients[owner].is_stalled
            self.world.transcript.note(call)
            is_dead_letter = isinstance(error, (quorate.JobFailed, quorate.TooManyCrashes))
            if is_dead_letter and call.target in self._healthy:
                self._report(f"work on healthy host {call.target} failed for good: {call.error}")
        call.ended = self.world.now

    # --- checks -----------------------------------------------------------------------------------

    def _report(self, violation: str) -> None:
        since_fault_s = max(0.0, self.world.now - self._checker.fault_at)
        self.world.find(
            f"{violation} [at {since_fault_s:.1f} s of: {self._fault}; "
            f"leaders {' > '.join(self._checker.leaders)}; {self.options.configuration}]"
        )

    def look(self) -> None:
        checker, leader = self._checker, self.world.leader()
        if checker.fault_at == math.inf:
            return
        if not self._is_calm and leader is not None and leader.id != checker.leaders[-1]:
            checker.leaders.append(leader.id)
        for violation in checker.violations(self.world.now):
            self._report(violation)
        for host in self._healthy:
            lock = self._clients[host].lock
            if lock is not None and lock.lost:
                self._report(f"healthy host {host} lost its lock")

    def calm(self) -> None:
        self._is_calm = True
        self._apply_conditions()
        self.world.queue.after(Settings().timeout_s, self._reset_backlogged_links)
        self._recovering = list(self.world.machines)
        for machine in self.world.machines.values():
            machine.spawn(self._recover(machine.id))

    def _reset_backlogged_links(self) -> None:
        """Drop the bytes that keep a narrow link's arrival times. No checked call awaits them."""
        network = self.world.network
        for link in network.links.values():
            if link.busy_until > self.world.now + SILENCE_S:
                network.cut(link, notice_s=0.0)

    async def _recover(self, host: str) -> None:
        client = self._clients[host]
        await client.take_new_work()
        if host in self._healthy and await client.failed_attempts():
            self._report(f"the job in progress on healthy host {host} was counted as failed")
        self._recovering.remove(host)

    def missing(self) -> str:
        if self._recovering:
            return f"host {self._recovering[0]} is not ready or takes no work [{self._fault}]"
        checker = self._checker
        for call in checker.calls:
            if call.ended == math.inf and checker.limit_s(call) < math.inf:
                return f"a call has not ended: {call} [{self._fault}]"
        return ""

    def judge(self) -> list[str]:
        return list(self._checker.violations(self.world.now))

    def counts(self) -> dict[str, int]:
        checker = self._checker
        return {
            "answered": sum(call.ended < math.inf and not call.error for call in checker.calls),
            "leader_changes": len(checker.leaders[1:]),
            "agent_moves": sum(len(hosts[1:]) for hosts in checker.activations.values()),
        }
