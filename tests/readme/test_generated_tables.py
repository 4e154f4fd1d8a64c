"""The manual's generated tables agree with the code."""

import inspect
import re

import pytest

from quorate.hosts.operations import queues
from quorate.hosts.server.metrics import help_texts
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


def test_the_metrics_that_the_alerts_and_the_manual_use_are_listed() -> None:
    listed = (ROOT / "docs/reference/metrics.md").read_text(encoding="utf-8")
    files = [*ROOT.glob("docs/**/*.md"), *ROOT.glob("examples/**/alerts.yml")]
    used = {name for file in files for name in re.findall(r"\w+", file.read_text("utf-8"))}
    used &= help_texts().keys()
    assert len(used) > 50
    assert [name for name in used if f"`{name}`" not in listed] == []
