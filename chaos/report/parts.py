"""The building blocks of the report: figures, legends, tables and verdict icons.

Every figure requires a title and alternative text.
"""

import json
from collections.abc import Callable, Iterable, Sequence

from quorate.chaos.report.canvas import NARROW, WIDE
from quorate.chaos.report.markup import Markup, clip, join, tag, whole
from quorate.chaos.report.time_buckets import Grid

WORDS = ("held", "broken", "unknown", "invalid")
SIGNS = {
    "held": (
        tag("circle", cx=32, cy=32, r=29, class_="body"),
        tag("path", d="M19 33l9 9 18-20", class_="sign"),
    ),
    "broken": (
        tag("path", d="M20 3h24l17 17v24L44 61H20L3 44V20z", class_="body"),
        tag("path", d="M22 22l20 20M42 22L22 42", class_="sign"),
    ),
    "unknown": (
        tag("path", d="M32 2l30 30-30 30L2 32z", class_="body"),
        tag("path", d="M24 26c0-11 16-11 16 0 0 7-8 6-8 13", class_="sign"),
        tag("circle", cx=32, cy=47, r=3.2, class_="dot"),
    ),
    "invalid": (
        tag("path", d="M32 4l30 54H2z", class_="body"),
        tag("path", d="M32 24v16", class_="sign"),
        tag("circle", cx=32, cy=49, r=3.2, class_="dot"),
    ),
}
"""Each verdict has its own shape, so that it is recognizable without colour."""


def _pattern(name: str, size: int, ground: str, mark: Markup) -> Markup:
    tile = tag("rect", width=size, height=size, class_=ground)
    return tag(
        "pattern", tile, mark, id=name, width=size, height=size, patternUnits="userSpaceOnUse"
    )


PATTERNS = tag(
    "svg",
    tag(
        "defs",
        _pattern(
            "hatch",
            6,
            "hatchground",
            tag("path", d="M-1 5l2 2M-1 -1l8 8M5 -1l2 2", class_="hatchline"),
        ),
        _pattern("dots", 5, "dotground", tag("circle", cx=2.5, cy=2.5, r=1.3, class_="dot")),
        _pattern("weave", 6, "doubtground", tag("path", d="M0 0l6 6M6 0L0 6", class_="weave")),
    ),
    width=0,
    height=0,
    style="position:absolute",
    aria_hidden="true",
)


def sign(word: str) -> Markup:
    """Return the icon of a verdict."""
    parts = SIGNS.get(word, SIGNS["unknown"])
    return tag("svg", join(parts), viewBox="0 0 64 64", class_="glyph", aria_hidden="true")


def chip(word: str) -> Markup:
    marks = {"held": "✓", "broken": "✗", "unknown": "?", "invalid": "!"}
    shown = word if word in WORDS else "unknown"
    return tag("span", f"{marks[shown]} {word}", class_=f"chip t-{shown}")


def figure(
    name: str,
    title: str,
    alternative: str,
    draw: Callable[[int], Markup],
    *,
    legend: Markup | None = None,
    tips: tuple[Sequence[str], Grid] | None = None,
    below: Markup | None = None,
) -> Markup:
    """Render a chart in a wide and a narrow version. The style sheet shows one of them."""
    return tag(
        "figure",
        tag(
            "figcaption",
            tag("h2", title, id=f"{name}-title"),
            tag("p", alternative, id=f"{name}-alt", class_="alt"),
        ),
        legend or Markup(""),
        draw(WIDE),
        draw(NARROW),
        below or Markup(""),
        class_="card",
        id=name,
        data_tips=_tips(tips[0]) if tips else None,
        data_bucket=f"{tips[1].width_s:g}" if tips else None,
    )


def _tips(tips: Sequence[str]) -> Markup:
    """Encode tooltips as a JSON attribute, which must not be truncated."""
    return whole(json.dumps([clip(tip, 400) for tip in tips], ensure_ascii=False))


def legend(entries: Iterable[tuple[str, str]]) -> Markup:
    """Render a legend from pairs of a swatch's CSS class and its label."""
    items = [
        tag(
            "li",
            tag(
                "svg",
                tag("rect", x=0.5, y=0.5, width=17, height=11, rx=2, class_=style),
                viewBox="0 0 18 12",
                aria_hidden="true",
            ),
            text,
        )
        for style, text in entries
    ]
    return tag("ul", join(items), class_="legend")


def table(heads: Sequence[str], rows: Iterable[Sequence[str]], styles: Sequence[str]) -> Markup:
    """Render a table. `styles` has one CSS class per column, with `n` for numbers."""

    def line(name: str, cells: Sequence[str], scope: str | None = None) -> Markup:
        styled = zip(cells, styles, strict=True)
        return tag(
            "tr", (tag(name, text, class_=style or None, scope=scope) for text, style in styled)
        )

    body = (line("td", row) for row in rows)
    inner = tag("table", tag("thead", line("th", heads, "col")), tag("tbody", body))
    return tag("div", inner, class_="scroll", tabindex=0)


def folded(summary: str, *inside: Markup) -> Markup:
    return tag("details", tag("summary", summary), join(inside))
