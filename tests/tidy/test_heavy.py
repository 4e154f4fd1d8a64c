"""CI keeps a test of each guarantee, and its injected bug, whatever is marked heavy."""

import ast
import itertools
import re
import subprocess
import sys
from functools import cache

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.heavy import one_by_one
from tests.readme.store_guarantees import LEVELS
from tests.tidy.source import ROOT

INJECTED_BUG = re.compile(r"inject|bug|mutant|plant|(is|are)_(found|caught|noticed|detected)")


@cache
def sources():
    return [path.read_text(encoding="utf-8") for path in (ROOT / "tests").rglob("test_*.py")]


@cache
def marked_functions():
    """Return the name, the heavy marker and the parameters of each function that has one."""
    return [
        (node.name, ast.unparse(marker), [argument.arg for argument in node.args.args])
        for source in sources()
        if "@pytest.mark.heavy" in source
        for node in ast.parse(source).body
        for marker in getattr(node, "decorator_list", ())
        if ast.unparse(marker).startswith("pytest.mark.heavy")
    ]


def wholly_heavy():
    """Return the marker of each function that has no case in CI, by the function's name."""
    return {
        name: marker for name, marker, _ in marked_functions() if not re.search("heavy_", marker)
    }


def test_a_heavy_function_names_a_test_that_ci_runs():
    in_ci = set(re.findall(r"def (test_\w+)", "".join(sources()))) - wholly_heavy().keys()
    assert wholly_heavy()
    for name, marker in wholly_heavy().items():
        covered_by = re.search(r"covered_by='(\w+)'", marker)
        assert covered_by and covered_by[1] in in_ci, f"{name} needs covered_by='a test of CI'"


def test_no_injected_bug_is_heavy():
    for name, _, parameters in marked_functions():
        assert not any(map(INJECTED_BUG.search, (name, *parameters))), name


def test_ci_runs_the_tests_of_each_consistency_level():
    names = {test.partition("::")[2] for level in LEVELS for test in level.checked_by}
    assert names.isdisjoint(wholly_heavy())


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
