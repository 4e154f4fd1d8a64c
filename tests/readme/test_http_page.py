"""The manual's tables of operations and commands are those that `hosts/operations` declares."""

from __future__ import annotations

import inspect

import pytest

from quorate.hosts.operations import queues
from tests.readme.reference import PAGES
from tests.tidy.source import ROOT


@pytest.mark.parametrize("page", PAGES)
def test_the_tables_are_current(page: str) -> None:
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    assert text == PAGES[page](text), "run `make reference`"


def test_a_missing_command_is_added() -> None:
    text = (ROOT / "docs/reference/command-line.md").read_text(encoding="utf-8")
    kept = [line for line in text.splitlines(keepends=True) if "`queue extend " not in line]
    assert "| `queue extend NAME ID TOKEN` | Restart the TTL" in PAGES["reference/command-line.md"](
        "".join(kept)
    )


def test_the_example_for_contributors_is_real() -> None:
    text = (ROOT / "CONTRIBUTING.md").read_text(encoding="utf-8")
    example = text.partition("## Adding an operation")[2].split("```")[1].removeprefix("py\n")
    assert example in inspect.getsource(queues)
