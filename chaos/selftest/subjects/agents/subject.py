"""The subject `agents`: clients on all hosts start, call, move and stop a few agents."""

import random
from dataclasses import replace
from pathlib import Path
from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.selftest.subjects import dormant_agents
from quorate.chaos.selftest.subjects.agents.actors import AgentProcess, worker_at
from quorate.chaos.selftest.subjects.agents.checker import evaluate
from quorate.chaos.selftest.subjects.agents.clients import DEADLINE_S, Clients, agents_of
from quorate.chaos.selftest.subjects.agents.fenced_register import OutsideRegister
from quorate.chaos.selftest.subjects.agents.history import Record
from quorate.chaos.selftest.subjects.agents.internals import record_own_moves, watch_messages
from quorate.chaos.selftest.subjects.agents.invariants import AgentInvariants
from quorate.chaos.selftest.subjects.agents.mix import draw
from quorate.chaos.selftest.subjects.agents.observers import Applied, Observer
from quorate.chaos.selftest.subjects.agents.recovery_checks import RecoveryChecks
from quorate.chaos.selftest.subjects.order.subject import ORDER
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World
from quorate.hosts.node.datadir.folder import DataFolder


class AgentsSubject(Subject):
    """Checks single activation, message order, strong state and reminders."""

    name = "agents"

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        mix = draw(options.seed, options.more)
        # This rate is for the whole cluster, so it need not fall as fast as one for each host.
        self.mix = replace(mix, calls_per_s=mix.calls_per_s / options.slowdown**0.5)
        self.record = Record()
        rng = random.Random(f"register {options.seed}")
        self.register = OutsideRegister(world.queue, rng, self.record)
        self.observer = Observer(lambda: world.now, world.find)
        self.watch = AgentInvariants(world)
        self.programs = Clients(world, self.mix, self.record)
        self._recovery: RecoveryChecks | None = None
        self._applied = 0
        """The highest log index that any host has applied."""

    @classmethod
    def draw_options(cls, seed: int, name: str, **choices: Any) -> Options:
        return replace(super().draw_options(seed, name, **choices), subjects=(name, ORDER))

    def settings(self) -> dict[str, Any]:
        return {
            "agent_lease_s": self.mix.lease_s,
            "timeout_s": DEADLINE_S,
            "heartbeat_s": 0.05,
            "election_min_s": 0.2,
            "election_max_s": 0.4,
        }

    def changes(self) -> tuple[Change, ...]:
        return dormant_agents.LOW_LIMITS if self.mix.dormant else ()

    # --- processes --------------------------------------------------------------------------------

    def on_process(self, machine: Machine) -> None:
        host = machine.live_host
        open_folder = host.dependencies.open_folder

        def open_watched(path: Path, *how: Any) -> DataFolder:
            folder = open_folder(path, *how)
            self._watch_entries(folder)
            return folder

        host.dependencies = replace(host.dependencies, open_folder=open_watched)
        machine.spawn(self._bring_agents(machine))

    def _watch_entries(self, folder: DataFolder) -> None:
        """Have the witness see each entry when it is applied for the first time anywhere."""
        state: Any = folder.state
        apply = state.apply

        def apply_watched(index: int, term: int, batches: list[bytes]) -> Applied:
            applied = apply(index, term, batches)
            if index > self._applied:
                self._applied = index
                for lease, ttl_ms, _ in state.machine.lease_changes:
                    if not ttl_ms:
                        self.watch.on_lease_ended(lease)
                self.observer.on_first(state.machine, batches, applied)
            return applied

        state.apply = apply_watched

    async def _bring_agents(self, machine: Machine) -> None:
        """Register the agent class in a new process, before it receives any message."""
        incarnation, process = machine.incarnation, (machine.id, machine.lives)
        assert incarnation is not None
        watch_messages(machine, lambda message: self.watch.on_message(machine, message))
        record_own_moves(machine, self.record.own_moves, lambda: self.world.now)
        site = AgentProcess(
            host=machine.id,
            process=incarnation,
            queue=self.world.queue,
            record=self.record,
            register=self.register,
            over=lambda message, epoch: self.watch.was_over(process, message, epoch),
        )
        agents_of(machine).register(worker_at(site, self.mix))
        if self.mix.dormant:
            agents_of(machine).register(dormant_agents.Cart)

    def on_killed(self, machine: Machine) -> None:
        self.programs.on_killed(machine)

    # --- phases -----------------------------------------------------------------------------------

    def begin(self) -> None:
        self.programs.start()
        for machine in self.world.serving()[:1] if self.mix.dormant else ():
            machine.spawn(dormant_agents.start_carts(machine.live_host))

    def look(self) -> None:
        self.watch.check(self.programs)

    def calm(self) -> None:
        self.programs.stopped = True

    def missing(self) -> str:
        if self._recovery is None:
            self._recovery = RecoveryChecks(self.world, self.programs, self.record, self.observer)
        return self._recovery.missing()

    def judge(self) -> list[str]:
        return evaluate(self.record, self.observer)

    def counts(self) -> dict[str, int]:
        calls = self.record.calls.values()
        return {
            "answered": sum(call.kind == "ask" and call.outcome == "ok" for call in calls),
            "turns": len(self.record.turns),
            "commits": self.observer.commits,
            "moves": sum(call.kind == "move" and call.outcome == "ok" for call in calls),
            "lives": len(self.observer.lives),
        }
