"""An index of each agent's lifecycle events, as far back as this host retains events.

The index is built on demand and reads each event once. Its rows expire together with the events.
"""

from collections import deque
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from quorate.core.values import codec

if TYPE_CHECKING:
    from quorate.core.group.group import Group

PAGE_EVENTS: Final = 1000

FIELDS: Final[tuple[str, ...]] = ("revision", "what", "epoch", "host", "why")
Row = tuple[Any, ...]
"""The values of `FIELDS`."""


class AgentHistory:
    """The lifecycle events of all agents, by name."""

    def __init__(self, group: Group) -> None:
        self._group = group
        self._rows: dict[str, deque[Row]] = {}
        self._next = 0
        """The first revision that was not read yet."""
        self._oldest = 0

    def of(self, name: str, limit: int | None) -> list[dict[str, Any]]:
        """Return the last `limit` events of one agent, oldest first."""
        self._read_on()
        rows = self._rows.get(name, deque[Row]())
        newest = [*islice(reversed(rows), limit)]
        return [dict(zip(FIELDS, row, strict=True)) for row in reversed(newest)]

    def _read_on(self) -> None:
        machine = self._group.machine
        oldest = machine.events_oldest_revision
        # a gap: start again from the oldest event
        if not oldest <= self._next <= machine.revision + 1:
            self._rows.clear()
            self._next = oldest
        while self._next <= machine.revision:
            events, self._next = machine.read_events(self._next, PAGE_EVENTS)
            for event in events:
                if event.kind.startswith("agent."):
                    what = event.kind.removeprefix("agent.")
                    host = str(codec.loads(event.value)) if event.value else ""
                    why = event.info.decode(errors="replace")
                    row = (event.revision, what, event.version, host, why)
                    self._rows.setdefault(event.key, deque()).append(row)
        if oldest != self._oldest:
            self._oldest = oldest
            self._forget(oldest)

    def _forget(self, oldest: int) -> None:
        for name, rows in list(self._rows.items()):
            while rows and rows[0][0] < oldest:
                rows.popleft()
            if not rows:
                del self._rows[name]
