"""The rule against import cycles.

It checks the whole tree and every import. Imports for type checkers only, and imports inside
functions, couple two modules as much as any other.
"""

from collections import Counter
from collections.abc import Iterable

from tests.tidy.source import Source

KNOWN_CYCLES: dict[str, int] = {}
"""The number of modules in each part that are still in cycles. These numbers may only decrease."""


def cycles(sources: Iterable[Source]) -> list[tuple[str, ...]]:
    """The paths of each set of modules that reach each other by imports, in order."""
    by_module = {_module_of(source.path): source for source in sources}
    graph = {module: _imported(source, by_module) for module, source in by_module.items()}
    found = [sorted(by_module[module].path for module in one) for one in _circles(graph)]
    return sorted(map(tuple, found))


def too_many(found: Iterable[tuple[str, ...]], known: dict[str, int]) -> list[str]:
    """Return messages for the parts that have more modules in cycles than is allowed."""
    counts: Counter[str] = Counter()
    shown: dict[str, list[str]] = {}
    for circle in found:
        for path in circle:
            part = "hosts/agents" if path.startswith("hosts/agents/") else path.split("/")[0]
            counts[part] += 1
            shown.setdefault(part, []).append(" <-> ".join(circle))
    return [
        f"{part}: {count} modules import each other in circles, {known.get(part, 0)} at most: hand "
        "in a function or a protocol instead:\n  " + "\n  ".join(dict.fromkeys(shown[part]))
        for part, count in sorted(counts.items())
        if count > known.get(part, 0)
    ]


def _module_of(path: str) -> str:
    name = path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
    return name if name.startswith("quorate") else f"quorate.{name}"


def _imported(source: Source, modules: dict[str, Source]) -> set[str]:
    """The modules of ours that a source imports; `from a import b` is `a.b` if that is a module."""
    own, found = _module_of(source.path), set[str]()
    for wanted in source.imports:
        for name in wanted.names or ("",):
            module = f"{wanted.module}.{name}"
            found.add(module if module in modules else wanted.module)
    return {module for module in found if module in modules and module != own}


def _circles(graph: dict[str, set[str]]) -> list[list[str]]:
    """Strongly connected sets of more than one (Tarjan 1972, with a stack of its own)."""
    number: dict[str, int] = {}
    low: dict[str, int] = {}
    open_: dict[str, None] = {}
    found: list[list[str]] = []
    for root in graph:
        if root in number:
            continue
        number[root] = low[root] = len(number)
        open_[root] = None
        path = [(root, iter(graph[root]))]
        while path:
            module, rest = path[-1]
            for other in rest:
                if other not in number:
                    number[other] = low[other] = len(number)
                    open_[other] = None
                    path.append((other, iter(graph[other])))
                    break
                if other in open_:
                    low[module] = min(low[module], number[other])
            else:
                path.pop()
                if path:
                    low[path[-1][0]] = min(low[path[-1][0]], low[module])
                if low[module] == number[module]:
                    circle: list[str] = []
                    while module not in circle:
                        circle.append(open_.popitem()[0])
                    found += [circle] if len(circle) > 1 else []
    return found
