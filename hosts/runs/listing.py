"""Reads pages of runs, a slice at a time, through the indexes of `index.py`."""

import asyncio
import math
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from quorate.core.calls.pagination import Page, PageBudget
from quorate.core.errors import LimitExceeded, NotFound, UsageError
from quorate.core.values.value_checks import check_text
from quorate.hosts.runs.child_links import described_children
from quorate.hosts.runs.index import (
    END_MS,
    SLICE_RUNS,
    TIME_DIGITS,
    Filter,
    RunIndex,
    current_status,
    entry_of,
    id_of,
    position_of,
)
from quorate.hosts.runs.rows import RUNS, STATUSES, RunRow, read_run, stored_run
from quorate.hosts.runs.run import Run, service_of
from quorate.hosts.runs.run_handle_service import RunHandleService, refresh_positions
from quorate.hosts.runs.sliced_pages import Slices, read_in_slices

if TYPE_CHECKING:
    from quorate.core.group.cluster_time import ClusterTime
    from quorate.core.group.group import Group

Order = Literal["id", "newest"]
STATUS_GROUPS: Final = {"": STATUSES, "open": ("waiting", "running", "suspended")}
FIELD_NAMES: Final = (
    "id agent method status started changed error suspended not_undone steps key queued error_type"
    " parent children warning age step attempts last_error"
)
"""The fields that a client receives with each run. They count towards the size of a page."""
POSITION_ROOM: Final = " " * 1100
"""Stands for the longest `step` and `last_error` of an open run in the size of a page."""
SLICE_STEPS: Final = 2000
"""The steps that are counted in one iteration of the event loop."""
RUN_STEPS: Final = 50
"""Describing a run costs about as much as counting this many steps."""
_CURSOR: Final = re.compile(f"n([0-9a-f]{{{TIME_DIGITS}}})((?:[0-9a-f]{{2}})+)")


class Query(NamedTuple):
    """The arguments of `Runs.list` that select and sort runs."""

    pattern: str = "*"
    status: str = ""
    agent: str = ""
    since: float | None = None
    until: float | None = None
    order: str = "id"

    def checked(self, after: str = "") -> Query:
        """Return the query if it and the cursor are valid. Raises `UsageError`."""
        for name, text in (("pattern=", self.pattern), ("agent=", self.agent)):
            check_text(text, name)
        if self.status not in (*STATUS_GROUPS, *STATUSES):
            raise UsageError(f"status={self.status!r}: use one of {', '.join(STATUSES)}, or open")
        if self.order not in ("id", "newest"):
            raise UsageError(f"order={self.order!r:.60}: use id or newest")
        _check_time("since", self.since)
        _check_time("until", self.until)
        self.start(after)
        return self

    def filter(self, time: ClusterTime) -> Filter:
        """Return the filter, with the times converted to cluster time."""

        def cluster_ms(seconds: float | None, default_ms: int) -> int:
            if seconds is None:
                return default_ms
            wall_ms = round(max(-END_MS, min(seconds * 1000, END_MS)), 2)  # exact for `started`
            return time.from_wall_ms(math.ceil(wall_ms))

        return Filter(
            STATUS_GROUPS.get(self.status, (self.status,)),
            self.agent,
            cluster_ms(self.since, 0),
            cluster_ms(self.until, END_MS),
            re.split(r"[*?\[]", self.pattern, maxsplit=1)[0],
        )

    def cursor(self, entry: str) -> str:
        """Return the `after` of the page that follows an entry of the index."""
        if self.order == "id":
            return id_of(entry)
        return f"n{entry[:TIME_DIGITS]}{id_of(entry).encode().hex()}"

    def start(self, cursor: str) -> str:
        """Return the ID or the position in time after which a page starts. Raises `UsageError`."""
        cursor = check_text(cursor or "", "after=")
        if not cursor or self.order == "id":
            return cursor
        if match := _CURSOR.fullmatch(cursor):
            with suppress(UnicodeDecodeError):
                return match[1] + bytes.fromhex(match[2]).decode()
        raise UsageError(
            f"after={cursor!r:.60} is not a cursor for order='newest': pass the `after` of the "
            "previous page"
        )


