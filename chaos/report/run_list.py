"""Renders the list of test runs, and the page that follows the latest one."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from quorate.chaos.report import tables, units
from quorate.chaos.report.markup import Markup, join, tag
from quorate.chaos.report.page import head
from quorate.chaos.report.parts import chip, table

POLICY = (
    "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; "
    "connect-src 'self'; frame-src 'self'"
)
WATCH = Markup("""
(function () {
  "use strict";
  var frame = document.querySelector("iframe"), before = null;
  function poll() {
    fetch("/state").then(function (answer) { return answer.json(); }).then(function (state) {
      var now = JSON.stringify(frame ? [state.latest, state.runs[0]] : state);
      if (before !== null && now !== before) {
        if (!frame) { location.reload(); return; }
        frame.src = "/runs/" + encodeURIComponent(state.latest) + "/";
      }
      before = now;
    }).catch(function () {});
  }
  setInterval(poll, 2000); poll();
})();
""")


@dataclass(frozen=True, slots=True)
class Run:
    """One line of the list."""

    name: str
    word: str
    """The verdict, `running`, or `unknown` for a killed run that has no `run.json`."""
    workload: str
    nemesis: str
    plant: str
    operations: int | None
    per_s: float | None
    seed: str


def run_of(name: str, run: Mapping[str, Any], *, running: bool = False) -> Run:
    """Summarize a run for the list. `run` is its `run.json`, or empty if there is none."""
    options = tables.options_of(run)
    operations, per_s = run.get("operations"), run.get("per_s")
    return Run(
        name,
        "running" if running and not run else tables.word_of(run),
        str(options.get("workload", "")),
        str(options.get("nemesis", "")),
        str(options.get("plant") or ""),
        operations if isinstance(operations, int) else None,
        float(per_s) if isinstance(per_s, int | float) else None,
        str(run.get("seed", options.get("seed", ""))),
    )


def index(runs: Sequence[Run], latest: str) -> str:
    """Render the list of all runs, newest first."""
    rows = [
        (
            chip(run.word),
            tag("a", run.name, href=f"/runs/{quote(run.name, safe='')}/"),
            run.workload,
            run.nemesis,
            run.plant,
            "" if run.operations is None else units.count(run.operations),
            "" if run.per_s is None else units.short(run.per_s),
            run.seed,
        )
        for run in runs
    ]
    heads = ("verdict", "run", "workload", "nemesis", "injected bug", "operations", "per s", "seed")
    styles = ("", "long", "wrap", "wrap", "wrap", "n", "n", "n")
    counted = ("held", "broken", "running")
    counts = {word: sum(run.word == word for run in runs) for word in counted}
    other = len(runs) - sum(counts.values())
    summary = f"{counts['held']} held, {counts['broken']} broken, {other} unknown or invalid"
    summary += f", {counts['running']} running." if counts["running"] else "."
    link = tag("p", tag("a", "Follow the latest run", href="/latest"), f" ({latest})")
    body = tag("section", table(heads, rows, styles), class_="card")
    empty = tag("p", "No run yet: quorate chaos run --workload register --nemesis isolate-leader")
    return _page(
        "runs",
        [
            tag("h1", units.many(len(runs), "run")),
            tag("p", summary, class_="soft"),
            *([link, body] if runs else [empty]),
        ],
    )


def follower(latest: str) -> str:
    """Render a page that shows the latest report and switches to each new one."""
    if not latest:
        return _page("latest", [tag("p", "No run yet. This page will show the first one.")])
    frame = tag(
        "iframe",
        src=f"/runs/{quote(latest, safe='')}/",
        title="The latest run",
        style="position:fixed;inset:0;width:100%;height:100%;border:0",
    )
    return _page("latest", [frame])


def _page(title: str, body: Sequence[Markup]) -> str:
    html = tag(
        "html",
        head(f"quorate chaos: {title}", POLICY),
        tag("body", tag("main", join(body)), tag("script", WATCH)),
        lang="en",
    )
    return f"<!doctype html>\n{html}\n"
