"""`make test` and `make test-rest` together run every case once."""

import re
import subprocess

import pytest

from tests import cpu_times, groups, rotation
from tests.tidy.source import ROOT


@pytest.mark.parametrize("group", [*sorted(groups.GROUPS), "computed"])
@pytest.mark.parametrize("speed", ["quick", "other"])
@pytest.mark.parametrize("targets", [("test", "test-rest"), ("soak-tests",)], ids="+".join)
def test_exactly_one_command_selects_a_case(targets, group, speed, monkeypatch):
    monkeypatch.delenv("MAKEFLAGS", raising=False)
    commands = subprocess.check_output(
        ["make", "-n", "PYTHON=python", *targets], cwd=ROOT, text=True
    )
    markers = {group, speed}
    selecting = [
        expression
        for expression in re.findall(r'pytest .*?-m "(.*?)"', commands)
        if groups.may_match(expression, markers)
        and not any(f"not {marker}" in expression for marker in markers)
    ]
    assert len(selecting) == 1


@pytest.mark.parametrize("expression", ["", "timed or sockets", "not (timed and quick and replay)"])
def test_no_file_is_ignored_for_another_kind_of_expression(expression):
    assert groups.may_match(expression, {"sockets"})


def test_new_cases_are_cheap_and_recorded_ones_are_not():
    assert groups.is_cheap("tests/test_new.py::test_new")
    assert not groups.is_cheap(min(cpu_times.RECORDED_S, key=cpu_times.RECORDED_S.get))
    assert not groups.is_cheap(rotation.SLOW[0])


def test_times_survive_the_file(tmp_path):
    listed = {"a.py::test[x y::z ]": 1.5, "b.py::Class::test": 20.0}
    cpu_times.write(listed | {"a.py::test_cheap": 0.01}, tmp_path / "times")
    assert cpu_times.read(tmp_path / "times") == listed


def test_an_update_keeps_the_other_tests_that_exist(tmp_path):
    function = "tests/tidy/test_groups.py::test_times_survive_the_file"
    gone = {"tests/tidy/test_groups.py::test_gone": 1.0, "tests/test_gone.py::test_gone": 1.0}
    cpu_times.write({f"{function}[a]": 1.0, f"{function}[b]": 2.0} | gone, tmp_path / "times")
    cpu_times.update({f"{function}[b]": 0.01, f"{function}[c]": 3.0}, tmp_path / "times")
    assert cpu_times.read(tmp_path / "times") == {f"{function}[a]": 1.0, f"{function}[c]": 3.0}


def test_the_recorded_files_exist():
    paths = {test_id.partition("::")[0] for test_id in cpu_times.RECORDED_S}
    missing = [path for path in paths if not (ROOT / path).exists()]
    assert not missing, "correct these paths in tests/cpu_times.txt, or run `make cpu-times`"