def _check_time(name: str, given: object) -> None:
    is_valid = type(given) is int or (isinstance(given, float) and math.isfinite(given))
    if given is not None and not is_valid:
        raise UsageError(f"{name}= must be a Unix timestamp in seconds, not {given!r:.60}")


@dataclass(eq=False, repr=False)
class Listing:
    """Reads the pages of one query."""

    _group: Group
    _index: RunIndex
    _query: Query

    async def read(self, cursor: str, limit: int) -> Page[Run[Any]]:
        """Read the page after `cursor`, and ask the hosts where its open runs stand."""
        page = await read_in_slices(self.page(cursor, limit))
        await refresh_positions(self._group, list(map(service_of, page)))
        return page

    def may_be_long(self) -> bool:
        """Return whether a page may need a search of many runs, or a new index of them."""
        is_search = re.search(r"[*?\[].", self._query.pattern)
        if self._query == Query() or (self._index.is_complete and not is_search):
            return False
        return len(self._group.machine.kv_range(ns=RUNS, limit=4 * SLICE_RUNS)) == 4 * SLICE_RUNS

    def page(self, cursor: str, limit: int) -> Slices[Run[Any]]:
        """Read the page after `cursor`, yielding after each slice of the work."""
        group = self._group
        query = self._query
        wanted = query.filter(group.time)
        after = query.start(cursor)
        newest = query.order != "id"
        # The store is itself an index by ID. Only the host's own loop may use the other indexes.
        is_filtered = wanted != Filter(prefix=wanted.prefix)
        is_indexed = newest or (is_filtered and group.own_loop.is_free())
        if newest:
            group.own_loop.check()
        found: list[Run[Any]] = []
        budget = PageBudget(limit)
        last = ""
        revision = group.machine.revision
        while True:
            if is_indexed:
                try:
                    yield from self._index.update(ended=wanted.includes_ended)
                except LimitExceeded:
                    if newest:
                        raise
                    is_indexed = False
                    continue
                entries = self._index.following(wanted, after, newest=newest)
            else:
                entries = self._stored(wanted.prefix, after)
            for entry in entries:
                if (run := self._matching(wanted, entry)) is None:
                    continue
                id_ = id_of(entry)
                own = id_, run.agent, run.method, run.error, run.suspended, run.key, FIELD_NAMES
                own += ("" if run.is_over else POSITION_ROOM,)
                fits = budget.take((*own, run.parent, described_children(group.machine, id_)))
                if fits:
                    found.append(Run(RunHandleService(group, id_)))
                    last = entry
                if not fits or len(found) == limit:
                    return Page(found, query.cursor(last), revision + 1)
            if len(entries) < SLICE_RUNS:
                return Page(found, None, revision + 1)
            after = position_of(entries[-1]) if newest else id_of(entries[-1])
            yield

    def _stored(self, prefix: str, after: str) -> list[str]:
        start = after + "\0" if after else ""
        rows = self._group.machine.kv_range(prefix=prefix, start=start, ns=RUNS, limit=SLICE_RUNS)
        return [entry_of(row.key, read_run(row.value)) for row in rows]

    def _matching(self, wanted: Filter, entry: str) -> RunRow | None:
        """Return the row of an entry's run, if that still exists and is wanted."""
        id_ = id_of(entry)
        if not wanted.admits(entry) or not fnmatchcase(id_, self._query.pattern):
            return None
        run = stored_run(self._group.machine, id_)
        if run is None or entry_of(id_, run) != entry:
            return None
        if self._query.status and current_status(self._group, id_, run) not in wanted.statuses:
            return None
        return run


async def describe_all(
    runs: Iterable[Run[Any]], budget: PageBudget | None = None
) -> tuple[list[dict[str, Any]], bool]:
    """Describe runs in slices, without those that are deleted meanwhile.

    Returns:
        The descriptions that fit into `budget`, and whether any did not.
    """
    rows: list[dict[str, Any]] = []
    work = 0
    for run in runs:
        with suppress(NotFound):
            row = run.describe()
            if budget is not None and not budget.take(row):
                return rows, True
            rows.append(row)
            work += RUN_STEPS + row["steps"]
        if work >= SLICE_STEPS:
            work = 0
            await asyncio.sleep(0)
    return rows, False
