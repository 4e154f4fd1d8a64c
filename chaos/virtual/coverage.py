"""Rare situations that a batch of seeds must reach.

A batch that never reaches a situation says nothing about the code that handles it. To add one, list
it in `REQUIRED` and call `world.reached(name)` where it occurs.
"""

from collections.abc import Mapping

REQUIRED: dict[str, int] = {
    "update on a non-owner": 50,
    "CRDT update on a non-owner": 50,
    "write kept for unreachable owners": 100,
    "strong write degraded": 1000,
    "write paused by a partition": 100,
    "ring change": 50,
    "partition dropped by a non-owner": 50,
    "tombstone collected": 50,
    "tombstone collected during a move": 50,
    "all owners of a partition unreachable": 300,
    "digest repair": 100,
    "store log limit reached": 100,
    "proposal limit reached": 200,
    "snapshot installed": 100,
    "host left after handing over": 500,
    "learner admitted": 50,
    "agent moved": 50,
    "recovery": 200,
    "recovery after a member change": 500,
    "restore": 200,
    "rollback": 100,
}
"""Each situation, with the smallest batch (in seeds) in which it must occur. Choose a size at which
about ten seeds reach it, so that a batch practically never misses it by chance."""

OF_APPLICATIONS = (
    *("a crash", "a failed call", "a failover", "a deploy", "a passivation", "a replayed run"),
    *("a repeated step", "a repeated job", "a lost lock", "a lost election", "a lost name"),
)
"""The situations that `pytest --quorate-coverage` looks for in the test of an application."""


def never_reached(counts: Mapping[str, int], seeds: int) -> list[str]:
    """List the situations that a batch should have reached and did not.

    Args:
        counts: How often the batch reached each situation.
        seeds: The size of the batch.
    """
    return [name for name, least in REQUIRED.items() if seeds >= least and not counts.get(name)]
