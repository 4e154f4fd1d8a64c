"""Wakes the callers on one host that wait for the end of a job, or for their turn to take jobs.

Each applied entry says which queues it changed, so nothing here watches keys or polls. A job that
is offered to an absent waiter would wait until its take expires, so such waiters are withdrawn.

Invariant: only the host through which a standing take was sent delivers its offer, at most once.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import QuorateError, Stopped
from quorate.core.group.signals import Signal
from quorate.core.machine.jobs import job_commands
from quorate.core.machine.jobs.queue import TURN_S, Waiter
from quorate.core.structures.dicts import drop_oldest
from quorate.core.system.clock import NO_TIMER, Timer
from quorate.core.system.tasks import settle
from quorate.core.wire.relay import RELAY
from quorate.hosts.queues.worker_messages import Report, Turn, View
from quorate.hosts.queues.writes import Writes

if TYPE_CHECKING:
    from quorate.core.group.group import Group

DELIVERIES_KEPT_MAX: Final = 4096
"""For how many waiters a host remembers the last offer that it delivered."""
NEXT_WAITERS: Final = 8
"""The hosts of this many waiters at the front of a list ask to hear of each commit at once."""
LATE_COMMIT_S: Final = 30.0
"""How long a host checks for an absent waiter's take, which can commit after its call has ended."""


@dataclass(eq=False, slots=True)
class _Turn:
    asked: tuple[str, int, int]
    future: asyncio.Future[Turn]
    mark: Any = None
    timer: Timer = NO_TIMER

    def stop_timer(self) -> None:
        self.timer.cancel()
        self.timer = NO_TIMER


