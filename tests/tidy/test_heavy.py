"""CI keeps a test of each guarantee, and its injected bug, whatever is marked heavy."""

import ast
import itertools
import re
import subprocess
import sys
from functools import cache
from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.heavy import one_by_one
from tests.readme.store_guarantees import LEVELS
from tests.tidy.source import ROOT

INJECTED_BUG = re.compile(r"inject|bug|mutant|plant|(is|are)_(found|caught|noticed|detected)")


class Function(NamedTuple):
    name: str
    parameters: list[str]
    markers: str

    @property
    def is_in_ci(self):
        return not re.search(r"mark\.heavy\(|^SOAK$|skipif\(.*SOAK", self.markers, re.MULTILINE)


@cache
def functions_of(path):
    return [
        Function(
            node.name,
            [argument.arg for argument in node.args.args],
            "\n".join(map(ast.unparse, node.decorator_list)),
        )
        for node in ast.parse(path.read_text(encoding="utf-8")).body
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    ]


@cache
def sources():
    return {path: path.read_text(encoding="utf-8") for path in ROOT.glob("tests/**/test_*.py")}


def functions_near(text):
    """Return the functions of the test files that contain a text."""
    paths = [path for path, source in sources().items() if text in source]
    return [function for path in paths for function in functions_of(path)]


def test_a_heavy_function_names_one_test_that_ci_runs():
    heavy = [one for one in functions_near("mark.heavy(") if "mark.heavy(" in one.markers]
    assert heavy
    for function in heavy:
        named = re.search(r"covered_by='(\w+)'", function.markers)
        assert named, f"{function.name} needs covered_by="
        covers = [one for one in functions_near(named[1]) if one.name == named[1]]
        assert [one.is_in_ci for one in covers] == [True], function.name


def test_no_injected_bug_is_heavy():
    for name, parameters, markers in functions_near("mark.heavy"):
        if "mark.heavy" in markers:
            assert not any(map(INJECTED_BUG.search, (name, *parameters))), name


def test_ci_runs_the_tests_of_each_guarantee_of_stores():
    for test_id in (test_id for level in LEVELS for test_id in level.checked_by):
        path, name = test_id.split("::")
        functions = functions_of(ROOT / "tests" / path)
        assert [one.is_in_ci for one in functions if one.name == name] == [True], test_id


@given(st.lists(st.integers(1, 6), min_size=1, max_size=3))
def test_a_few_combinations_have_every_value(sizes):
    cases = [dict(enumerate(values)) for values in itertools.product(*map(range, sizes))]
    chosen = [cases[index] for index in one_by_one(cases)]
    assert len(chosen) == max(sizes)
    for name, size in enumerate(sizes):
        assert {case[name] for case in chosen} == set(range(size))


MARKED_TESTS = """
import pytest

@pytest.mark.heavy(covered_by="test_seeds")
def test_whole(): pass

@pytest.mark.heavy_if(lambda seed: seed > {last_seed})
@pytest.mark.parametrize("seed", range(3))
def test_seeds(seed): pass

@pytest.mark.heavy_combinations
@pytest.mark.parametrize("fault", "ab")
@pytest.mark.parametrize("hosts", [1, 3])
def test_pairs(hosts, fault): pass
"""
IN_CI = {"seeds[0]", "pairs[1-a]", "pairs[3-b]"}


def run_pytest(folder, *words, last_seed=0):
    (folder / "test_marked.py").write_text(MARKED_TESTS.format(last_seed=last_seed))
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-rp"]
    command += ["-o", f"pythonpath={ROOT}", "-p", "tests.heavy", *words]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False).stdout


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["-m", "not heavy"], IN_CI),
        ([], IN_CI),
        (["-m", "heavy"], {"whole", "seeds[1]", "seeds[2]", "pairs[1-b]", "pairs[3-a]"}),
        (["test_marked.py::test_seeds[2]", "test_marked.py::test_whole"], {"seeds[2]", "whole"}),
    ],
)
def test_the_markers_select_cases(words, expected, tmp_path):
    assert set(re.findall(r"PASSED .*::test_(.*)", run_pytest(tmp_path, *words))) == expected


def test_a_condition_that_leaves_no_case_in_ci_is_refused(tmp_path):
    assert "CI has no case of test_marked.py::test_seeds" in run_pytest(tmp_path, last_seed=-1)
