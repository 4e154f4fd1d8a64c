"""Directed graphs with labelled edges, and searches for components and short cycles.

Strongly connected components use an iterative form of Tarjan 1972.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, NamedTuple


class Edge(NamedTuple):
    """An edge from `source` to `target`. `why` is its explanation for reports."""

    source: int
    target: int
    kind: str
    why: str


class Graph:
    """A graph with integer nodes, stored as adjacency lists."""

    def __init__(self, nodes: int) -> None:
        self.edges: list[list[Edge]] = [[] for _ in range(nodes)]

    def add(self, source: int, target: int, kind: str, why: str = "") -> None:
        if source != target:
            self.edges[source].append(Edge(source, target, kind, why))

    def components(self, kinds: frozenset[str]) -> Iterator[set[int]]:
        """Strongly connected components of more than one node, over edges of `kinds`."""
        index: dict[int, int] = {}
        low: dict[int, int] = {}  # only for nodes without a component, in the order of their visits
        for start, edges in enumerate(self.edges):
            work = [] if start in index else [(start, iter(edges))]
            while work:
                node, unfollowed = work[-1]
                if node not in index:
                    index[node] = low[node] = len(index)
                for _, target, kind, _ in unfollowed:
                    if kind in kinds and target not in index:
                        work.append((target, iter(self.edges[target])))
                        break
                    if kind in kinds and target in low:
                        low[node] = min(low[node], index[target])
                else:
                    work.pop()
                    if low[node] < index[node]:
                        above = work[-1][0]
                        low[above] = min(low[above], low[node])
                        continue
                    component: set[int] = set()
                    while node in low:
                        component.add(low.popitem()[0])
                    if len(component) > 1:
                        yield component

    def path(self, source: int, target: int, allowed: Callable[[Edge], bool]) -> list[Edge] | None:
        """A shortest path over allowed edges, or None."""
        came: dict[int, Edge | None] = {source: None}
        queue = deque([source])
        while queue:
            node = queue.popleft()
            for edge in self.edges[node]:
                if edge.target in came or not allowed(edge):
                    continue
                came[edge.target] = edge
                if edge.target == target:
                    return _walk(came, target)
                queue.append(edge.target)
        return None

    def cycle(
        self, firsts: Iterable[Edge], allowed: Callable[[Edge], bool], tries_max: int
    ) -> list[Edge] | None:
        """Return the shortest cycle found over allowed edges that starts in `firsts`."""
        best: list[Edge] | None = None
        for first in islice(firsts, tries_max):
            rest = self.path(first.target, first.source, allowed)
            if rest is not None and (best is None or len(rest) + 1 < len(best)):
                best = [first, *rest]
                if len(best) == 2:
                    break
        return best


def _walk(came: dict[int, Edge | None], target: int) -> list[Edge]:
    path: list[Edge] = []
    while edge := came[target]:
        path.append(edge)
        target = edge.source
    return path[::-1]


def root_of(parents: dict[Any, Any], node: Any) -> Any:
    """Return the root of `node` in a union-find forest. An unknown node becomes a root."""
    while parents.setdefault(node, node) != node:
        node = parents[node]
    return node
