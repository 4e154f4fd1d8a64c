"""Crashes the source, the target, the leader or all hosts at every step of a move.

Each message must be handled once and in order, no strong state may be lost, and the agent must end
up on exactly one host.

One agent moves while programs on all hosts write to it. At the chosen step, a host dies or pauses
for longer than its lease. The whole run is then checked like any other.
"""

import os
import random
from functools import partial
from typing import Any

import pytest

from quorate.chaos.selftest.subjects.agents.clients import agents_of
from quorate.chaos.selftest.subjects.agents.history import AgentCall
from quorate.chaos.selftest.subjects.agents.internals import engine_of
from quorate.chaos.selftest.subjects.agents.subject import AgentsSubject
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Nemesis
from quorate.chaos.virtual.network import LinkProfile
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.run import Report, Run
from tests.chaos.virtual.scripted_mutants import IN_DOUBT

pytestmark = pytest.mark.slow

SEEDS = 20 if os.environ.get("QUORATE_SOAK") else 1
NAME = "n0"
WHO = ("source", "target", "leader", "all")
INJECTIONS = (
    *(f"kill {who}" for who in WHO),
    *(f"pause {who}" for who in WHO[:3]),
    "deafen source",
    "depose leader",
)
STEPS = (
    "asked",
    "covered",
    "quiesced",
    "checkpointed",
    "prepared",
    "binding",
    "bound",
    "handed_on",
)
"""The steps of a move at its source, in order; `on_step` is called at each."""
STRATEGIES = ("checkpoint_restore", "state_transfer", "cold_start")
LEASE_S = 0.8
BEFORE_S, CHECK_S = 0.3, 0.05
MOVE_S = 0.25
DEAF_S = 0.5
"""Shorter than the lease: the source goes on, and does not hear what became of its binding."""


class Move(AgentsSubject):
    """Three hosts, one of which leads; the agent goes from another one to the third."""

    nemesis: Nemesis
    reached = False
    """The step was reached, and what is told happened."""

    def begin(self) -> None:
        super().begin()
        self._rng = random.Random(f"move {self.options.seed}")
        self._cast: dict[str, Machine] = {}
        self.world.queue.after(CHECK_S, self._place)

    def _place(self) -> None:
        """Have the agent on a host that does not lead."""
        machines, leader = self.world.machines, self.world.leader()
        present = self.observer.present.get(NAME)
        if leader is None or present is None or not present.begun:
            self.world.queue.after(CHECK_S, self._place)
        elif present.host == leader.id:
            self._move(leader, min({*machines} - {leader.id}), 1.0)
            self.world.queue.after(4 * CHECK_S, self._place)
        else:
            source = machines[present.host]
            (target,) = (m for m in machines.values() if m not in (leader, source))
            self._cast = {"leader": leader, "source": source, "target": target}
            self.world.queue.after(BEFORE_S, self._begin_move)

    def _begin_move(self) -> None:
        source = self._cast["source"]
        engine_of(source).parts.migration.on_step = self._on_step
        short = self.options.more["hurt"] == "deafen source"
        timeout_s = MOVE_S if short else 1.0
        self._move(source, self._cast["target"].id, timeout_s)
        self.world.queue.after(timeout_s + CHECK_S, self._retry_move)

    def _retry_move(self) -> None:
        """A move can time out before it reaches the step, while it waits for a long turn."""
        if not self.reached and not self.nemesis.over:
            self._place()

    def _move(self, by: Machine, to: str, timeout_s: float) -> None:
        async def move(host: Machine, call: AgentCall) -> None:
            await agents_of(host).move(NAME, to, self.options.more["strategy"], timeout=timeout_s)

        self.programs.do(by, "move", NAME, move, {"to": to})

    # --- the fault --------------------------------------------------------------------------------

    def _on_step(self, name: str, step: str) -> None:
        if self.reached or name != NAME or step != self.options.more["step"]:
            return
        if self.nemesis.over:  # the check after healing moves the agent too, and expects no fault
            return
        self.reached = True
        how, _, who = self.options.more["hurt"].partition(" ")
        self.world.transcript.note("story:", how, who, "at", step)
        chosen = [*self.world.machines.values()] if who == "all" else [self._cast[who]]
        for machine in chosen:
            self.world.queue.after(0.0, partial(getattr(self, f"_{how}"), machine))

    def _kill(self, machine: Machine) -> None:
        self.nemesis.kill(machine)
        self.nemesis.later(0.1, 1.5, self._rng, lambda: self.nemesis.start(machine))

    def _pause(self, machine: Machine) -> None:
        machine.pause()
        self.nemesis.later(1.1 * LEASE_S, 2.0 * LEASE_S, self._rng, machine.resume)

    def _deafen(self, machine: Machine) -> None:
        """Nothing reaches it for a while, and no link breaks."""
        network = self.world.network
        for link in network.of(machine.id):
            if link.target == machine.id:
                network.block(link, 60.0)
                self.world.queue.after(DEAF_S, partial(network.unblock, link))

    def _depose(self, machine: Machine) -> None:
        host = machine.host
        assert host is not None
        machine.spawn(host.transfer_leadership(self._cast["target"].id))


def run_move(step: str, affected: str, strategy: str, seed: int = 0) -> Report:
    """Of a run that reached the step."""
    more: dict[str, Any] = {
        "step": step,
        "hurt": affected,
        "strategy": strategy,
        "lease_s": LEASE_S,
        "names": 1,
        "calls_per_s": 20.0,
        "moves_weight": 0,
        "lives_weight": 0,
        "start_fails": 0.0,
    }
    options = Options(
        seed=seed,
        subjects=("agents",),
        faults=(),
        seconds=3.0,
        weather=LinkProfile(delay_min_s=0.0003, delay_max_s=0.003),
        more=more,
    )
    run = Run(options, [Move])
    (scenario,) = run.subjects
    assert isinstance(scenario, Move)
    scenario.nemesis = run.nemesis
    report = run.run()
    assert scenario.reached
    return report


# --- without bugs ---------------------------------------------------------------------------------


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("affected", INJECTIONS)
def test_whatever_happens_at_a_step_of_a_move_nothing_is_lost_or_doubled(
    step: str, affected: str
) -> None:
    strategy = STRATEGIES[(STEPS.index(step) + INJECTIONS.index(affected)) % len(STRATEGIES)]
    for seed in range(SEEDS):
        report = run_move(step, affected, strategy, seed)
        assert report.verdict == "held", (seed, report.findings, report.trace[-30:])
        assert report.counts["answered"] > 20


# --- with injected bugs ---------------------------------------------------------------------------


def test_a_source_that_takes_no_answer_for_a_no_is_found() -> None:
    for seed in range(20):
        with IN_DOUBT.injected():
            report = run_move("binding", "deafen source", STRATEGIES[0], seed)
        if any("had reassigned the agent to" in text for text in report.findings):
            return
    pytest.fail("it was not found")
