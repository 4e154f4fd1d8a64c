"""Divides the expensive tests into eight parts, of which each CI run includes one.

The tests in `slow.txt` are skipped unless their part is selected. The cases of a function in
`repeated.txt` take turns, so that each part has at least one of them. They all run if no part is
selected.
"""

import os
import zlib
from collections import defaultdict
from collections.abc import Iterable, Mapping
from pathlib import Path

import pytest

from tests import cpu_times

PARTS = tuple(range(1, 9))


def read_entries(name: str) -> list[str]:
    lines = Path(__file__).with_name(name).read_text(encoding="utf-8").splitlines()
    return [line for line in lines if line and not line.startswith("#")]


SLOW = read_entries("slow.txt")
REPEATED = read_entries("repeated.txt")


def function_of(test_id: str) -> str:
    return test_id.partition("[")[0]


def slow_part_of(test_id: str) -> int | None:
    """Return the part that a test case belongs to, or None if the test is not slow."""
    if test_id in SLOW:  # neighbouring lines cost about the same, so they take turns
        return PARTS[SLOW.index(test_id) % len(PARTS)]
    if function_of(test_id) in SLOW:
        return PARTS[zlib.crc32(test_id.encode()) % len(PARTS)]
    return None


def parts_by_id(test_ids: Iterable[str]) -> dict[str, tuple[int, ...]]:
    """Return the parts that include each of the test cases that rotate."""
    parts: dict[str, tuple[int, ...]] = {}
    cases_by_function = defaultdict(list)
    for test_id in test_ids:
        if (part := slow_part_of(test_id)) is not None:
            parts[test_id] = (part,)
        elif function_of(test_id) in REPEATED:
            cases_by_function[function_of(test_id)].append(test_id)
    for function, cases in cases_by_function.items():
        # The most expensive case of each function goes to another part.
        cases.sort(key=lambda case: (-cpu_times.RECORDED_S.get(case, 0.0), case))
        turns = min(len(cases), len(PARTS))
        for turn, case in enumerate(cases, start=REPEATED.index(function)):
            parts[case] = tuple(part for part in PARTS if (part - turn) % turns == 0)
    return parts


def selected_parts(environment: Mapping[str, str]) -> tuple[int, ...]:
    """Return the parts to run. Raises `pytest.UsageError` if there is no such part."""
    if environment.get("QUORATE_SOAK") == "1":
        return PARTS
    part = environment.get("QUORATE_SLOW_PART")
    if not part:
        return ()
    if part not in map(str, PARTS):
        raise pytest.UsageError(f"QUORATE_SLOW_PART must be 1 to {len(PARTS)}, not {part!r}")
    return (int(part),)


def is_included(test_id: str, parts: tuple[int, ...], selected: tuple[int, ...]) -> bool:
    """Return whether a case that belongs to `parts` runs when `selected` are the parts to run."""
    if not selected:
        return slow_part_of(test_id) is None
    return not set(parts).isdisjoint(selected)


def pytest_configure(config):
    selected_parts(os.environ)  # refuse a wrong value before anything is collected


def pytest_collection_modifyitems(items):
    # `make test` runs the same cases everywhere.
    rest = (item for item in items if not item.get_closest_marker("quick"))
    items_by_id = {cpu_times.id_of(item): item for item in rest}
    selected = selected_parts(os.environ)
    for test_id, parts in parts_by_id(items_by_id).items():
        if not is_included(test_id, parts, selected):
            reason = f"slow: set QUORATE_SLOW_PART={parts[0]}"
            items_by_id[test_id].add_marker(pytest.mark.skip(reason=reason))
