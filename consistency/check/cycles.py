"""Finds and classifies dependency cycles between transactions, most severe first.

The names are from Adya 1999. G0 has only `ww` edges, G1c also `wr` edges, G-single exactly one `rw`
edge, and G2 several. The suffix `-realtime` marks a cycle that also needs `rt` edges.
"""

from collections.abc import Sequence

from quorate.consistency.check.graph import Edge, Graph
from quorate.consistency.check.history import Operation, describe
from quorate.consistency.check.verdict import Anomaly

CYCLES_TRIED_MAX = 200
WRITES = frozenset({"ww"})
SEEN = frozenset({"ww", "wr"})
ALL = frozenset({"ww", "wr", "rw"})
TIMED = frozenset({"rt"})


def check(graph: Graph, operations: Sequence[Operation]) -> list[Anomaly]:
    """Return the most severe cycle of each component. Nodes after the operations are spare."""
    found: list[Anomaly] = []
    reported: set[int] = set()
    for kinds, single, name in (
        (WRITES, False, "G0"),
        (SEEN, False, "G1c"),
        (SEEN, True, "G-single"),
        (ALL, False, "G2"),
        (WRITES | TIMED, False, "G0-realtime"),
        (SEEN | TIMED, False, "G1c-realtime"),
        (SEEN | TIMED, True, "G-single-realtime"),
        (ALL | TIMED, False, "G2-realtime"),
    ):
        for component in graph.components(kinds | {"rw"} if single else kinds):
            if not reported & component and (
                cycle := _cycle(graph, component, kinds, single=single)
            ):
                reported |= component
                found.append(_anomaly(name, cycle, operations))
    return found


def _cycle(
    graph: Graph, inside: set[int], kinds: frozenset[str], *, single: bool
) -> list[Edge] | None:
    """A short cycle in the component: with `single`, of one `rw` edge and otherwise `kinds`."""
    rare = "rw" if single or "rw" in kinds else "wr" if "wr" in kinds else "ww"
    edges = [edge for node in sorted(inside) for edge in graph.edges[node] if edge.target in inside]
    if not single and all(edge.kind != rare for edge in edges):
        rare = "rt" if "rt" in kinds else "ww"
    firsts = (edge for edge in edges if edge.kind == rare)
    return graph.cycle(
        firsts, lambda edge: edge.kind in kinds and edge.target in inside, CYCLES_TRIED_MAX
    )


def _anomaly(name: str, cycle: list[Edge], operations: Sequence[Operation]) -> Anomaly:
    nodes = [edge.source for edge in cycle if edge.source < len(operations)]
    labels = {node: f"T{number}" for number, node in enumerate(nodes, 1)}
    parts: list[str] = []
    for edge in cycle:
        source = labels.get(edge.source, "(the unseen)")
        target = labels.get(edge.target, "(the unseen)")
        parts.append(f"{source} -{edge.kind}-> {target}" + (f" ({edge.why})" if edge.why else ""))
    reported = "; ".join(
        f"{labels[n]} = {describe(operations[n])} ({operations[n].where})" for n in nodes
    )
    return Anomaly(name, f"{', '.join(parts)}. {reported}", tuple(operations[n] for n in nodes))


def real_time(graph: Graph, operations: Sequence[Operation]) -> None:
    """Add real-time edges from each completed operation to those that began after it.

    Transitive edges are omitted: an operation leaves the frontier once a later one has completed.
    """
    events = [(op.invoked, 0, n) for n, op in enumerate(operations)]
    events += [(op.ended, 1, n) for n, op in enumerate(operations) if op.outcome == "ok"]
    frontier: dict[int, int] = {}
    for position, kind, number in sorted(events):
        op = operations[number]
        if kind:
            frontier = {n: ended for n, ended in frontier.items() if ended > op.invoked}
            frontier[number] = position
        elif op.outcome != "fail":
            for before in frontier:
                graph.add(before, number, "rt", "ended before it began")
