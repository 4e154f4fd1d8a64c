"""Wakes the callers on one host that wait for the end of a job, or for their turn to take jobs.

Each applied entry says which queues it changed, so nothing here watches keys or polls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from quorate.core.clock import Timer
from quorate.core.errors import QuorateError, Stopped
from quorate.core.machine import job_commands
from quorate.hosts.queues.offers import Offers
from quorate.hosts.queues.reports import Turn

if TYPE_CHECKING:
    from quorate.core.group.group import Group

AskTurn = Callable[[str, int, int], tuple[float | None, Any]]
"""(queue, stage, waiter) -> (seconds to wait or None, a mark that changes with every take). After
0 seconds, the second item is the `Turn` instead."""


@dataclass(eq=False, slots=True)
class _Turn:
    asked: tuple[str, int, int]
    future: asyncio.Future[Turn]
    mark: Any = None
    timer: Timer | None = None

    def stop_timer(self) -> None:
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None


class Waits:
    """The waiting callers of one host."""

    def __init__(self, group: Group, ask_turn: AskTurn, offers: Offers) -> None:
        self._group, self._ask_turn, self._offers = group, ask_turn, offers
        self._ends: dict[tuple[str, str], list[asyncio.Future[None]]] = {}
        self._turns: dict[str, dict[_Turn, None]] = {}

    def __bool__(self) -> bool:
        return bool(self._ends or self._turns)

    async def end_of(self, queue: str, id_: str) -> None:
        """Wait until a job may have ended, or the host stops."""
        mine, key = self._group.own_loop.create_future(), (queue, id_)
        waiting = self._ends.setdefault(key, [])
        waiting.append(mine)
        try:
            await mine
        except asyncio.CancelledError:
            waiting.remove(mine)
            if not waiting and self._ends.get(key) is waiting:
                del self._ends[key]
            raise

    def turn(self, queue: str, stage: int, waiter: int) -> asyncio.Future[Turn]:
        """Return a future for the next `Turn` of `waiter`. Raises `Stopped`."""
        self._group.check_running()
        self._offers.on_present(waiter)
        turn = _Turn((queue, stage, waiter), self._group.own_loop.create_future())
        self._check(turn)
        if not turn.future.done():
            self._turns.setdefault(queue, {})[turn] = None
            turn.future.add_done_callback(lambda _: self._forget(turn))
        return turn.future

    def _forget(self, turn: _Turn) -> None:
        turn.stop_timer()
        turns = self._turns[turn.asked[0]]
        del turns[turn]
        if not turns:
            del self._turns[turn.asked[0]]
        if turn.future.cancelled() and not self._group.stopped:
            self._offers.on_absent(*turn.asked)

    def _check(self, turn: _Turn) -> None:
        if turn.future.done():
            return
        if self._group.stalled:  # it would take jobs, and learn of them too late
            turn.stop_timer()
            return
        wait_s, mark = self._ask_turn(*turn.asked)
        if wait_s == 0:
            turn.future.set_result(mark)
        elif wait_s is None:
            turn.stop_timer()
        elif turn.timer is None or mark != turn.mark:
            turn.stop_timer()
            turn.mark = mark
            turn.timer = self._group.scheduler.call_later(wait_s, lambda: self._on_overdue(turn))

    def _on_overdue(self, turn: _Turn) -> None:
        """Jobs are ready, and those whose turn comes first have not taken any."""
        if not turn.future.done() and not self._group.stalled:
            turn.future.set_result(job_commands.OVERDUE)

    def on_changed(self, changed: Mapping[str, Iterable[str]]) -> None:
        """Wake the callers for these queues, each with the IDs of the jobs that have ended."""
        for queue, ended in changed.items():
            for id_ in ended:
                for waiter in self._ends.pop((queue, id_), ()):
                    if not waiter.done():
                        waiter.set_result(None)
            for turn in self._turns.get(queue, ()):
                self._check(turn)

    def on_everything_changed(self) -> None:
        changed: dict[str, list[str]] = {queue: [] for queue in self._turns}
        for queue, id_ in self._ends:
            changed.setdefault(queue, []).append(id_)
        self.on_changed(changed)

    def on_stalled(self) -> None:
        if self._group.stalled:
            for turns in self._turns.values():
                for turn in turns:
                    self._offers.withdraw(*turn.asked)
        self.on_everything_changed()

    def stop(self, failure: QuorateError | None) -> None:
        for turns in self._turns.values():
            for turn in turns:
                if not turn.future.done():
                    turn.future.set_exception(failure or Stopped("the host is stopped or stopping"))
        self.on_everything_changed()
