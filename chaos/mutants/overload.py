"""An injected bug that removes the admission rule, which the subject `overload` detects."""

from __future__ import annotations

from quorate.chaos.mutants.mutant import Mutant
from quorate.core.admission import Admission

_NO_REFUSALS = (Admission, "check", lambda *_: None), (Admission, "review", lambda *_: [])
_AGENT_BURST = {"work": "agent", "bottleneck": "constant turns"}
MUTANTS = (Mutant("admits-everything", "overload", _NO_REFUSALS, _AGENT_BURST),)
