"""The page about stores: its tables of promises are those that tests check."""

import ast
import re

import pytest

from quorate.consistency.guarantees.levels import UPDATE_LEVELS
from tests.readme.store_guarantees import LEVELS, MIXED, levels_table, mixed_table
from tests.tidy.source import ROOT

PAGE = (ROOT / "docs/reference/stores.md").read_text(encoding="utf-8")

CHECKED = sorted({one for row in (*LEVELS, *MIXED) for one in row.checked_by})


def between(name: str) -> str:
    """What the page has between the marks of a generated part."""
    found = re.search(rf"<!-- {name}: begin[^>]*-->\n(.*?)\n<!-- {name}: end -->", PAGE, re.DOTALL)
    assert found is not None, f"the page has no part {name}"
    return found.group(1)


def test_the_table_of_the_levels_is_what_the_promises_say() -> None:
    assert between("LEVELS") == levels_table()


def test_the_table_of_mixed_levels_is_what_the_promises_say() -> None:
    assert between("MIXED") == mixed_table()


def test_every_level_of_the_api_has_its_promises_and_every_promise_its_tests() -> None:
    assert tuple(row.name.strip("`") for row in LEVELS) == UPDATE_LEVELS
    assert all(row.checked_by for row in (*LEVELS, *MIXED))


@pytest.mark.parametrize("test_id", CHECKED)
def test_each_guarantee_names_an_existing_test(test_id: str) -> None:
    path, _, function = test_id.partition("::")
    tree = ast.parse((ROOT / "tests" / path).read_text(encoding="utf-8"))
    definitions = (ast.FunctionDef, ast.AsyncFunctionDef)
    assert function in {node.name for node in tree.body if isinstance(node, definitions)}
