"""Checks that agents recover after the faults end.

Clients on all hosts first call every agent until it answers. From then on, every call must succeed,
and each agent must be on one host and have all its writes.
"""

import random
from collections.abc import Callable

from quorate.chaos.selftest.subjects.agents.clients import Clients, agents_of
from quorate.chaos.selftest.subjects.agents.history import AgentCall, Record
from quorate.chaos.selftest.subjects.agents.internals import in_memory, lease_of
from quorate.chaos.selftest.subjects.agents.observers import Observer
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.world import World
from quorate.hosts.agents.model.lifecycle import Status

STEP_S = 8.0
"""The time limit of each step."""
TIMEOUT_S = 1.0
QUIET_ROUNDS = 6
QUIET_DEADLINE_S = 6.0
"""Long enough for a queue of strong writes and moves over slow links."""
CLOCK_ERROR_MIN_S = 60.0
"""No program sets a reminder this far ahead."""
LATE_S = 0.5
"""How long a host may lag behind the others in learning that an agent has ended."""


async def report(machine: Machine, call: AgentCall) -> object:
    """Ask an agent for its list of strong writes."""
    return await agents_of(machine).get(call.name).options(timeout=TIMEOUT_S).report()


class RecoveryChecks:
    """The healing phase of one run, as a sequence of steps."""

    def __init__(self, world: World, programs: Clients, record: Record, observer: Observer) -> None:
        self._world, self._programs = world, programs
        self._record, self._observer = record, observer
        self._asked: dict[tuple[str, str], AgentCall] = {}
        self._reports: dict[str, AgentCall] = {}
        self._sent: list[AgentCall] = []
        self._rng = random.Random(f"quiet {world.seed}")
        self._rounds = 0
        self._next_round = 0.0
        self._quiet_since = 0.0
        self._began = world.now
        self._steps: list[tuple[str, Callable[[], str]]] = [
            ("hosts are not ready to run agents", self._not_held),
            ("agents do not answer", self._silent),
            ("reminders do not fire", self._unfired),
            ("links are down", self._link_down),
            ("test messages are still being sent", self._quiet),
            ("messages are not handled", self._unhandled),
            ("agents have not reported their strong state", self._unreported),
            ("agents are on the wrong host", self._elsewhere),
            ("calls are still pending", self._open_calls),
        ]

    def missing(self) -> str:
        """Return what the current step is waiting for, or "" when all steps are done."""
        while self._steps and not self._world.findings:
            what, check = self._steps[0]
            missing = check()
            if missing:
                if self._world.now - self._began > STEP_S:
                    self._world.find(f"{what} after {STEP_S:g} s: {missing}")
                return missing
            self._steps.pop(0)
            self._began = self._world.now
        return ""

    @property
    def _machines(self) -> list[Machine]:
        return list(self._world.machines.values())

    def _living(self) -> list[str]:
        return sorted(self._observer.present.keys() & self._programs.names)

    # --- recovery ---------------------------------------------------------------------------------

    def _not_held(self) -> str:
        for machine in self._machines:
            if not machine.serves:
                return f"{machine.id} is not running"
            if machine.host is not None and machine.host.configuration.get(machine.id) is None:
                return f"{machine.id} lost its disk and has not been added again"
            if lease_of(machine).state != "held":
                return f"the lease of {machine.id} is {lease_of(machine).state}"
            # A disruption is counted just after it has ended, and may still cost the lease.
            monitor = machine.host and machine.host.runtime._disruptions  # pyright: ignore[reportPrivateUsage]
            if monitor and monitor._comparisons:  # pyright: ignore[reportPrivateUsage]
                return f"{machine.id} is still comparing its last disruption with the others"
            stores = machine.live_host.runtime.stores
            if stores.is_open and stores.replica.clocks.is_refused:
                return f"the other hosts still reject the clock of {machine.id}"
        return ""

    def _silent(self) -> str:
        missing = ""
        for name in self._living():
            for machine in self._machines:
                asked = self._asked.get((name, machine.id))
                if asked is not None and asked.outcome == "ok":
                    continue
                if asked is None or asked.outcome != "pending":
                    plan = {"strong": True}
                    self._asked[name, machine.id] = self._programs.ask(machine, name, plan)
                answer = "not asked" if asked is None else asked.reason or "no answer yet"
                missing = missing or f"{name}, asked on {machine.id}: {answer}"
        return missing

    def _unfired(self) -> str:
        """Name a pending reminder of an existing agent, or return ""."""
        for call in self._record.calls.values():
            if call.kind == "ask" and call.outcome == "ok" and "remind_s" in call.plan:
                life = call.value[0]
                present = self._observer.present.get(call.name)
                if present is None or present.life != life:
                    continue
                if -call.id in self._observer.logs.get(life, []):
                    continue
                if not self._is_postponed(call):
                    return f"the reminder that call {call.id} set in {call.name}"
                self._observer.postponed.add(call.id)
        return ""

    def _is_postponed(self, call: AgentCall) -> bool:
        """Whether the reminder is stored but not due, because the clock that set it was ahead."""
        host = self._machines[0].host
        stored = (
            None if host is None else host.runtime.group.machine.reminder(call.name, f"r{call.id}")
        )
        if host is None or stored is None:
            return False
        return stored.due_ms / 1000 - host.runtime.group.clock.wall() > CLOCK_ERROR_MIN_S

    # --- fault-free operation ---------------------------------------------------------------------

    def _link_down(self) -> str:
        for link in self._world.network.links.values():
            if not link.up:
                return f"{link.source}>{link.target}"
        return ""

    def _quiet(self) -> str:
        """Send a few rounds of messages and moves without faults."""
        now, rng = self._world.now, self._rng
        if not self._rounds:
            self._quiet_since = now
            self._programs.deadline_s = QUIET_DEADLINE_S
        if self._rounds == QUIET_ROUNDS:
            return ""
        if now >= self._next_round:
            self._rounds += 1
            self._next_round = now + rng.uniform(0.005, 0.1)
            for name in self._living():
                self._send(name)
        return f"{QUIET_ROUNDS - self._rounds} more rounds"

    def _send(self, name: str) -> None:
        rng, machines, programs = self._rng, self._machines, self._programs
        for machine in rng.sample(machines, min(2, len(machines))):
            for _ in range(rng.randint(1, 3)):
                post = programs.tell if rng.random() < 0.5 else programs.ask
                self._sent.append(post(machine, name, {"strong": rng.random() < 0.5}))
        if rng.random() < 0.5:
            programs.move(rng.choice(machines), name, rng.choice(machines).id)

    def _unhandled(self) -> str:
        """Name a message that has not been handled, or return ""."""
        handled = {row.message for row in self._record.turns}
        restless = {
            life.name  # a delayed start or stop took effect
            for life in self._observer.lives.values()
            if max(life.began, life.ended or 0.0) >= self._quiet_since - LATE_S
        }
        for call in self._sent:
            if call.name in restless:
                continue
            if call.outcome in ("no", "unknown"):
                self._world.find(
                    f"with no fault active, call {call.id} ({call.kind}) to {call.name} on "
                    f"{call.host} ended with {call.reason}"
                )
                return call.reason
            if call.outcome == "pending" or call.id not in handled:
                return f"call {call.id} ({call.kind}) to {call.name} on {call.host}"
        return ""

    # --- final state ------------------------------------------------------------------------------

    def _unreported(self) -> str:
        """Compare each agent's list of strong writes with the committed one."""
        for name in self._living():
            asked = self._reports.get(name)
            if asked is None or asked.outcome in ("no", "unknown"):
                self._reports[name] = self._programs.do(
                    self._machines[0], "report", name, report, {}
                )
                return f"{name} was not asked"
            if asked.outcome == "pending":
                return f"{name} has not answered"
            life, answer = asked.value
            known = self._observer.logs.get(life, [])
            if answer != known[: len(answer)]:  # the list may have grown since
                self._world.find(
                    f"{name} reports strong writes {answer[-5:]}, but the group has {known[-5:]}"
                )
        return ""

    def _elsewhere(self) -> str:
        """Name an agent that is in memory on a host other than that of its binding."""
        for name in self._living():
            record = self._observer.present[name]
            here = [
                machine.id
                for machine in self._machines
                if (found := in_memory(machine).get(name)) and found.status is not Status.GONE
            ]
            if here not in ([record.host], []):
                return f"{name} is bound to {record.host}, and in memory on {here}"
        return ""

    def _open_calls(self) -> str:
        open_calls = self._programs.open_calls
        return f"call {open_calls[0].id}" if open_calls else ""
