"""The indexes of runs by status, start time, agent and ID, which a host derives in memory.

They are neither replicated nor stored, so they cover the runs that any release wrote. A host builds
them on first use, covers ended runs only once those are asked for, and drops them when unused.
Applying a log entry only notes which runs changed. All other work is done in slices.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final, NamedTuple

from quorate.core.errors import LimitExceeded
from quorate.core.machine.watches import changed_keys
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.core.values import codec
from quorate.hosts.runs.rows import (
    OVER,
    RUNS,
    STATUSES,
    RunRow,
    agent_and_id,
    open_key,
    page_of,
    status_of,
    stored_run,
)
from quorate.hosts.runs.sorted_entries import SortedEntries, Span

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.machine.machine import Machine

SLICE_RUNS: Final = 50
"""The runs that are read in one iteration of the event loop."""
SORTED_RUNS_MAX: Final = 2000
"""Up to this many runs are taken from the index that fits a filter, and sorted for the listing."""
INDEXED_RUNS_MAX: Final = 2_000_000
"""A run takes about 120 bytes. Beyond this many, only the open runs are indexed."""
UNUSED_S: Final = 3600.0
"""The indexes are dropped after this long without use."""
TIME_DIGITS: Final = 14
END_MS: Final = 16**TIME_DIGITS - 1


class Filter(NamedTuple):
    """Selects runs. The times are cluster times, with since_ms <= start < until_ms."""

    statuses: tuple[str, ...] = STATUSES
    agent: str = ""
    since_ms: int = 0
    until_ms: int = END_MS
    prefix: str = ""
    """The start of the ID."""

    @property
    def includes_ended(self) -> bool:
        return any(status in OVER for status in self.statuses)

    def admits(self, entry: str) -> bool:
        """Return whether an entry passes all parts of the filter but the status."""
        return (
            entry.startswith(self.prefix, TIME_DIGITS)
            and (not self.agent or entry.partition("*")[2] == self.agent)
            and self.since_ms <= int(entry[:TIME_DIGITS], 16) < self.until_ms
        )


def _digits(ms: int) -> str:
    return f"{min(max(0, ms), END_MS):0{TIME_DIGITS}x}"


def entry_of(id_: str, run: RunRow) -> str:
    """Return the one string that represents a run in all indexes: start time, ID, star, agent."""
    return f"{_digits(run.at_ms)}{id_}*{run.agent}"


def id_of(entry: str) -> str:
    return entry[TIME_DIGITS : entry.index("*")]


def position_of(entry: str) -> str:
    """Return the key of an entry in the order of time."""
    return entry[: entry.index("*")]


def _agent_key(entry: str) -> str:
    position, _, agent = entry.partition("*")
    return f"{agent}*{position}"


def due_of(machine: Machine, id_: str, run: RunRow) -> int:
    """Return the time at which an open run goes on, or 0."""
    row = None if run.is_over else machine.kv_get(open_key(run.agent, id_), OPEN_RUNS)
    return 0 if row is None else codec.loads(row.value)


def current_status(group: Group, id_: str, run: RunRow) -> str:
    """Return the status that callers see. An open run that is not due yet is waiting."""
    return status_of(run, waits=due_of(group.machine, id_, run) > group.time.now_ms())


class _Orders:
    """The runs that have one status."""

    def __init__(self) -> None:
        self.by_id = SortedEntries(id_of)
        self.by_time = SortedEntries(position_of)
        self.by_agent = SortedEntries(_agent_key)
        self.all = self.by_id, self.by_time, self.by_agent

    def timed(self, wanted: Filter, before: str = "") -> tuple[SortedEntries, Span]:
        """Return where the runs of the filter's agent and times are, up to a position."""
        start = _digits(wanted.since_ms)
        stop = _digits(wanted.until_ms)
        stop = min(stop, before or stop)
        if wanted.agent:
            return self.by_agent, (f"{wanted.agent}*{start}", f"{wanted.agent}*{stop}")
        return self.by_time, (start, stop)

    def named(self, wanted: Filter, after: str = "") -> tuple[SortedEntries, Span]:
        """Return where the runs with the filter's prefix are, after an ID."""
        start = max(wanted.prefix, after + "\0" if after else "")
        return self.by_id, (start, wanted.prefix + "\U0010ffff")  # no ID has this character


