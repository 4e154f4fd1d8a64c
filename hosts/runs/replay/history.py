"""Matches the requests of a body with the rows of earlier executions, and orders their results.

Each row says which result the body had received last when it asked. No later result is handed over
until that row has been asked for again, so a race ends as it did the first time. If changed code
never asks, the row is postponed: it is handed over out of order should the body ask after all.
"""

import heapq
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from quorate.hosts.runs.replay.requests import Request
from quorate.hosts.runs.rows import (
    AGAIN,
    BEGUN,
    FOREVER_MS,
    OWN,
    UNDONE,
    StepRow,
    kind_of,
    label,
    wait_of,
)

RACE_HINT: Final = "The order of real I/O is not recorded: move that I/O into steps"


def _asked_after(row: StepRow) -> int:
    return row.number - 1 if row.asked < 0 else row.asked


class History:
    """The rows of one run, from the point of view of one execution.

    Args:
        rows: All rows of the run, by name.
        version: The version of the agent's class.
        code: The fingerprint of the durable method.
    """

    def __init__(self, rows: Mapping[str, StepRow], version: int, code: int) -> None:
        self._version = version
        self.code = code
        self.retried = rows[AGAIN].number if AGAIN in rows else 0
        """Rows up to this number are from before the last `retry()`."""
        ordered = sorted((row.number, name) for name, row in rows.items() if kind_of(name))
        self.rows = {name: rows[name] for _, name in ordered}
        numbers = [number for number, _ in ordered[-1:]]
        numbers += [rows[BEGUN].number] if BEGUN in rows else []
        self._last = max(numbers, default=-1)
        """How far earlier executions got; -1 if none has started any work."""
        if AGAIN in rows and self._last <= self.retried:
            self._last = -1
        self.position = self.last_asked = 0
        """The highest number that was handed over; and what that was at the body's last request."""
        self.after_step = 0
        """What `position` was after the last result that is not of a plain call."""
        self.raced = any(row.raced for row in self.rows.values())
        """Whether real I/O ran beside other work of the body, in any execution."""
        self.unasked = dict(self.rows)
        self.missing: dict[str, StepRow] = {}
        """Rows that the body must ask for before it gets its next result."""
        ended = [name for name, row in self.rows.items() if row.ended]
        self._ahead = deque(ended)
        self._undone = {
            name.removeprefix(UNDONE): row.number
            for name, row in rows.items()
            if name.startswith(UNDONE)
        }
        """Steps that are done again after their undo, with the numbers that they had at first."""
        self._redoing: list[tuple[int, str, Request]] = []
        old = (row for row in reversed(self.rows.values()) if row.number <= self.retried)
        self._repeated = {row.before: row.number - 1 for row in old} | self._undone
        """If `retry()` repeats one of these steps, the rows after its number may depend on it."""
        self._repeating: list[tuple[int, Request]] = []
        self.deferred: set[Request] = set()
        """Receives that start only at their deadline, because `adopt` may still give them a row."""
        first = min(self._undone.values(), default=self.retried)
        self._floating = {name for name in ended if first < rows[name].number <= self.retried}
        """Results from before `retry()` that must not overtake those steps."""
        fixed = (name for name in ended if name not in self._floating)
        self._gates = deque(sorted(fixed, key=lambda name: _asked_after(self.rows[name])))
        self._waiting: dict[str, Request] = {}
        self._postponed: dict[str, StepRow] = {}
        self._late: list[tuple[int, str]] = []
        """A heap of postponed results that the body has asked for by now."""
        self._held: list[tuple[int, str]] = []
        """A heap of the floating results that are due."""
        self._places: dict[int, str] = {}
        self._paths = {row.path[0]: name for name, row in self.rows.items() if row.path}
        self.is_other_task: Callable[[int], bool] = lambda task_id: False
        """See `BodyScheduler.is_other_task`."""
        self._alike: dict[tuple[str, str, str, float | None], deque[str]] = {}
        self._waits: dict[tuple[str, str], dict[str, StepRow]] = {}
        self._after: dict[str, set[str]] = {}
        """Finished steps that the body must ask for again, by the step before them."""
        for name, row in self.rows.items():
            if kind_of(name) == "step":
                is_required = row.version >= version and row.before != OWN
                if is_required and (row.number > self.retried or row.code != code):
                    self._after.setdefault(row.before, set()).add(name)
            elif kind_of(name) != "cancel":
                self._places[row.place] = name
                key = *wait_of(name), row.before, row.seconds
                self._alike.setdefault(key, deque()).append(name)
                self._waits.setdefault(wait_of(name), {})[name] = row

    def is_strict(self, row: StepRow) -> bool:
        """Whether this very code wrote the row, so that it must take the same path again."""
        same = row.code == self.code and row.version >= self._version
        return same and row.number > self.retried

    @property
    def expects_results(self) -> bool:
        """Whether the body waits for a recorded result."""
        return any(not one.done() and one.kind != "cancel" for one in self._waiting.values())

    def requests(self) -> list[Request]:
        """Return the matched requests whose results were not handed over yet."""
        return list(self._waiting.values())

    # --- matching ---------------------------------------------------------------------------------

    def match(self, request: Request) -> None:
        """Give the request its row, if it has one: a step by name, a wait by its place."""
        if request.kind not in ("timer", "cancel"):
            self.last_asked = self.position
        name = request.name or self._row_of_wait(request)
        if name in self.unasked and self._was_clean_up(name, request):
            self._after.get(self.unasked.pop(name).before, set()).discard(name)
            self.missing.pop(name, None)
            self._postponed.pop(name, None)
            self._ahead = deque(other for other in self._ahead if other != name)
        elif name in self.unasked:
            self._bind(name, request)
        elif request.kind == "step" and name in self._repeated:
            self._repeating.append((self._repeated[name], request))
        if name in self._undone and name not in self._floating:
            heapq.heappush(self._redoing, (self._undone[name], name, request))

    def _row_at(self, place: int, path: list[int] | None) -> str:
        """Find the row of a wait by its place, or by its path if tasks have other IDs now."""
        name = self._places.get(place, "")
        row = self.rows.get(name)
        if path is None or (row is not None and not self._is_of_other_wait(name, row, path)):
            return name
        return self.row_on(path)

    def row_on(self, path: list[int]) -> str:
        """Return the name of the unasked row with this path, unless it is another task's."""
        name = self._paths.get(path[0], "")
        row = self.unasked.get(name)
        # The tasks of a library can shift paths, and so can a task that handled a retried failure.
        if row is None or row.asked > self.position or (row.cleanup and row.number <= self.retried):
            return ""
        return name if row.path and not self.is_other_task(row.path[1]) else ""

    def _is_of_other_wait(self, name: str, row: StepRow, path: list[int]) -> bool:
        """Whether a wait only has this row's place because `wait_for` has changed."""
        is_due = name in self.unasked and (self.raced or row.asked <= self.position)
        return not is_due and (row.path[0] != path[0] if row.path else self._lacks_path(name, row))

    def _lacks_path(self, name: str, row: StepRow) -> bool:
        """Whether only its duration and `asked` identify a wait that was recorded before 0.3.0.

        Without real I/O, the same code makes that wait after the same result again.
        """
        is_wait = kind_of(name) not in ("step", "cancel") and row.asked >= 0
        return is_wait and row.path is None and self.is_strict(row) and not self.raced

    def _row_of_wait(self, request: Request) -> str:
        """A wait's place shifts when code adds or removes tasks, so its duration counts too."""
        name = self._row_at(request.origin.place, request.origin.path)
        row = self.rows.get(name)
        if row is None or (row.seconds == request.seconds and name in self.unasked):
            return name
        is_overdue = request.seconds == 0 and name in self.unasked
        is_timeout = request.kind == "timer" and not request.is_sleep
        if row.code == self.code and (is_timeout or is_overdue):
            return name  # its duration is computed from the clock
        alike = self._alike.get((request.kind, request.of, row.before, request.seconds), deque())
        while alike and alike[0] not in self.unasked:
            alike.popleft()
        if alike:
            return alike[0]
        return name if row.code == self.code else ""  # or `adopt` decides, after the others

    def had_time_left(self, place: int, path: list[int], before: str) -> bool | None:
        """Return whether this timeout was set before its deadline, or None if that is not known."""
        row = self.unasked.get(self._row_at(place, path))
        if row is not None and row.code == self.code:
            return row.seconds != 0
        if not self._ahead and self.position > self._last:
            return None  # no earlier execution got here
        for name in self._alike.get(("timer", "", before, 0.0), ()):
            row = self.unasked.get(name)
            if row is not None and row.code != self.code and row.asked <= self.position:
                return None  # other code may have given this timeout another place
        return True  # a deadline that had passed would have left a row before any work or result

    def has_slept(self, place: int, path: list[int], sleep_id: int) -> bool:
        """Return whether this call of `asyncio.sleep` set a timer in an earlier execution."""
        row = self.unasked.get(self._row_at(place, path))
        return row is not None and row.checksum == sleep_id

    def _was_clean_up(self, name: str, request: Request) -> bool:
        """Whether a `finally` block did the step for a failure that `retry()` has overcome."""
        row = self.unasked[name]
        is_old = row.cleanup and row.number <= self.retried
        return is_old and request.kind == "step" and not request.origin.cleanup

    def _bind(self, name: str, request: Request) -> None:
        row = request.recorded = self.unasked.pop(name)
        request.name = name
        self.missing.pop(name, None)
        if request.kind == "step":
            self._after.get(row.before, set()).discard(name)
        elif request.kind != "cancel":
            del self._waits[wait_of(name)][name]
        if row.ended:
            self._waiting[name] = request
        if self._postponed.pop(name, None) is not None:
            heapq.heappush(self._held if name in self._floating else self._late, (row.number, name))

    def adopt(self, requests: Iterable[Request]) -> list[Request]:
        """Match waits whose place has changed with the code, or whose rows have no place.

        Returns:
            The requests that got the row of a result.
        """
        found: list[Request] = []
        self.deferred.clear()
        for request in requests if self.unasked else ():
            if request.recorded is not None:
                continue
            rows = self._waits.get((request.kind, request.of), {})
            name = next((name for name, row in rows.items() if self._fits(name, row, request)), "")
            if name and not self.missing and self._is_reserved(self.rows[name]):
                self.deferred.add(request)
            elif name:
                self._bind(name, request)
                found += [request] if self.rows[name].ended else []
        return found

    def _is_reserved(self, row: StepRow) -> bool:
        """Whether the task that took a message may ask for it after a step that is repeating."""
        running = (number for number, step in self._repeating if not step.done())
        return bool(row.mail) and any(number < row.number <= self.retried for number in running)

    def _fits(self, name: str, row: StepRow, request: Request) -> bool:
        timed = row.error is not None or 0 < row.until_ms < FOREVER_MS
        if timed and request.seconds is None:
            return False
        same_point = row.before == request.origin.before or row.version < self._version
        if self._lacks_path(name, row) and (name in self.missing or not row.ended):
            # Of several equal waits, those that are cancelled before the row's turn drop out.
            is_turn = name in self._postponed or not self._ahead
            return is_turn and (row.seconds, row.asked) == (request.seconds, request.origin.asked)
        if name not in self._postponed:
            reached = name in self.missing if row.ended else not self._ahead
            # `retry()` can move a wait to another task, where it keeps its duration.
            is_other = self.precedes_retry(row) and row.seconds != request.seconds
            return reached and same_point and not (self.is_strict(row) or is_other)
        if request.kind == "timer":
            return same_point and row.code != self.code
        # Otherwise its message would be lost.
        return same_point or bool(row.mail and not self.retried < row.number <= self.position)

    # --- handing over -----------------------------------------------------------------------------

    def take(self) -> tuple[Request, StepRow] | None:
        """Return the next recorded result, or None if there is none or rows are `missing`."""
        while not (overdue := self._overdue()):
            if not self._ahead:
                return None
            name = self._ahead[0]
            row = self.rows[name]
            floats = name in self._floating
            while (
                self._gates and _asked_after(self.rows[self._gates[0]]) < row.number and not floats
            ):
                gate = self._gates.popleft()
                if gate in self.unasked:
                    self.missing[gate] = self.rows[gate]
            if self.missing:
                return None
            self._ahead.popleft()
            if name in self.unasked:
                self._postponed[name] = row
                if self._lacks_path(name, row):  # `adopt` keeps it ahead of later results
                    self.missing[name] = row
                    return None
            elif floats:
                heapq.heappush(self._held, (row.number, name))
            else:
                return self._waiting.pop(name), row
        name = heapq.heappop(overdue)[1]
        return self._waiting.pop(name), self.rows[name]

    def _overdue(self) -> list[tuple[int, str]]:
        """Return the heap whose first result comes next. It is empty if there is none."""
        if not self._held or (self._late and self._late[0] < self._held[0]):
            return self._late
        while self._redoing and self._redoing[0][2].done():
            heapq.heappop(self._redoing)
        is_free = not self._redoing or self._redoing[0][0] > self._held[0][0]
        return self._held if is_free else self._late

    def postpone(self) -> None:
        """Go on without the missing rows."""
        self.missing.clear()

    # --- noticing another path --------------------------------------------------------------------

    def race_differs(self, request: Request) -> bool:
        """Whether the body asks for a recorded row after other winners of a race with real I/O."""
        row = request.recorded
        now = request.origin
        if row is None or not self.raced or not self.is_strict(row):
            return False
        other_args = bool(row.args and now.args) and row.args != now.args
        other_winners = row.race != now.race and (not row.winners or row.winners != now.winners)
        return other_winners or (other_args and row.io_order != now.io_order)

    def objection(self, new: Iterable[Request]) -> tuple[dict[str, StepRow], str] | None:
        """Return the unasked rows that forbid the body to go on, and the reason.

        Args:
            new: What the body has asked for that has no row.
        """
        hint = f". {RACE_HINT}" if self.raced else ""
        for request in new:
            if request.kind == "step" and (names := self._after.get(request.origin.before)):
                why = f"it has done {labels(sorted(names))} at this point, and the code asks for "
                return {name: self.rows[name] for name in names}, f"{why}{request.name!r} now{hint}"
        skipped = {
            name: row
            for name, row in (self.unasked.items() if self.raced else ())
            if row.ended and self.is_strict(row) and kind_of(name) in ("step", "receive")
            if row.before != OWN
        }
        if skipped:
            return (
                skipped,
                f"it has done {labels(skipped)}, which the same code leaves out now{hint}",
            )
        return None

    def not_reached(self) -> dict[str, StepRow]:
        """Return the rows which show that an earlier execution got further than this one."""
        return {
            name: row
            for name, row in self.unasked.items()
            if row.number > self.position and (row.ended or kind_of(name) != "timer")
        }

    @property
    def is_catching_up(self) -> bool:
        """Whether an earlier execution has recorded something after the body's present point."""
        return any(row.number > self.position for row in self.unasked.values())

    def has_passed(self, *, had_call: bool) -> bool:
        """Whether code without a call of `patched` may have gone past the body's present point.

        Args:
            had_call: Whether the code that last started work is known to have had that call.
        """
        if self.not_reached():
            return True
        # A step that was under way left no row, but nothing stopped that code from getting here.
        return self.position <= self._last and not had_call

    def precedes_retry(self, row: StepRow) -> bool:
        """Whether the same code wrote the row before `retry()`, which may change the path."""
        return row.number <= self.retried and row.code == self.code


def labels(names: Iterable[str]) -> str:
    """List the first of these rows for an error message."""
    return ", ".join(label(name) for name in list(names)[:5])[:300]
