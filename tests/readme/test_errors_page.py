"""The page about errors has all that a program can catch, each in its family."""

import re

import pytest

import quorate
from tests.readme.reference import ERROR_FAMILIES
from tests.tidy.source import ROOT

PAGE = (ROOT / "docs/reference/errors.md").read_text(encoding="utf-8")
PUBLIC = [getattr(quorate, name) for name in quorate.__all__]
ERRORS = {one for one in PUBLIC if isinstance(one, type) and issubclass(one, Exception)}


def named(title: str) -> set[str]:
    """The classes in the first column of a section's table."""
    section = PAGE.partition(f"\n## {title}\n")[2].partition("\n## ")[0]
    cells = re.findall(r"^\| (`.+?) \|", section, flags=re.MULTILINE)
    return {name for cell in cells for name in re.findall(r"`(\w+)`", cell)}


@pytest.mark.parametrize("title", ERROR_FAMILIES)
def test_a_family_has_its_errors(title: str) -> None:
    for name in named(title) - {"TimeoutError"}:
        assert issubclass(getattr(quorate, name), ERROR_FAMILIES[title]), name


def test_no_error_is_missing() -> None:
    there = set[str]().union(*map(named, (*ERROR_FAMILIES, "Base classes")))
    assert {one.__name__ for one in ERRORS} - {"QuorateError"} <= there
