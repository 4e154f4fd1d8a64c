"""An injected bug that makes a deploy harm work, which the subject `routine` detects."""

from __future__ import annotations

from quorate.chaos.mutants.mutant import Mutant
from quorate.hosts.agents.runs.step_gate import StepGate


def _forget_step(*_: object) -> None:
    return None


MUTANTS = (Mutant("drain-cancels-steps", "routine", ((StepGate, "enter", _forget_step),)),)
