"""Assembles the sections of the report into one self-contained HTML file."""

from functools import cache
from pathlib import Path
from typing import Literal

from quorate.chaos.report import outages, recovery, sections, tables
from quorate.chaos.report.markup import Markup, tag
from quorate.chaos.report.parts import PATTERNS
from quorate.chaos.report.run_data import RunData, read_folder
from quorate.chaos.report.time_buckets import grid
from quorate.chaos.report.timeline_layout import first_example
from quorate.core.storage.atomic_files import write_atomically

REPORT = "report.html"
Scheme = Literal["", "light", "dark"]
"""The colour scheme. An empty string follows the reader's system."""
POLICY = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; img-src data:"
"""Prevents network requests, even if some text were not escaped."""


@cache
def _asset(name: str) -> Markup:
    return Markup(Path(__file__).with_name(name).read_text(encoding="utf-8"))


def head(title: str, policy: str) -> Markup:
    """Render the head of a page with the report's style and a content security policy."""
    return tag(
        "head",
        tag("meta", charset="utf-8"),
        tag("meta", name="viewport", content="width=device-width, initial-scale=1"),
        tag("meta", http_equiv="Content-Security-Policy", content=policy),
        tag("title", title),
        tag("style", _asset("style.css")),
    )


def page(record: RunData, *, scheme: Scheme = "", paper: bool = False) -> str:
    """Render the report. With `paper`, show only the verdict and charts, for an image."""
    word = tables.word_of(record.run)
    body = tag(
        "body",
        PATTERNS,
        tag("main", _over(record), *_body(record)),
        tag("div", id="tip", role="status"),
        tag("script", _asset("page.js")),
    )
    html = tag(
        "html",
        head(f"{word}: {tables.title_of(record)} ({record.name})", Markup(POLICY)),
        body,
        lang="en",
        data_scheme=scheme or None,
        data_verdict=word,
        class_="paper" if paper else None,
    )
    return f"<!doctype html>\n{html}\n"


def _over(record: RunData) -> Markup:
    return tag(
        "div",
        tag("span", tag("b", "quorate chaos"), f" · {record.name}"),
        tag("button", "light / dark", id="scheme", type="button"),
        class_="over",
    )


def _body(record: RunData) -> list[Markup]:
    cells = grid(record.end_s)
    recoveries = recovery.recoveries(record.calls, record.faults, record.end_s)
    services = outages.with_costs(record)
    example = first_example(record)
    marked = example.marked if example else ()
    worst = max(record.faults, key=lambda f: tables.longest_outage(f, services)[0], default=None)
    return [
        tables.banner(record),
        *([tables.expectation_list(record)] if tables.expectations_of(record.run) else []),
        tables.outage_tiles(services),
        *([sections.example_section(example)] if example else []),
        *([sections.outage_section(record, services, cells)] if services else []),
        tables.tiles(record),
        tag("div", tables.promise(record), tables.replay(record), class_="two screen"),
        sections.pace_section(record, cells),
        sections.latency_section(record, cells),
        sections.who_section(record, cells),
        sections.network_section(record, cells),
        tag("div", tables.fault_table(recoveries, services), class_="screen"),
        sections.workers_section(record, cells, marked, worst),
        tag("div", tables.verdict_list(record), class_="screen"),
        tables.environment(record),
    ]


def write_report(folder: Path) -> Path:
    """Write `report.html` atomically. Raises `FileNotFoundError` if the run folder is missing."""
    return save_page(read_folder(folder), folder)


def save_page(record: RunData, folder: Path) -> Path:
    """Like `write_report`, for a run that has been read already."""
    target = folder / REPORT
    write_atomically(target, page(record).encode(errors="replace"), is_report=True)
    return target
