"""Counts the work of a job, a durable step and an eventual write on three simulated hosts.

The counts cover all hosts, from the public call to its result. They include the simulator's event
loop, network and disks, so a change to those can also require a new baseline.
"""

from quorate.bench.guard.count import WorkCounter
from quorate.bench.simulated.cluster import metered_cluster
from quorate.bench.simulated.costs import SETTLE_S
from quorate.bench.simulated.loads import Subject, perform, start_agents, start_workers

HOSTS = 3
OPERATIONS = ("job", "step", "eventual write")
SHAPES = ((1, 20), (48, 4))
"""(callers, operations of each caller)"""
TAIL_S = 0.01
"""The time that the other hosts get to apply the last operations."""


def count_operations() -> dict[str, float]:
    """Return each count per operation, for each of `OPERATIONS` and `SHAPES`."""
    return {name: value for one in OPERATIONS for name, value in count_operation(one).items()}


def count_operation(operation: str) -> dict[str, float]:
    """Return the counts of one operation. It gets its own cluster, so others cannot affect it."""
    found: dict[str, float] = {}
    callers_max = max(callers for callers, _ in SHAPES)
    with metered_cluster(HOSTS, [Subject]) as cluster:
        if operation == "job":
            start_workers(cluster, callers_max // HOSTS)
        elif operation == "step":
            start_agents(cluster, callers_max)
        with WorkCounter():
            perform(cluster, operation, callers_max, 2)
        for callers, rounds in SHAPES:
            cluster.advance(SETTLE_S)
            before, commands, entries = cluster.usage(), cluster.commands(), cluster.entries()
            with WorkCounter() as steps:
                perform(cluster, operation, callers, rounds)
                cluster.advance(TAIL_S)
            used = cluster.usage_since(before).values()
            sums = {
                "steps of the interpreter": steps.steps,
                "calls": steps.calls,
                "messages": sum(usage.messages for usage in used),
                "bytes on the wire": sum(usage.sent_bytes for usage in used),
                "Raft commands": cluster.commands() - commands,
                "Raft entries": cluster.entries() - entries,
            }
            for name, total in sums.items():
                per_operation = round(total / (callers * rounds), 3)
                found[f"{name}, {operation}, {callers} at once"] = per_operation
    return found
