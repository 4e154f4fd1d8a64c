"""The demo's output on a terminal: a table of hosts that redraws itself. Imports rich."""

import asyncio
import time
from collections import deque
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import asynccontextmanager
from itertools import pairwise

from rich.console import Console, Group
from rich.live import Live
from rich.panel import Panel
from rich.table import Table
from rich.text import Text

from quorate.chaos.demo.view import FIGURE_LABELS, Row, Snapshot, View

FRAME_S = 0.125
LINES_MAX = 12
SPARKS = 60
BARS = " ▁▂▃▄▅▆▇█"
STYLES = {"up": "green", "killed": "bold red", "starting": "yellow"}
COLUMNS = ("HOST", "STATE", "ROLE", "TERM", "APPLIED", "LAG", "WRITES/S")
ERRORS = ("Error", "NoQuorum", "Partitioned", "StaleReplica", "NoLeader", "Timeout")


class LiveView(View):
    """Draws tables with rich, and shows the hosts and their throughput during the failover."""

    def __init__(self) -> None:
        super().__init__()
        self._console = Console()
        self._lines: deque[str] | None = None
        """The recent progress lines, while they are part of the live display."""

    def write(self, line: str = "") -> None:
        if self._lines is None:
            super().write(line)
        else:
            self._lines.append(line)

    @asynccontextmanager
    async def following(self, snapshot: Callable[[], Snapshot]) -> AsyncGenerator[None]:
        lines = self._lines = deque[str](maxlen=LINES_MAX)
        samples = deque[tuple[float, int]](maxlen=SPARKS + 1)

        def draw() -> None:
            throughput = Text(sparkline(samples), style="cyan")
            live.update(Group(host_table(snapshot()), throughput, *map(Text, lines)), refresh=True)

        async def redraw() -> None:
            while True:
                samples.append((time.monotonic(), snapshot().acked))
                draw()
                await asyncio.sleep(FRAME_S)

        with Live(console=self._console, auto_refresh=False) as live:
            drawing = asyncio.ensure_future(redraw())
            try:
                yield
            finally:
                drawing.cancel()
                draw()
                self._lines = None

    def figures(self, figures: dict[str, int]) -> None:
        held = figures["lost"] == 0 and figures["duplicated"] == 0
        style = "bold green" if held else "bold red"
        rows = Table.grid(padding=(0, 2))
        for name, value in figures.items():
            mark = style if name in ("lost", "duplicated") else ""
            rows.add_row(Text(str(value), style=mark, justify="right"), FIGURE_LABELS[name])
        title = "no write lost or applied twice" if held else "a guarantee was violated"
        self._console.print(Panel(rows, title=title, border_style=style, expand=False))

    def table(self, head: Row, rows: Sequence[Row]) -> None:
        table = Table()
        for column in head:
            table.add_column(column, overflow="fold")
        for first, *rest in rows:
            cells = [Text(cell, style="yellow" if cell.startswith(ERRORS) else "") for cell in rest]
            table.add_row(Text(first, style="bold"), *cells)
        self.write()
        self._console.print(table)


def host_table(snapshot: Snapshot) -> Table:
    """Return a table with one row for each host."""
    table = Table(title=f"quorate demo: {snapshot.acked} acknowledged writes")
    for column in COLUMNS:
        table.add_column(column, justify="left" if column in COLUMNS[:3] else "right")
    for row in snapshot.hosts:
        table.add_row(*row, style="bold" if "leader" in row else STYLES[row[1]])
    return table


def sparkline(samples: Sequence[tuple[float, int]]) -> str:
    """Draw the rate between each two samples of (time, total) as a bar."""
    rates = [(more - total) / (later - at) for (at, total), (later, more) in pairwise(samples)]
    top = max(rates, default=0.0)
    return "".join(BARS[round(rate / top * (len(BARS) - 1))] for rate in rates) if top else ""
