"""An injected bug that removes the admission rule, which the subject `overload` detects."""

from __future__ import annotations

from quorate.chaos.mutants.mutant import Mutant
from quorate.core.admission import Admission


def _admit(*_: object) -> None:
    return None


def _keep_all(*_: object, **__: object) -> list[object]:
    return []


_NO_REFUSALS = (Admission, "check", _admit), (Admission, "review", _keep_all)
_AGENT_BURST = {"work": "agent", "bottleneck": "constant turns"}
MUTANTS = (Mutant("admits-everything", "overload", _NO_REFUSALS, _AGENT_BURST),)
