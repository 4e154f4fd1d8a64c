"""Delivers the jobs that puts offer to standing takes, and withdraws the takes of absent waiters.

A job that is offered to an absent waiter costs no attempt, but waits until its take expires. A
withdrawal only avoids that delay, so it is sent once and nobody waits for it.

Invariant: only the host through which a take was sent delivers its offer, and at most once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final, cast

from quorate.core.clock import Timer
from quorate.core.errors import QuorateError
from quorate.core.machine import job_commands
from quorate.core.machine.job_queue import TURN_S, Waiter
from quorate.core.wire.relay import RELAY
from quorate.hosts.queues.reports import CALL_S, Report
from quorate.hosts.queues.writes import COMMAND_BYTES

if TYPE_CHECKING:
    from quorate.core.group.group import Group

DELIVERIES_KEPT_MAX: Final = 4096
"""For how many waiters a host remembers the last offer that it delivered."""


class Offers:
    """The standing takes, as one host sees them. `is_up` says whether it can reach another host."""

    def __init__(self, group: Group, is_up: Callable[[str], bool]) -> None:
        self._group, self._is_up = group, is_up
        self.host = f"{group.host_id}/{group.requests.run_id}"
        """Names this host in standing takes. It changes with each start."""
        self._delivered: dict[int, int] = {}
        self._absences: dict[int, Timer] = {}

    def claim(self, id_: int, waiter: Waiter) -> bool:
        """Return whether this host has an offer to deliver, and count it as delivered."""
        if waiter.host != self.host or self._delivered.get(id_) == waiter.revision:
            return False
        if waiter.offered:
            self._delivered.pop(id_, None)
            self._delivered[id_] = waiter.revision
            if len(self._delivered) > DELIVERIES_KEPT_MAX:
                del self._delivered[next(iter(self._delivered))]
        return bool(waiter.offered)

    def on_present(self, id_: int) -> None:
        """Note that a waiter has asked for jobs or for its turn."""
        if timer := self._absences.pop(id_, None):
            timer.cancel()

    def on_absent(self, queue: str, stage: int, id_: int) -> None:
        """Withdraw the take of a waiter that has stopped waiting, unless it is back soon."""
        waiter = self._group.machine.jobs.waiters(queue, stage).get(id_)
        if waiter and waiter.host == self.host and self._delivered.get(id_) != waiter.revision:
            self.on_present(id_)
            later = self._group.scheduler.call_later
            self._absences[id_] = later(TURN_S, lambda: self.withdraw(queue, stage, id_))

    def withdraw_unreachable(self, queue: str) -> None:
        """Withdraw the takes of hosts that are down or have restarted. Call it before a put."""
        about = self._group.versions.about
        for id_, waiter in self._group.machine.jobs.waiters(queue, 0).items():
            if waiter.host and waiter.host != self.host:
                host, _, run_id = waiter.host.rpartition("/")
                if not self._is_up(host) or about(host).get(RELAY) != int(run_id):
                    self.withdraw(queue, 0, id_)

    def withdraw(self, queue: str, stage: int, id_: int) -> None:
        """Remove a standing take, and release an offer that this host has not delivered."""
        group = self._group
        self.on_present(id_)
        waiter = group.machine.jobs.waiters(queue, stage).get(id_)
        if waiter is None or not waiter.host:
            return
        ids = waiter.offered if self.claim(id_, waiter) else ()
        reports: list[Report] = [(job, waiter.revision, "release", None) for job in ids]
        take = job_commands.Take(stage, 0, 1, group.new_id(), waiter=id_)
        command = job_commands.exchange(queue, group.time.now_ms(), reports, take)
        with suppress(QuorateError):
            sent = group.submitter.submit_nowait(command, COMMAND_BYTES * (1 + len(ids)), CALL_S)
            answer = cast("asyncio.Future[object]", sent.waiter)
            answer.add_done_callback(lambda _: answer.exception())
