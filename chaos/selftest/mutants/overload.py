"""An injected bug that removes the admission rule, which the subject `overload` detects."""

from quorate.chaos.selftest.mutants.mutant import Mutant, do_nothing
from quorate.core.calls.admission import Admission

_NO_REFUSALS = (Admission, "on_arrival", do_nothing), (Admission, "on_start", do_nothing)
_AGENT_BURST = {"work": "agent", "bottleneck": "constant turns"}
MUTANTS = (Mutant("admits-everything", "overload", _NO_REFUSALS, _AGENT_BURST),)
