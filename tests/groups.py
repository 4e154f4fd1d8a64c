"""Selects the groups of `make test` by marker. `pyproject.toml` describes the markers.

A file joins a group with `pytestmark`. A file without a group is `computed`.
"""

import re
from functools import cache

GROUPS = {"timed", "sockets", "processes"}


@cache
def markers_of(path):
    """Return the markers that a file names, without importing it."""
    markers = set(re.findall(r"pytest\.mark\.(\w+)", path.read_text(encoding="utf-8")))
    return markers if markers & GROUPS else markers | {"computed"}


def pytest_ignore_collect(collection_path, config):
    # `-m` alone would import every test file in every worker of every group.
    group = config.option.markexpr
    if group in {*GROUPS, "computed", "quick", "replay"} and collection_path.match("test_*.py"):
        return group not in markers_of(collection_path) or None
    return None


def pytest_itemcollected(item):
    if "computed" in markers_of(item.path):
        item.add_marker("computed")
    groups = {marker.name for marker in item.iter_markers()} & {*GROUPS, "computed"}
    assert len(groups) == 1, f"{item.nodeid} must be in exactly one group, not {groups}"
