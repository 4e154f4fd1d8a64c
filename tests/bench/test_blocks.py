"""The rendering of a report's blocks as text, Markdown and HTML."""

import re

from quorate.bench.report.blocks import Heading, Lines, Prose, Table, as_html, as_markdown, as_text
from quorate.bench.report.document import report
from tests.bench.support import result


def test_a_table_has_the_same_cells_in_every_format() -> None:
    blocks = [Heading("Reads"), Table(("case", "per s"), [("a b", "1,000"), ("c", "-")])]
    assert as_text(blocks) == "Reads\n\ncase  per s\n----  -----\na b   1,000\nc         -"
    assert as_markdown(blocks) == (
        "## Reads\n\n| case | per s |\n|---|---:|\n| a b | 1,000 |\n| c | - |"
    )
    assert "<tr><td>a b</td><td>1,000</td></tr>" in as_html(blocks)


def test_empty_blocks_are_omitted() -> None:
    for render in (as_text, as_markdown, as_html):
        assert render([Table(("case",), []), Lines([])]) == ""


def test_every_figure_of_a_whole_report_is_in_its_tables() -> None:
    run = result()
    run["results"]["figures"] = {"job_entries": {"value": 2.0}}
    blocks = report(run)
    assert {"25,000", "5,000"} <= set(re.findall(r"[\d,]{5,}", as_markdown(blocks)))
    assert as_html(blocks).count("<table>") == sum(isinstance(b, Table) for b in blocks) == 2


def test_text_from_a_result_is_not_markup() -> None:
    blocks = [Heading("<b>"), Lines(["<b>"]), Prose(["<b>"]), Table(("<b>",), [("<b>",)])]
    assert "<b>" not in as_html(blocks)
    assert as_html(blocks).count("&lt;b&gt;") == 5
    assert Table(("a",), [("b|c\nd",)]).markdown().endswith("| b\\|c d |")
    assert Lines(["```"]).markdown() == "````text\n```\n````"
