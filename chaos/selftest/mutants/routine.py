"""An injected bug that makes a deploy harm work, which the subject `routine` detects."""

from quorate.chaos.selftest.mutants.mutant import Mutant, do_nothing
from quorate.hosts.runs.step_gate import StepGate

MUTANTS = (Mutant("drain-cancels-steps", "routine", ((StepGate, "enter", do_nothing),)),)
