"""An injected bug that removes the admission rule, which the subject `overload` detects."""

from __future__ import annotations

from quorate.chaos.mutants.mutant import Mutant
from quorate.core.admission import Admission


def _admit(*_: object) -> None:
    return None


_NO_REFUSALS = (Admission, "on_arrival", _admit), (Admission, "on_start", _admit)
_AGENT_BURST = {"work": "agent", "bottleneck": "constant turns"}
MUTANTS = (Mutant("admits-everything", "overload", _NO_REFUSALS, _AGENT_BURST),)
