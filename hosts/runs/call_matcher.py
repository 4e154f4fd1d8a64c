"""Finds the record of a body's call that names no `delivery`. No I/O.

A replay may take another path, after a deploy or an unrecorded read. So a call gets a record with
equal content, if the body has not left that record behind. A record with other content at the very
same place shows that the call's arguments have changed: see `HistoryPoint`.
"""

import sys
from collections import defaultdict
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from quorate.hosts.agents.model.argument_digests import digests_in
from quorate.hosts.runs.child_links import Link, link_of
from quorate.hosts.runs.rows import LINK, OWN, StepRow, kind_of

if TYPE_CHECKING:
    from quorate.hosts.runs.replay.history import History
    from quorate.hosts.runs.replay.scheduler import BodyScheduler

CALLS_MAX: Final = 10_000
BYTES_MAX: Final = 64 << 20
"""The limits on the plain calls that a journal records, and on their results."""


class HistoryPoint(NamedTuple):
    """When a call was made. Its name says in which task, and after how many calls like it."""

    after_step: int
    """See `History.after_step`."""
    after_result: int
    """See `History.position`."""
    code: int
    """See `StepRow.code`."""
    is_clean_up: bool


def _links(rows: Mapping[str, StepRow]) -> dict[str, tuple[Link, HistoryPoint]]:
    links = (link_of(row) for name, row in rows.items() if name.startswith(LINK))
    return {link.step: (link, HistoryPoint(*link.place)) for link in links if link and link.place}


class CallMatcher:
    """The plain calls of one execution of a body."""

    def __init__(
        self,
        history: History,
        scheduler: BodyScheduler,
        rows: Mapping[str, StepRow],
        retries: int,
        on_other_content: Callable[[str, Link, str], None],
    ) -> None:
        self._history = history
        self._scheduler = scheduler
        self._on_other_content = on_other_content
        self._retries = retries
        self._links = _links(rows)
        self._untaken: dict[str, dict[str, None]] = defaultdict(dict)
        """The names of the records that no call has got yet, by content and in their order."""
        for name, (link, _) in sorted(self._links.items(), key=lambda item: item[1][1]):
            self._untaken[link.content][name] = None
        self._taken: set[str] = set()
        self.result_bytes = 0

    def position(self, label: str) -> str:
        """Count a call with this label, and return a name that every replay gives it."""
        strand = self._scheduler.current
        error = sys.exception()
        handling = type(error).__name__ if error else strand and strand.cleans_up
        return f"{label}#{strand.lineage.path(f'{label} {handling}')[0] if strand else 0:015x}"

    def point(self) -> HistoryPoint:
        """Return the point that the calling task has reached."""
        history = self._history
        strand = self._scheduler.current
        is_clean_up = self._scheduler.is_handling() or bool(strand and strand.cleans_up)
        return HistoryPoint(history.after_step, history.position, history.code, is_clean_up)

    def name(self, label: str, content: str) -> tuple[str, Link | None]:
        """Return the name of the next call, and its link unless the journal cannot take it."""
        history = self._history
        place = self.point()
        name = self.position(label)
        name = self._with_content(name, content, place) or self._at_place(name, content, place)
        self._taken.add(name)
        if name in self._links:
            del self._untaken[self._links[name][0].content][name]
        elif name not in history.rows:
            is_full = len(self._taken) > CALLS_MAX or self.result_bytes >= BYTES_MAX
            if is_full or history.is_catching_up:
                return name, None
        return name, Link(
            name, content, self._retries, place=list(place), arguments=digests_in(content)
        )

    def _with_content(self, position: str, content: str, now: HistoryPoint) -> str:
        names = self._untaken.get(content, {})
        if position in names:
            return position
        for name in names:
            link, then = self._links[name]
            may_have_moved = link.retries < self._retries or then.code != now.code
            if may_have_moved or then.is_clean_up or then.after_step >= now.after_step:
                return name
        return ""

    def _at_place(self, name: str, content: str, now: HistoryPoint) -> str:
        while name in self._taken or name in self._links:
            if name not in self._taken:
                link, then = self._links[name]
                if link.retries == self._retries and then.after_step >= now.after_step:
                    self._on_other_content(name, link, content)
                    break
                if link.retries < self._retries and link.matches(content):
                    break
            name += "+"
        return name


def last_reads(rows: Mapping[str, StepRow], *, after_effects: bool = False) -> list[str]:
    """Return the asks without effect that follow the last step, sleep or receive.

    With `after_effects`, they must also follow the last plain call that had an effect. Otherwise a
    fresh result could lead to another call at its place, which would be taken for a repeat.
    """
    kept = [
        row.number
        for name, row in rows.items()
        if kind_of(name) in ("step", "sleep", "receive")
        if row.ended and row.before != OWN and not row.cleanup
    ]
    reads = {name: row.number for name, row in rows.items() if row.is_read}
    for name, (_, place) in _links(rows).items() if after_effects else ():
        if name not in reads and not place.is_clean_up:
            kept.append(place.after_result)
    last = max(kept, default=0)
    return [name for name, number in reads.items() if number > last]
