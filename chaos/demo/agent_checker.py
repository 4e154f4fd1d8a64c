"""Checks the history of the agent scenario; `agent_workload.py` lists its operations. No I/O.

The checkers of the chaos workload `agents` cover the totals and the fencing tokens. This module
adds the order of epochs, overlapping side effects, and the lines of the scribe.
"""

from collections import defaultdict
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

from quorate.chaos.demo.view import Guarantee
from quorate.chaos.workloads.counter_checker import check_turns
from quorate.chaos.workloads.fencing_checker import check_fencing
from quorate.consistency.check.history import History, Key, Operation
from quorate.consistency.check.verdict import Anomaly

EXAMPLES_MAX = 8
KINDS = ("lost", "doubled", "disordered", "overlapping", "outdated")
"""The kinds of violation, which are keys in the `--json` output."""
KIND_OF = {
    "lost-turn": "lost",
    "turn-made-twice": "doubled",
    "stale-turn": "disordered",
    "fenced-effect-accepted": "outdated",
}
Record = dict[str, Any]


def acknowledged(history: History, f: str) -> list[Operation]:
    """Return the successful operations named `f`."""
    return [op for op in history.operations if op.f == f and op.outcome == "ok"]


def check(history: History) -> Record:
    """Return the number of violations of each kind, the number `checked`, and `examples`."""
    shared = [*check_turns(history).anomalies, *check_fencing(history).anomalies]
    found = [Anomaly(KIND_OF[one.kind], one.text) for one in shared]
    found += [*_check_shops(history), *_check_overlaps(history), *_check_lines(history)]
    return {
        **{kind: sum(one.kind == kind for one in found) for kind in KINDS},
        "checked": sum(len(acknowledged(history, f)) for f in ("turn", "effect", "line")),
        "examples": [f"{one.kind}: {one.text}" for one in found[:EXAMPLES_MAX]],
    }


def _in_witness_order(history: History, f: str) -> dict[Key, list[Operation]]:
    by_agent = defaultdict[Key, list[Operation]](list)
    for op in sorted(acknowledged(history, f), key=lambda op: op.witness or ()):
        by_agent[op.key].append(op)
    return by_agent


def _check_shops(history: History) -> Iterator[Anomaly]:
    """Check that every shop has a final total, and that newer epochs return greater totals."""
    called = {op.key for op in history.operations if op.f in ("turn", "final")}
    for name in called - {op.key for op in acknowledged(history, "final")}:
        yield Anomaly("lost", f"{name}: its final total could not be read")
    for name, sales in _in_witness_order(history, "turn").items():
        for older, newer in pairwise(sales):
            if newer.result < older.result:
                text = f"{name}: (epoch, total) went from {older.witness} to {newer.witness}"
                yield Anomaly("disordered", text)


def _check_overlaps(history: History) -> Iterator[Anomaly]:
    """Check that the accepted effects of two turns never interleave, and a token has one host."""
    for name, effects in _in_witness_order(history, "effect").items():
        superseded: set[object] = set()
        for before, effect in pairwise(effects):
            if effect.process == before.process:  # each turn records as its own process
                continue
            superseded.add(before.process)
            if effect.process in superseded:
                text = f"{name}: {effect.process} continued after {before.process} had begun"
                yield Anomaly("overlapping", text)
            elif effect.value == before.value and effect.host != before.host:
                text = f"{name}: {before.host} and {effect.host} both used token {effect.value}"
                yield Anomaly("overlapping", text)


def _check_lines(history: History) -> Iterator[Anomaly]:
    """Check that the scribe has every acknowledged line once, in its sender's order."""
    received = defaultdict[Key, list[int]](list)
    for read in acknowledged(history, "lines"):
        for sender, number in read.result:
            before = received[sender]
            if before and number <= before[-1]:
                kind = "doubled" if number in before else "disordered"
                yield Anomaly(kind, f"line {number} of {sender} arrived after {before[-1]}")
            before.append(number)
    for op in acknowledged(history, "line"):
        if op.value not in received[op.key]:
            yield Anomaly("lost", f"the acknowledged line {op.value} of {op.key} is missing")


def guarantees(record: Record) -> list[Guarantee]:
    """Return every guarantee with its result. `record` includes the result of `check`."""
    acked, lines = record["calls"]["acked"], record["moves"]["lines"]
    return [
        Guarantee(
            f"no acknowledged call of {acked} was lost",
            f"none of the {acked} acknowledged calls was lost",
            not record["lost"],
        ),
        Guarantee("none was counted twice", "no call was applied twice", not record["doubled"]),
        Guarantee(
            "none was out of order, also across the moves",
            "no call was applied out of order, even while an agent moved",
            not record["disordered"],
        ),
        Guarantee(
            "acts outside never overlapped, and none of a past epoch was accepted",
            "an agent's external side effects never overlapped, and none from a stale epoch "
            "was accepted",
            not (record["overlapping"] or record["outdated"]),
        ),
        Guarantee(
            f"no call of {lines} failed while the agent moved",
            f"none of the {lines} calls to the moving agent failed",
            not record["moves"]["failed"],
        ),
        Guarantee(
            "an owner's agents ended with it, on every host",
            "stopping an owner stopped its agents on every host",
            record["owner"]["gone"],
        ),
        Guarantee(
            "every agent of the killed host came back",
            "every agent of the killed host recovered on another host",
            record["kill"]["back"],
        ),
    ]
