"""Tables of commands, faults and models in the manual are complete and use the right names."""

import re
from collections.abc import Iterable
from typing import Any

import pytest

from quorate.bench.__main__ import parser as words_of_bench
from quorate.bench.cases import QUESTIONS
from quorate.bench.systems import NAMES as SYSTEMS
from quorate.chaos.cli import arguments as words_of_chaos
from quorate.chaos.live.faults.catalogue import FAULTS
from quorate.chaos.selftest.catalogue import SUBJECTS
from quorate.chaos.workloads.catalogue import WORKLOADS
from quorate.consistency.check.model_names import MODELS
from quorate.hosts.cli.parser import build
from tests.readme.words import EVERYWHERE, commands
from tests.tidy.source import ROOT

ELSEWHERE = ("host", "virtual")
"""Their options have pages of their own: `test_cluster_page.py`, and below."""


def section(page: str, title: str) -> str:
    """The text under a heading, or the whole page."""
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    return text.split(f"\n## {title}\n", 1)[1].split("\n#", 1)[0] if title else text


@pytest.mark.parametrize(
    ("page", "title", "parser"),
    [
        ("reference/command-line.md", "", build()),
        ("reference/experiments.md", "Commands", words_of_chaos.build()),
        ("reference/benchmarks.md", "Commands", words_of_bench()),
    ],
    ids=["quorate", "quorate chaos", "quorate bench"],
)
def test_every_command_is_there_with_its_options(page: str, title: str, parser: Any) -> None:
    rows = re.findall(r"^\| `([a-z][^`]*)` \| .+? \| (.*?) ?\|$", section(page, title), re.M)
    documented = {words: set(re.findall(r"--[a-z-]+", text)) - EVERYWHERE for words, text in rows}
    there = {one.words.partition(" [drain")[0]: one.options for one in commands(parser)}
    for words in ELSEWHERE:
        if words in documented:
            documented[words] = there[words] = frozenset()
    assert documented == there


@pytest.mark.parametrize(
    ("page", "title", "there"),
    [
        ("reference/experiments.md", "Workloads", WORKLOADS),
        ("reference/experiments.md", "Faults", FAULTS),
        ("reference/history-checkers.md", "Models", MODELS),
        ("internals/simulation.md", "Subjects", SUBJECTS),
        ("reference/benchmarks.md", "List of benchmarks", QUESTIONS),
        ("reference/benchmarks.md", "Method", SYSTEMS),
    ],
    ids=["workloads", "faults", "models", "subjects", "questions", "systems"],
)
def test_a_table_of_choices_lists_exactly_those_that_exist(
    page: str, title: str, there: Iterable[str]
) -> None:
    cells = re.findall(r"^\| (`.+?`) \|", section(page, title), flags=re.MULTILINE)
    assert sorted(re.findall(r"`([^`]+)`", " ".join(cells))) == sorted(there)


def test_every_option_of_virtual_time_is_there() -> None:
    page = section("reference/testing.md", "")  # the options that begin with --quorate are pytest's
    rows = re.findall(r"^\| (`--(?!quorate).+?) \|", page, flags=re.MULTILINE)
    documented = set(re.findall(r"--[a-z-]+", " ".join(rows))) - EVERYWHERE
    (there,) = [one for one in commands(words_of_chaos.build()) if one.words == "virtual"]
    assert documented == there.options
