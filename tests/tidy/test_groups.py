"""`make test`, `make test-rest` and `make test-heavy` together run every case once."""

import re
import subprocess
from functools import cache

import pytest

from tests import groups
from tests.tidy.source import ROOT


@cache
def expressions_of(target):
    """Return the marker expression of each pytest command of a target."""
    words = ["env", "-u", "MAKEFLAGS", "make", "-n", "PYTHON=python", target]
    commands = subprocess.check_output(words, cwd=ROOT, text=True)
    return re.findall(r'pytest [^"]*-m "(.*?)"', commands)


def count_selecting(target, markers):
    """Return how many commands of a target collect and select a case with these markers."""
    return sum(
        groups.may_match(expression, markers)
        and all(
            (term.removeprefix("not ") in markers) != term.startswith("not ")
            for term in expression.split(" and ")
        )
        for expression in expressions_of(target)
    )


@pytest.mark.parametrize("group", [*sorted(groups.GROUPS), "computed"])
@pytest.mark.parametrize(
    ("markers", "target"),
    [
        ({"quick"}, "test"),
        (set(), "test-rest"),
        ({"heavy"}, "test-heavy"),
        ({"quick", "heavy"}, "test-heavy"),
    ],
)
def test_exactly_one_command_selects_a_case(group, markers, target):
    for other in ("test", "test-rest", "test-heavy", "soak-tests"):
        assert count_selecting(other, {group, *markers}) == (other in (target, "soak-tests")), other


@pytest.mark.parametrize("expression", ["", "timed or sockets", "not (timed and quick and replay)"])
def test_no_file_is_ignored_for_another_kind_of_expression(expression):
    assert groups.may_match(expression, {"sockets"})


def test_a_live_file_may_have_quick_and_other_cases():
    assert groups.may_match("processes and not quick", {"processes", "quick"})
    assert not groups.may_match("computed and not quick", {"computed", "quick"})
