"""Checks the consistency guarantees against the record of the partition demo. No I/O.

A guarantee counts as broken if its evidence is missing from the record.
"""

from collections.abc import Callable
from typing import Any

from quorate.chaos.demo.view import Guarantee

LOCAL_LEVELS = ("session", "eventual", "crdt")
Record = dict[str, Any]


def find(rows: list[Record], level: str, side: str) -> Record:
    """Return the row for a level on one side of the partition, or {} if there is none."""
    for row in rows:
        if row["level"] == level and row["side"] == side:
            return row
    return {}


def _strong_in_the_majority(record: Record) -> bool:
    row = find(record["writes"], "strong", "majority")
    return bool(row.get("ok")) and row.get("achieved") == "strong" and len(row["replicas"]) >= 2


def _strong_in_the_minority(record: Record) -> bool:
    row = find(record["writes"], "strong", "minority")
    return row.get("ok") is False and row.get("outcome") == "not_applied"


def _local_on_both_sides(record: Record) -> bool:
    rows = [
        find(record["writes"], level, side)
        for level in LOCAL_LEVELS
        for side in ("majority", "minority")
    ]
    return all(
        row.get("ok") and row.get("durable") and row["host"] in row["replicas"] for row in rows
    )


def _own_writes(record: Record) -> bool:
    rows = [find(record["writes"], "session", side) for side in ("majority", "minority")]
    return all(row.get("ok") and row.get("read_back") == row["value"] for row in rows)


def _linearizable(record: Record) -> bool:
    strong = find(record["writes"], "strong", "majority")
    here = find(record["reads"], "linearizable", "majority")
    there = find(record["reads"], "linearizable", "minority")
    return bool(here.get("ok")) and here["value"] == strong.get("value") and not there.get("ok", 1)


def _stale(level: str) -> Callable[[Record], bool]:
    def raised(record: Record) -> bool:
        rows = [find(record["reads"], level, side) for side in ("majority", "minority")]
        return all(row.get("error") == "StaleReplica" for row in rows)

    return raised


def _local_reads(record: Record) -> bool:
    return all(
        find(record["reads"], "local", side).get("value")
        == find(record["writes"], "eventual", side).get("value", ())
        for side in ("majority", "minority")
    )


def _same(record: Record) -> bool:
    local = list(record["heal"]["local"].values())
    wrote = [row["value"] for row in record["writes"] if row["level"] == "eventual"]
    return len(local) >= 3 and len(set(local)) == 1 and local[0] in wrote


def _counted(record: Record) -> bool:
    total = sum(row["value"] for row in record["writes"] if row["level"] == "crdt")
    counts = record["heal"]["likes"].values()
    return len(counts) >= 3 and all(count == total for count in counts)


def _reported(record: Record) -> bool:
    """Whether some host's report lists the winning value and the other side's losing write."""
    wrote = {row["value"] for row in record["writes"] if row["level"] == "eventual"}
    for report in record["heal"]["reports"].values():
        for found in report["diverged"]:
            winner, losers = found["winner"], found["losers"]
            if winner is not None and losers and report["outcome"] == "complete":
                met = {winner["value"], *(loser["value"] for loser in losers)}
                if wrote <= met and winner["value"] == next(iter(record["heal"]["local"].values())):
                    return True
    return False


def _strong_is_untouched(record: Record) -> bool:
    strong = find(record["writes"], "strong", "majority").get("value")
    values = record["heal"]["linearizable"].values()
    return len(values) >= 3 and all(value == strong for value in values)


def _promoted(record: Record) -> bool:
    values = set(record["promoted"]["linearizable"].values())
    return values == set(record["heal"]["local"].values())


GUARANTEES: tuple[tuple[str, str, Callable[[Record], bool]], ...] = (
    (
        "strong, majority: written on the disks of a majority",
        "a strong write on the majority side reached the disks of a majority",
        _strong_in_the_majority,
    ),
    (
        "strong, minority: refused, and certainly not written",
        "a strong write on the minority side was rejected and had no effect",
        _strong_in_the_minority,
    ),
    (
        "session, eventual, crdt: accepted on both sides, durable",
        "session, eventual and CRDT writes were accepted and durable on both sides",
        _local_on_both_sides,
    ),
    (
        "a session reads what it wrote, on either side",
        "sessions read their own writes on both sides",
        _own_writes,
    ),
    (
        "linearizable: the strong value and no other; refused in the minority",
        "a linearizable read returned the strong write, and failed on the minority side",
        _linearizable,
    ),
    (
        "local: each side shows its own newest value",
        "a local read returned the latest write on its side of the partition",
        _local_reads,
    ),
    (
        "a session from the other side: StaleReplica, never back in time",
        "a session that switched sides got StaleReplica instead of an older value",
        _stale("other session"),
    ),
    (
        "bounded staleness for all hosts, during the cut: StaleReplica",
        "a bounded-staleness read across all hosts raised StaleReplica during the partition",
        _stale("bounded"),
    ),
    (
        "after the heal every host shows the same value",
        "all hosts converged on one value after the partition healed",
        _same,
    ),
    (
        "every increment of both sides is counted",
        "the CRDT counter includes every increment from both sides",
        _counted,
    ),
    (
        "the report names the key, its winner and what lost",
        "the partition report lists the diverged key with its winning and losing values",
        _reported,
    ),
    (
        "eventual writes never changed what a strong read shows",
        "eventual writes did not change the result of a linearizable read",
        _strong_is_untouched,
    ),
    (
        "after promote() a strong read shows it",
        "after promote(), a linearizable read returned the winning value",
        _promoted,
    ),
)
"""(key, label, check); see `Guarantee`."""


def guarantees(record: Record) -> list[Guarantee]:
    """Return every guarantee with its result."""
    results: list[Guarantee] = []
    for key, label, check in GUARANTEES:
        try:
            results.append(Guarantee(key, label, check(record)))
        except KeyError, TypeError, AttributeError, IndexError:
            results.append(Guarantee(key, label, False))
    return results