@dataclass(eq=False, repr=False)
class Waits:
    """The waiting callers of one host.

    `offered` is `Jobs.offered`, and `is_up` says whether this host can reach another.
    """

    _group: Group
    _writes: Writes
    _offered: Callable[[str, Waiter], list[View]]
    _is_up: Callable[[str], bool]

    def __post_init__(self) -> None:
        self._ends = Signal(self._group.own_loop.create_future)
        self._turns: dict[str, dict[_Turn, None]] = {}
        self._next: set[_Turn] = set()
        """The turns that one of the next entries may bring."""
        self._delivered: dict[int, int] = {}
        self._absences: dict[int, Timer] = {}
        """Waiter -> the timer that checks for its return, or that withdraws its take."""

    def __bool__(self) -> bool:
        """Return whether a caller must hear of the next commits at once."""
        return bool(self._ends.waiters or self._next)

    def end_of(self, queue: str, id_: str) -> Awaitable[object]:
        """Wait until a job may have ended, or the host stops."""
        return self._ends.wait(key=(queue, id_))

    def turn(self, queue: str, stage: int, waiter: int) -> asyncio.Future[Turn]:
        """Return a future for the next `Turn` of `waiter`. Raises `Stopped`."""
        self._group.check_running()
        self.on_present(waiter)
        turn = _Turn((queue, stage, waiter), self._group.own_loop.create_future())
        self._turns.setdefault(queue, {})[turn] = None
        turn.future.add_done_callback(lambda _: self._forget(turn))
        self._check(turn)
        return turn.future

    def _forget(self, turn: _Turn) -> None:
        turn.stop_timer()
        self._next.discard(turn)
        turns = self._turns[turn.asked[0]]
        del turns[turn]
        if not turns:
            del self._turns[turn.asked[0]]
        if turn.future.cancelled() and not self._group.stopped:
            self._on_absent(*turn.asked)

    def _check(self, turn: _Turn) -> None:
        if turn.future.done():
            return
        if self._group.is_paused or self._group.stalled:  # a stalled host learns of jobs too late
            turn.stop_timer()
            self._on_absent(*turn.asked)
            return
        queue, stage, id_ = turn.asked
        waiters = self._group.machine.jobs.waiters(queue, stage)
        waiter = waiters.get(id_)
        is_next = waiter is None or id_ in islice(waiters, NEXT_WAITERS)
        (self._next.add if is_next else self._next.discard)(turn)
        if waiter and waiter.offered and self._claim(id_, waiter):
            turn.future.set_result(self._offered(queue, waiter) or job_commands.FIRST)
            return
        wait_s, mark = self._group.machine.jobs.turn(queue, stage, id_)
        has_moved = waiter and waiter.host not in ("", self._writes.host)  # with its client
        if wait_s == 0 or has_moved:
            turn.future.set_result(job_commands.FIRST)
        elif wait_s is None:
            turn.stop_timer()
        elif turn.timer is NO_TIMER or mark != turn.mark:
            turn.stop_timer()
            turn.mark = mark
            turn.timer = self._group.scheduler.call_later(wait_s, lambda: self._on_overdue(turn))

    def _on_overdue(self, turn: _Turn) -> None:
        """Jobs are ready, and those whose turn comes first have not taken any."""
        if not turn.future.done() and not self._group.stalled:
            turn.future.set_result(job_commands.OVERDUE)

    def _claim(self, id_: int, waiter: Waiter) -> bool:
        """Return whether this host has yet to deliver a waiter's offer, and count it as done."""
        is_new = self._delivered.pop(id_, None) != waiter.revision
        self._delivered[id_] = waiter.revision
        drop_oldest(self._delivered, DELIVERIES_KEPT_MAX)
        return is_new and waiter.host == self._writes.host

    def on_present(self, id_: int) -> None:
        """Note that a waiter has asked for jobs or for its turn."""
        if timer := self._absences.pop(id_, None):
            timer.cancel()

    def expect_waiter(self, queue: str, stage: int, id_: int, within_s: float) -> None:
        """Treat a waiter as absent unless it asks for jobs or for its turn in time."""

        def on_late(waited_s: float = within_s) -> None:
            del self._absences[id_]
            is_back = any(turn.asked[2] == id_ for turn in self._turns.get(queue, ()))
            if is_back or self._group.stopped:
                return
            self._on_absent(queue, stage, id_)
            if id_ not in self._absences and waited_s < LATE_COMMIT_S:
                later = self._group.scheduler.call_later
                self._absences[id_] = later(within_s, lambda: on_late(waited_s + within_s))

        self.on_present(id_)  # it has just asked, so an earlier deadline no longer applies
        self._absences[id_] = self._group.scheduler.call_later(within_s, on_late)

    def _on_absent(self, queue: str, stage: int, id_: int) -> None:
        """Withdraw a take that stands on this host, unless its waiter is back soon."""
        waiter = self._group.machine.jobs.waiters(queue, stage).get(id_)
        if waiter is None or waiter.host != self._writes.host:
            return
        if self._delivered.get(id_) != waiter.revision and id_ not in self._absences:
            later = self._group.scheduler.call_later
            self._absences[id_] = later(TURN_S, lambda: self._withdraw(queue, stage, id_))

    def withdraw_unreachable(self, queue: str) -> None:
        """Withdraw the takes of hosts that are down or have restarted. Call it before a put."""
        about = self._group.versions.about
        for id_, waiter in self._group.machine.jobs.waiters(queue, 0).items():
            if waiter.unfilled and waiter.host not in ("", self._writes.host):
                host, _, run_id = waiter.host.rpartition("/")
                if not self._is_up(host) or about(host).get(RELAY) != int(run_id):
                    self._withdraw(queue, 0, id_)

    def _withdraw(self, queue: str, stage: int, id_: int) -> None:
        """Remove a waiter from the list, and release an offer that this host has not delivered."""
        self.on_present(id_)
        if self._group.stopped:
            return
        if waiter := self._group.machine.jobs.waiters(queue, stage).get(id_):
            ids = waiter.offered if waiter.offered and self._claim(id_, waiter) else ()
            reports: list[Report] = [(job, waiter.revision, "release", None) for job in ids]
            take = job_commands.Take(stage, 0, 1, self._group.new_id(), waiter=id_)
            self._writes.post(queue, reports, take)

    def on_changed(self, changed: Mapping[str, Iterable[str]]) -> None:
        """Wake the callers for these queues, each with the IDs of the jobs that have ended."""
        for queue, ended in changed.items():
            for id_ in ended:
                self._ends.notify((queue, id_))
            for turn in self._turns.get(queue, ()):
                self._check(turn)

    def on_everything_changed(self) -> None:
        """Check all waits after a snapshot, and when a stall or a pause begins or ends."""
        changed: dict[str, list[str]] = {queue: [] for queue in self._turns}
        for queue, id_ in self._ends.waiters:
            changed.setdefault(queue, []).append(id_)
        self.on_changed(changed)

    def stop(self, failure: QuorateError | None) -> None:
        """End all waits. The group must stop in the same iteration of the event loop."""
        for turns in self._turns.values():
            for turn in turns:
                settle(turn.future, failure or Stopped("the host is stopped or stopping"))
        self.on_everything_changed()