class RunIndex:
    """The indexes of one host. Exhaust `update` before each query."""

    def __init__(self, group: Group) -> None:
        self._group = group
        self._used_at: float | None = None
        """None while the indexes are not in use."""
        self._is_refreshing = False
        self._refreshed = 0
        """How many runs have left `_changed`."""
        self._full_until = float("-inf")
        """There were too many runs, so ended ones are not indexed again before this time."""
        self._clear()

    def _clear(self) -> None:
        self._orders = {status: _Orders() for status in STATUSES}
        self._size = 0
        self._changed: OrderedDict[str, None] = OrderedDict()
        self._covers_ended = False
        self._build_from: str | None = ""
        """The key at which the build continues; None if it is complete."""
        self._due: dict[str, str] = {}
        """Open runs that have a time -> their entry in `_by_due`: that time and the ID."""
        self._by_due = SortedEntries(str)
        self._waiting_from = ""
        """The entries of `_by_due` from this one on count as waiting."""

    # --- events -----------------------------------------------------------------------------------

    def on_applied(self) -> None:
        """Note the runs that the last log entry changed."""
        if self._used_at is None:
            return
        events = self._group.machine.entry_events
        for key in (*changed_keys(events, RUNS), *changed_keys(events, OPEN_RUNS)):
            self._changed[key.rpartition("*")[2]] = None

    def on_beat(self) -> None:
        """Catch up in the background, so that a query has little left to do."""
        if self._used_at is None:
            return
        if self._group.clock.monotonic() - self._used_at > UNUSED_S:
            self.stop()
        elif not self._is_refreshing:
            self._refresh(self._slices())

    def _refresh(self, slices: Iterator[bool]) -> None:
        self._is_refreshing = self._used_at is not None and next(slices, False)
        if self._is_refreshing:
            self._group.scheduler.call_soon(lambda: self._refresh(slices))

    def stop(self) -> None:
        """Drop the indexes, as is needed after a snapshot. The next use builds them again."""
        self._used_at = None
        self._clear()

    # --- keeping up -------------------------------------------------------------------------------

    @property
    def is_complete(self) -> bool:
        return self._covers_ended and self._build_from is None

    def update(self, *, ended: bool) -> Iterator[None]:
        """Take in all that this host has applied, yielding after each slice of the work.

        Args:
            ended: Whether ended runs are needed too.

        Raises:
            LimitExceeded: They are needed, and there are more than `INDEXED_RUNS_MAX` runs.
        """
        slices = self._slices()
        while True:
            self._used_at = self._group.clock.monotonic()
            if ended and self._used_at < self._full_until:
                raise LimitExceeded(
                    f"the cluster stores more than {INDEXED_RUNS_MAX} runs, which is too many to "
                    "count or to sort by time: list them by ID, or only those that have not ended"
                )
            if ended and not self._covers_ended:
                self._covers_ended = True
                self._build_from = ""
            if not next(slices, False):
                return
            yield

    def _slices(self) -> Iterator[bool]:
        """Do a slice of work for each item. Changes that arrive meanwhile are left for later."""
        goal = self._refreshed + len(self._changed)
        work = 0
        while True:
            if self._covers_ended and self._size > INDEXED_RUNS_MAX:
                self._clear()
                self._full_until = self._group.clock.monotonic() + UNUSED_S
                work = SLICE_RUNS
            elif self._build_from is not None:
                work += self._build(self._build_from)
            elif self._refreshed < goal and self._changed:
                id_, _ = self._changed.popitem(last=False)
                self._refreshed += 1
                self._file(id_)
                work += 1
            elif self._follow_time() == SLICE_RUNS:
                work = SLICE_RUNS
            else:
                return
            if work >= SLICE_RUNS:
                work = 0
                yield True

    def _build(self, start: str) -> int:
        """Take in the next stored runs, and return their number."""
        if not self._due:
            self._waiting_from = _digits(self._group.time.now_ms() + 1)
        namespace = RUNS if self._covers_ended else OPEN_RUNS
        page, self._build_from = page_of(self._group.machine, namespace, start, SLICE_RUNS)
        for row in page:
            self._file(row.key if self._covers_ended else agent_and_id(row.key)[1])
        return len(page)

    def _file(self, id_: str) -> None:
        """Make the indexes agree with the stored rows of a run. Only this changes `_orders`."""
        machine = self._group.machine
        for orders in self._orders.values():
            if (entry := orders.by_id.get(id_)) is not None:
                for order in orders.all:
                    order.remove(entry)
                self._size -= 1
                break
        if (entry := self._due.pop(id_, None)) is not None:
            self._by_due.remove(entry)
        run = stored_run(machine, id_)
        if run is None or (run.is_over and not self._covers_ended):
            return
        entry = entry_of(id_, run)
        due_ms = due_of(machine, id_, run)
        waits = False
        if due_ms:
            due = self._due[id_] = _digits(due_ms) + id_
            self._by_due.add(due)
            waits = due >= self._waiting_from
        for order in self._orders[status_of(run, waits=waits)].all:
            order.add(entry)
        self._size += 1

    def _follow_time(self) -> int:
        """Refile some runs whose time has come, or is ahead again. Return their number."""
        old = self._waiting_from
        new = _digits(self._group.time.now_ms() + 1)
        passed = self._by_due.take((min(old, new), max(old, new)), SLICE_RUNS, reverse=new < old)
        if len(passed) == SLICE_RUNS:
            new = passed[-1] if new < old else passed[-1] + "\0"
        self._waiting_from = new
        for due in passed:
            self._file(due[TIME_DIGITS:])
        return len(passed)

    # --- queries ----------------------------------------------------------------------------------

    def count(self, wanted: Filter) -> dict[str, int]:
        """Count the runs of each status. The filter's prefix is ignored."""
        places = ((status, self._orders[status].timed(wanted)) for status in wanted.statuses)
        return {status: order.count(span) for status, (order, span) in places}

    def following(self, wanted: Filter, after: str, *, newest: bool) -> list[str]:
        """Return the next entries that may pass the filter; fewer than `SLICE_RUNS` at the end.

        Args:
            wanted: The caller must still check each entry with `admits`.
            after: The ID, or with `newest` the position, of the last entry; "" at the start.
            newest: Whether the order is by start time, backwards, instead of by ID.
        """
        orders = [self._orders[status] for status in wanted.statuses]
        timed = [one.timed(wanted, after if newest else "") for one in orders]
        named = [one.named(wanted, "" if newest else after) for one in orders]
        ordered, other = (timed, named) if newest else (named, timed)
        key: Callable[[str], str] = position_of if newest else id_of
        if _size(other) <= min(SORTED_RUNS_MAX, _size(ordered) - 1):
            found = [one for order, span in other for one in order.take(span, SORTED_RUNS_MAX)]
            if after:
                found = [one for one in found if (key(one) < after if newest else key(one) > after)]
        else:
            parts = (order.take(span, SLICE_RUNS, reverse=newest) for order, span in ordered)
            found = [one for part in parts for one in part]
        return sorted(found, key=key, reverse=newest)[:SLICE_RUNS]


def _size(places: list[tuple[SortedEntries, Span]]) -> int:
    return sum(order.count(span) for order, span in places)
