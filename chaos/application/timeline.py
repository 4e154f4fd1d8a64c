"""The application's calls and the injected faults of one test, in the order of virtual time."""

from collections.abc import Callable
from dataclasses import dataclass

from quorate.chaos.application.call_observer import Call

SHOWN_LINES_MAX = 80
NEARBY_LINES = 5
"""How many lines before and after a fault a shortened timeline shows."""
LAST_LINES = 15


@dataclass(slots=True)
class Entry:
    """A call, or a line of the simulator. `until_s` is when the call ended."""

    at_s: float
    what: Call | str
    until_s: float | None = None

    def __str__(self) -> str:
        call = self.what
        if isinstance(call, str):
            return f"{self.at_s:9.4f} {call}"
        outcome = call.outcome or "no answer"
        if self.until_s is not None and self.until_s - self.at_s >= 0.1:
            outcome += f" at {self.until_s:.4f}"
        source = f"  [{call.source}]" if call.source else ""
        return f"{self.at_s:9.4f}     {call.host or '?'}  {call.text} -> {outcome}{source}"


class Timeline:
    """Collects the entries of one test. `now` returns the virtual time in seconds."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self.entries: list[Entry] = []
        self.open: dict[Call, Entry] = {}
        """The calls in progress."""

    def note(self, *words: object) -> None:
        """Add a line of the simulator."""
        text = " ".join(map(str, words))
        if not text.endswith("are still on their way"):  # a detail of the simulated network
            self.entries.append(Entry(self._now(), text))

    def begin(self, call: Call) -> None:
        """Add a call."""
        self.open[call] = Entry(self._now(), call)
        self.entries.append(self.open[call])

    def end(self, call: Call) -> None:
        """Record when a call ended."""
        self.open.pop(call).until_s = self._now()

    def render(self, *, whole: bool = False) -> str:
        """Return the timeline. Unless `whole`, a long one keeps the faults and the end."""
        count = len(self.entries)
        shown = list(range(count))
        if not whole and count > SHOWN_LINES_MAX:
            kept = set(range(count - LAST_LINES, count))
            for at, entry in enumerate(self.entries):
                if isinstance(entry.what, str) and entry.what.startswith("nemesis:"):
                    kept.update(range(max(0, at - NEARBY_LINES), min(count, at + NEARBY_LINES + 1)))
                elif isinstance(entry.what, str):
                    if not entry.what.startswith("log:"):
                        kept.add(at)
                elif entry.what.error_class:
                    kept.add(at)
            kept.update([at + 1 for at in kept if at + 2 in kept])  # as short as its omission
            shown = sorted(kept)[-SHOWN_LINES_MAX:]
        lines: list[str] = []
        for before, at in zip([-1, *shown], shown, strict=False):
            if at - before > 1:
                lines.append(f"{'...':>9} {at - before - 1} omitted")
            lines.append(str(self.entries[at]))
        return "\n".join(lines)
