"""Writes a report folder: Markdown for each result, PNG and SVG plots, and one HTML page.

A plot without data is skipped, and a message names it. The HTML file is self-contained.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from matplotlib.figure import Figure

from quorate.bench.plots import case_plots, style, tradeoff
from quorate.bench.plots.page import RenderedResult, page
from quorate.bench.report.blocks import Block, Heading, Prose, as_markdown
from quorate.bench.report.document import report
from quorate.bench.results_file import put_in_place

PAGE = "report.html"


class Picture(NamedTuple):
    """A plot. It requires the benchmark `needs`."""

    name: str
    title: str
    draw: Callable[[dict[str, Any]], Figure | None]
    needs: str


PICTURES = (
    Picture("tradeoff", "What each guarantee costs", tradeoff.picture, "tradeoffs"),
    Picture("overload", "Under overload", case_plots.overload, "overload"),
    Picture("times", "Recovery times", case_plots.failover, "failover"),
)


def write(results: dict[str, dict[str, Any]], folder: Path) -> list[str]:
    """Write the named results to `folder` and return lines to print. Raises `NotWritten`."""
    messages: list[str] = []
    shown: list[RenderedResult] = []
    for name, result in results.items():
        blocks = report(result)
        command = result.get("command", "")
        opening: list[Block] = [Heading(name, 1), Prose([f"Made by `{command}`."])]
        drawn: list[tuple[str, str]] = []
        missing: list[str] = []
        for picture in PICTURES:
            made = style.drawn(picture.draw, result["results"])
            if made is None:
                missing.append(f"{picture.title} (needs {picture.needs})")
                continue
            stem = f"{name}-{picture.name}"
            drawn.append((picture.title, save(made, folder, stem)))
            opening.append(Prose([f"![{picture.title}]({stem}.svg)"]))
            messages += [f"{folder / stem}.png, .svg: {picture.title}"]
        put_in_place(folder / f"{name}.md", as_markdown([*opening, *blocks]) + "\n")
        messages += [f"{folder / name}.md", *(f"{name} has nothing for: {one}" for one in missing)]
        shown.append(RenderedResult(name, result, blocks, drawn))
    put_in_place(folder / PAGE, page(shown))
    return [*messages, f"{folder / PAGE}"]


def save(made: Figure, folder: Path, stem: str) -> str:
    """Write a figure as PNG and as SVG, and return the SVG. Raises `NotWritten`."""
    svg = style.as_svg(made, stem)
    put_in_place(folder / f"{stem}.png", style.as_png(made))
    put_in_place(folder / f"{stem}.svg", svg)
    return svg
