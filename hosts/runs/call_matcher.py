"""Finds the record of a body's call that names no `delivery`. No I/O.

A replay may take another path, after a deploy or an unrecorded read. So a call gets a record with
equal content, if the body has not left that record behind. A record with other content at the very
same place shows that the call's arguments have changed: see `HistoryPoint`.
"""

import sys
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from quorate.core.errors import Unavailable
from quorate.hosts.agents.model.argument_digests import digests_in
from quorate.hosts.agents.model.envelope import error_of
from quorate.hosts.runs.child_links import LISTING, VALUE_READ, Link, link_of
from quorate.hosts.runs.rows import LINK, OWN, StepRow, kind_of

if TYPE_CHECKING:
    from quorate.hosts.runs.replay.history import History
    from quorate.hosts.runs.replay.scheduler import BodyScheduler

CALLS_MAX: Final = 10_000
BYTES_MAX: Final = 64 << 20
"""The limits on the plain calls that a journal records, and on their results.

Reads other than listings have the same limits of their own, so that polling crowds out no write.
"""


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
        self.read_bytes = 0
        """The part of `result_bytes` that belongs to `name_read`."""
        self._reads = 0
        self.on_full: Callable[[], object] = lambda: None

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
        size_bytes = self.result_bytes - self.read_bytes
        if name in self._links:
            del self._untaken[self._links[name][0].content][name]
        elif name not in history.rows and not self._has_room(len(self._taken), size_bytes):
            return name, None
        return name, Link(
            name, content, self._retries, place=list(place), arguments=digests_in(content)
        )

    def name_read(self, label: str, *, may_be_new: bool) -> tuple[str, Link] | None:
        """Return the name and the link of the next read, unless the journal cannot take it.

        Equal reads are common, so one that an earlier execution has not recorded must not get the
        record of a later one.
        """
        place = self.point()
        label = f"{VALUE_READ} {label}"
        name = self.position(label)
        untaken = self._untaken.get(label, {})
        then = self._links[name][1] if name in untaken else None
        if then is None or (then.code != place.code and then.after_result > place.after_result):
            point = place.after_result
            alike = (one for one in untaken if self._links[one][1].after_result == point)
            name = next(alike, "") or self._free(name)
        if name in untaken:
            del untaken[name]
        elif name not in self._history.rows and not (
            may_be_new and self._has_room(self._reads + 1, self.read_bytes)
        ):
            return None
        self._reads += 1
        return name, Link(name, label, self._retries, place=list(place))

    def _free(self, name: str) -> str:
        while name in self._links:
            name += "+"
        return name

    def _has_room(self, calls: int, size_bytes: int) -> bool:
        """Return whether the journal can take a call that has no record, and report a full one."""
        if calls > CALLS_MAX or size_bytes >= BYTES_MAX:
            self.on_full()
            return False
        return not self._history.is_catching_up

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


def last_reads(rows: Mapping[str, StepRow], dropped: Collection[str] = ()) -> list[str]:
    """Return the reads that follow the last step, sleep, receive and plain call with an effect.

    A fresh result of an earlier read could show that call's own effect, or lead to another call at
    its place. `dropped` has the rows that are being deleted.
    """
    kept = {name: row for name, row in rows.items() if name not in dropped}
    points = [
        row.number
        for name, row in kept.items()
        if kind_of(name) in ("step", "sleep", "receive")
        if row.ended and row.before != OWN and not row.cleanup
    ]
    for name, (link, place) in _links(rows).items():
        if not place.is_clean_up and _has_effect(link, rows.get(name), is_kept=name in kept):
            points.append(place.after_result)
    last = max(points, default=0)
    return [name for name, row in kept.items() if row.is_read and row.number > last]


def _has_effect(link: Link, row: StepRow | None, *, is_kept: bool) -> bool:
    """Return whether a plain call may have had an effect that the run does not mean to repeat."""
    if row is None:  # a tell, or a call that was cancelled or dropped
        return link.kind not in (VALUE_READ, LISTING)
    if row.is_read or is_kept:
        return not row.is_read
    error = row.error and error_of(row.error)
    return isinstance(error, Unavailable) and error.outcome != "not_applied"
