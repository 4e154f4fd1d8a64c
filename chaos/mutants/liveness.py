"""Injected bugs that let a slow host harm the others, which the subject `liveness` detects."""

from __future__ import annotations

from quorate.chaos.mutants.mutant import Mutant
from quorate.core.raft import leader

MUTANTS: tuple[Mutant, ...] = (
    Mutant(
        "commit-waits-for-all",
        "liveness",
        ((leader, "committed_by", min),),
        {"faults": ["hung_disk"], "leader_is_faulty": False, "large_writes": False},
    ),
)
