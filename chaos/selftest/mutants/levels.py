"""Injected bugs that let a level choose a key's value, which the subject `levels` detects."""

from typing import Any

from quorate.chaos.selftest.mutants.mutant import do_nothing, mutant
from quorate.consistency.store.strong_reads import StrongReads
from quorate.consistency.strong_plane import StrongPlane
from quorate.core.raft.journal import Journal
from quorate.hosts.agents.state import agent_state
from quorate.hosts.agents.state.options import read_level

strong_put = StrongPlane.put


def reads_only_strong(reads: StrongReads, key: str, after: object, until: float, **_: bool) -> Any:
    """The default read of a strong store ignores weak writes."""
    return reads.linearizable(key, until)


def linearizable_by_default(*arguments: Any, **options: Any) -> Any:
    """An agent's reads ignore weak writes if its class, its caller or its update is strong."""
    level = read_level(*arguments, **options)
    return "linearizable" if level == "latest" else level


def put_with_new_stamp(*arguments: Any, stamp: int = 0, floor: int = 0, **options: Any) -> Any:
    """Adoption takes a new timestamp, and so hides a later weak write that has yet to arrive."""
    return strong_put(*arguments, floor=stamp or floor, **options)


MUTANTS = (
    mutant("levels", "store-ignores-weak-writes", (StrongReads, "latest", reads_only_strong)),
    mutant(
        "levels", "agent-ignores-weak-writes", (agent_state, "read_level", linearizable_by_default)
    ),
    mutant("levels", "adoption-takes-new-timestamp", (StrongPlane, "put", put_with_new_stamp)),
    mutant(
        "levels",
        "empty-folder-answers",
        (Journal, "set_new", do_nothing),
        world={"kinds": ("wipe",), "hosts": 3, "per_s": 2.0},
    ),
)
