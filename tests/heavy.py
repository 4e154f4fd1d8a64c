"""Marks the cases that CI leaves to `make test-heavy`. `pyproject.toml` describes the markers.

The choice depends only on the source of the tests, so every CI run has the same cases.
"""

import inspect
from collections import Counter, defaultdict

import pytest


def one_by_one(cases):
    """Return the indexes of a few cases that together have every value of every parameter.

    Args:
        cases: The parameters of each case of one function, by name.
    """
    # Values are told apart by identity, because some cannot be hashed or compared.
    values = [[(name, id(value)) for name, value in case.items()] for case in cases]
    uses = Counter()
    chosen = set()

    def rank(index):
        counts = [uses[value] for value in values[index]]
        return -counts.count(0), sum(counts)

    while rank(best := min(range(len(cases)), key=rank))[0]:
        chosen.add(best)
        uses.update(values[best])
    return chosen


def heavy_cases(items):
    """Return the cases of one function that its `heavy_if` and `heavy_combinations` select."""
    kept = items
    for marker in items[0].iter_markers("heavy_if"):
        (is_heavy,) = marker.args
        names = inspect.signature(is_heavy).parameters
        kept = [item for item in kept if not is_heavy(*map(item.callspec.getparam, names))]
    if kept and items[0].get_closest_marker("heavy_combinations"):
        kept = [kept[index] for index in one_by_one([item.callspec.params for item in kept])]
    return [item for item in items if item not in kept]


@pytest.hookimpl(tryfirst=True)  # before `-m` and `-k` deselect cases
def pytest_collection_modifyitems(config, items):
    if any("::" in argument for argument in config.args):
        return  # a test that is named always runs
    items_by_function = defaultdict(list)
    for item in items:
        items_by_function[item.parent, item.originalname].append(item)
    for cases in items_by_function.values():
        heavy = heavy_cases(cases)
        assert len(heavy) < len(cases), f"CI has no case of {cases[0].nodeid}"
        for item in heavy:
            item.add_marker("heavy")
    if not config.option.markexpr:
        for item in items:
            if item.get_closest_marker("heavy"):
                item.add_marker(pytest.mark.skip(reason="heavy: name the test, or add -m heavy"))
