"""Checks that the entry pages lead to every page, and that README figures were measured."""

import re

from tests.tidy.source import ROOT

DOCS = ROOT / "docs"
NAMES = {page.relative_to(DOCS).as_posix() for page in DOCS.rglob("*.md")}


def test_the_index_links_to_every_page() -> None:
    index = (DOCS / "index.md").read_text(encoding="utf-8")
    assert set(re.findall(r"\(([a-z/-]+\.md)[)#]", index)) == NAMES - {"index.md"}


def test_the_site_navigation_lists_every_page_once() -> None:
    config = (ROOT / "mkdocs.yml").read_text(encoding="utf-8")
    listed = re.findall(r" (?!api/)([a-z/-]+\.md)$", config, flags=re.MULTILINE)
    assert sorted(listed) == sorted(NAMES)


def test_the_figures_in_the_readme_are_those_of_the_benchmarks() -> None:
    _, _, rest = (ROOT / "README.md").read_text(encoding="utf-8").partition("## Performance")
    figures = re.findall(r"(\d[\d.,]*)(/s| s\b| ms| us)", rest.partition("\n## ")[0])
    measured = (DOCS / "reference/benchmarks.md").read_text(encoding="utf-8")
    assert len(figures) > 12
    for number, unit in figures:  # a table may give the unit in its heading
        assert f" {number}{unit}" in measured or f"| {number} |" in measured, number + unit
