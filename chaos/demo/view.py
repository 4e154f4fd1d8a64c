"""The demo's output as plain text. `terminal_view.py` extends it if rich is installed."""

import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import NamedTuple

from quorate.core.structures.text_table import table_lines

Row = Sequence[str]
FIGURE_LABELS = {
    "acked": "acknowledged writes",
    "lost": "lost",
    "duplicated": "applied twice",
    "failover_ms": "failover time, from the kill to the first acknowledged write (ms)",
    "writes_per_s": "acknowledged writes per second before the kill",
    "catch_up_ms": "catch-up time after the restart (ms)",
    "unknown": "writes with an unknown outcome (never counted as written)",
    "checked": "comparisons across three replicas",
}


class Guarantee(NamedTuple):
    """A guarantee and whether it held."""

    key: str
    """Its key in the `--json` output, which must not change."""
    label: str
    held: bool


class Snapshot(NamedTuple):
    """The state of the failover scenario at one moment."""

    acked: int
    hosts: list[Row]
    """ID, state, role, term, applied index, lag and writes per second."""


class View:
    """Prints progress lines, tables and results, unless `silent` is set."""

    def __init__(self, *, silent: bool = False) -> None:
        self._silent = silent
        self._began = time.monotonic()

    def write(self, line: str = "") -> None:
        if not self._silent:
            print(line, flush=True)

    def begin(self, text: str) -> None:
        """Announce a scenario, and restart the clock."""
        self._began = time.monotonic()
        self.echo(text)

    def echo(self, text: str) -> None:
        """Show a progress line, with the time since the scenario began."""
        self.write(f"{time.monotonic() - self._began:6.2f} s  {text}")

    def following(self, snapshot: Callable[[], Snapshot]) -> AbstractAsyncContextManager[None]:
        """Keep the state of the hosts on screen during the block. Plain text cannot do that."""
        return nullcontext()

    def figures(self, figures: dict[str, int]) -> None:
        """Show the results of the failover scenario."""
        for name, value in figures.items():
            self.write(f"{value:>12}  {FIGURE_LABELS[name]}")

    def table(self, head: Row, rows: Sequence[Row]) -> None:
        """Show a table after an empty line."""
        for line in ("", *table_lines([head, *rows], rule=True)):
            self.write(line)

    def guarantees(self, guarantees: Iterable[Guarantee], examples: Iterable[str] = ()) -> None:
        """Show whether each guarantee held, followed by examples of violations."""
        self.write()
        for guarantee in guarantees:
            self.write(f"{'kept' if guarantee.held else 'BROKEN':>12}  {guarantee.label}")
        for example in examples:
            self.write(f"{'':>12}  {example}")
