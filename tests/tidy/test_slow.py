"""The list of slow tests names only tests that exist."""

from collections import Counter
from pathlib import Path

import pytest

from tests.slow_tests import ENTRIES, PARTS, part_of, selected_parts


def test_every_slow_test_exists():
    for line in ENTRIES:
        path, function = line.partition("[")[0].split("::")
        assert f"def {function}(" in (Path(__file__).parents[2] / path).read_text(), line


def test_the_entries_are_divided_evenly():
    sizes = Counter(map(part_of, ENTRIES))
    assert set(sizes) == set(PARTS)
    assert max(sizes.values()) - min(sizes.values()) <= 1
    assert part_of("tests/test_other.py::test_quick") is None


def test_the_cases_of_a_function_are_spread_over_all_parts():
    function = next(entry for entry in ENTRIES if "[" not in entry)
    assert {part_of(f"{function}[{case}]") for case in range(50)} == set(PARTS)


def test_the_environment_selects_the_parts():
    assert selected_parts({}) == ()
    assert selected_parts({"QUORATE_SLOW_PART": "3"}) == (3,)
    assert selected_parts({"QUORATE_SOAK": "1"}) == PARTS
    with pytest.raises(pytest.UsageError, match="must be 1 to 5, not '0'"):
        selected_parts({"QUORATE_SLOW_PART": "0"})
