"""Eight CI runs include every test, and each run has a case of every repeated function."""

import ast
import re
from collections import Counter

import pytest

from tests import cpu_times
from tests.rotation import (
    PARTS,
    REPEATED,
    SLOW,
    function_of,
    is_included,
    parts_by_id,
    selected_parts,
    slow_part_of,
)
from tests.tidy.source import ROOT

BUG = "(bug|has_bug|is_injected|injected_bug)"


def test_every_listed_test_exists():
    assert [entry for entry in (*SLOW, *REPEATED) if not cpu_times.exists(entry)] == []


def test_a_repeated_function_is_listed_once_and_is_not_slow_as_a_whole():
    assert [entry for entry in REPEATED if entry != function_of(entry) or entry in SLOW] == []
    assert len(set(REPEATED)) == len(REPEATED)


def has_cases_with_and_without_a_bug(entry):
    path, name = entry.split("::")
    text = (ROOT / path).read_text(encoding="utf-8")
    if not re.search(f'"{BUG}"', text):
        return False
    (function,) = (node for node in ast.parse(text).body if getattr(node, "name", "") == name)
    markers = "".join(map(ast.unparse, function.decorator_list))
    is_only_injected = re.search("inject|bug|mutant|noticed", name)
    return not is_only_injected and bool(re.search(rf"'{BUG}'.*\b(False|None)\b", markers))


def test_no_part_has_only_the_injected_bug_of_a_guarantee():
    assert list(filter(has_cases_with_and_without_a_bug, REPEATED)) == []
    assert has_cases_with_and_without_a_bug(
        "tests/hosts/agents/test_reconnects.py::test_results_and_errors_wait_for_the_link"
    )


def test_the_slow_entries_are_divided_evenly():
    sizes = Counter(map(slow_part_of, SLOW))
    assert set(sizes) == set(PARTS)
    assert max(sizes.values()) - min(sizes.values()) <= 1
    assert slow_part_of("tests/test_other.py::test_quick") is None


def test_the_cases_of_a_slow_function_are_spread_over_all_parts():
    function = next(entry for entry in SLOW if "[" not in entry)
    assert {slow_part_of(f"{function}[{case}]") for case in range(50)} == set(PARTS)


@pytest.mark.parametrize("count", range(1, 13))
@pytest.mark.parametrize("function", REPEATED[:5])
def test_the_cases_of_a_repeated_function_take_turns(function, count):
    cases = [f"{function}[case {number}]" for number in range(count)]
    parts = parts_by_id([*cases, "tests/test_other.py::test_always[1]"])
    assert parts.keys() == set(cases)
    assert all(parts.values())
    sizes = Counter(part for case in cases for part in parts[case])
    assert set(sizes) == set(PARTS)
    assert max(sizes.values()) == -(-count // len(PARTS))


def test_without_a_part_only_the_slow_tests_are_skipped():
    assert not is_included(SLOW[0], (1,), selected=())
    assert is_included(f"{REPEATED[0]}[case]", (1,), selected=())
    assert not is_included(f"{REPEATED[0]}[case]", (1, 3), selected=(2,))
    assert is_included(SLOW[0], (1,), selected=PARTS)


def test_the_environment_selects_the_parts():
    assert selected_parts({}) == ()
    assert selected_parts({"QUORATE_SLOW_PART": "3"}) == (3,)
    assert selected_parts({"QUORATE_SOAK": "1"}) == PARTS
    with pytest.raises(pytest.UsageError, match="must be 1 to 8, not '0'"):
        selected_parts({"QUORATE_SLOW_PART": "0"})
