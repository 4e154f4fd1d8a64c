"""Divides the tests into groups by marker. `pyproject.toml` describes the markers.

A file joins a group with `pytestmark`. A file without a group is `computed`, and is also `quick`
unless it is marked `slow`.
"""

import re
from functools import cache

GROUPS = {"timed", "sockets", "processes"}


@cache
def markers_of(path):
    """Return the markers that the cases of a file may have, without importing it."""
    markers = set(re.findall(r"pytest\.mark\.(\w+)", path.read_text(encoding="utf-8")))
    if markers & GROUPS:
        return markers
    return markers | {"computed"} | (set() if "slow" in markers else {"quick"})


def may_match(expression, markers):
    """Return False if no case of a file with these markers can match `-m expression`."""
    terms = expression.split(" and ")
    if not all(re.fullmatch(r"(not )?\w+", term) for term in terms):
        return True
    required = {*GROUPS, "computed", "quick"}.intersection(terms)
    of_every_case = markers & {"computed", "quick"} if "computed" in markers else set()
    return required <= markers and not any(f"not {marker}" in terms for marker in of_every_case)


def pytest_ignore_collect(collection_path, config):
    # `-m` alone would import every test file in every worker of every group.
    if collection_path.match("test_*.py"):
        return not may_match(config.option.markexpr, markers_of(collection_path)) or None
    return None


def pytest_itemcollected(item):
    markers = markers_of(item.path)
    if "computed" in markers:
        item.add_marker("computed")
        if "quick" in markers:
            item.add_marker("quick")
    names = {marker.name for marker in item.iter_markers()}
    groups = names & {*GROUPS, "computed"}
    assert len(groups) == 1, f"{item.nodeid} must be in exactly one group, not {groups}"
    assert ("slow" in names) == ("slow" in markers), f"mark all of {item.path.name} slow, or none"
