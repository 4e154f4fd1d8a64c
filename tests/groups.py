"""Divides the tests into groups by marker. `pyproject.toml` describes the markers.

A file joins a group with `pytestmark`. A file without a group is `computed`. A computed case is
also `quick`, unless it is known to be expensive or needs a download.
"""

import re
from functools import cache

from tests import cpu_times, rotation

GROUPS = {"timed", "sockets", "processes"}


@cache
def markers_of(path):
    """Return the markers that the cases of a file may have, without importing it."""
    markers = set(re.findall(r"pytest\.mark\.(\w+)", path.read_text(encoding="utf-8")))
    return markers if markers & GROUPS else markers | {"computed", "quick"}


def may_match(expression, markers):
    """Return False if no case of a file with these markers can match `-m expression`."""
    terms = expression.split(" and ")
    if not all(re.fullmatch(r"(not )?\w+", term) for term in terms):
        return True
    required = {*GROUPS, "computed", "quick"}.intersection(terms)
    return required <= markers and not ("not computed" in terms and "computed" in markers)


def is_cheap(test_id):
    return test_id not in cpu_times.RECORDED_S and rotation.slow_part_of(test_id) is None


def pytest_ignore_collect(collection_path, config):
    # `-m` alone would import every test file in every worker of every group.
    if collection_path.match("test_*.py"):
        return not may_match(config.option.markexpr, markers_of(collection_path)) or None
    return None


def pytest_itemcollected(item):
    if "computed" in markers_of(item.path):
        item.add_marker("computed")
        if is_cheap(item.nodeid) and not item.get_closest_marker("downloads"):
            item.add_marker("quick")
    groups = {marker.name for marker in item.iter_markers()} & {*GROUPS, "computed"}
    assert len(groups) == 1, f"{item.nodeid} must be in exactly one group, not {groups}"
