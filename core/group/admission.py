"""Applies the admission rule to the commands that wait for the window, and orders their flows."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable
from typing import Any, Final

from quorate.core.admission import Admission, LineStatistics, ServiceTime
from quorate.core.errors import Overloaded
from quorate.core.group.pending import Pending
from quorate.core.group.send_window import QUEUEING_S
from quorate.core.machine import ops
from quorate.core.machine.request_ids import scope_of
from quorate.core.machine.write_batch import TOPICS

COMMAND_WORK_BYTES: Final = 1024
"""What a command costs apart from its size, for estimating waits."""
OPENING_MAX_S: Final = 2.0
"""A window may seem to open for ever while other hosts compete for the leader's links."""


def flow_of(command: tuple[Any, ...]) -> Hashable:
    """Return the namespace, topic, queue or agent of a command. The rest form one flow."""
    op = command[0]
    if op in (ops.ONCE, ops.WITH_UPLOADS):
        return flow_of(command[-1])
    if op == ops.TXN and not (command[2] or command[3]):
        return None
    if op in (ops.PUT, ops.PUT_STAMPED, ops.COMPARE_AND_SET, ops.DELETE, ops.DELETE_PREFIX):
        scope = scope_of(command)
        # A put adds a message to one topic. The other commands of all topics keep one order.
        return TOPICS if op != ops.PUT and scope.startswith("\0") else scope
    if op in (ops.JOBS_PUT, ops.JOB_RETRY, ops.JOB_CANCEL, ops.JOBS_RULES, ops.JOBS_PURGE):
        return ops.JOBS_PUT, command[1]
    if op in (ops.JOBS_EXCHANGE, ops.AGENT_COMMIT):
        return op, command[1]  # workers do not wait behind the producers of their queue
    return op if op == ops.PUT_CHUNK else None


class WriteBacklog:
    """Admits the commands that wait for the send window, and lets their flows take turns."""

    def __init__(self) -> None:
        self.statistics = LineStatistics()
        self.admission = Admission("the Raft group", self.statistics)
        self.longest: Hashable = None
        """The flow with the most waiting work at the last review."""
        self._service = ServiceTime()
        self._served_at = self._blocked_at = 0.0
        self.is_standing = False
        """Whether commands are waiting because the window is full."""

    def admit(self, pending: Pending, now: float) -> Overloaded | None:
        """Return the error for a command that would miss its deadline, or None."""
        unit_s = self._service.unit_s(now)
        if not unit_s:
            return None
        cost_s = unit_s * (pending.size_bytes + COMMAND_WORK_BYTES)
        return self.admission.admit(now, flow_of(pending.command), cost_s, pending.deadline)

    def is_moving(self, now: float) -> bool:
        """Return whether commands wait although the group is answering others."""
        return self.is_standing and self._service.unit_s(now) > 0

    def on_blocked(self, now: float) -> None:
        """Record that the window has no room for all waiting commands."""
        if not self.is_standing:
            self.is_standing, self._served_at, self._blocked_at = True, now, now

    def on_served(self, commands: int, size_bytes: int, now: float, *, is_opening: bool) -> None:
        """Record results that arrived while commands were waiting.

        Args:
            commands: How many commands were answered.
            size_bytes: Their total size.
            now: The monotonic time.
            is_opening: Whether the send window is still growing.
        """
        # While the window is opening, it limits the rate, and the group does not.
        if not is_opening or now > self._blocked_at + OPENING_MAX_S:
            self._service.observe(self._served_at, now, size_bytes + commands * COMMAND_WORK_BYTES)
        self._served_at = now

    def on_empty(self) -> None:
        """Record that nothing waits any more."""
        self.is_standing = False
        self.admission.on_empty()

    def review(
        self, waiting: Collection[Pending], inflight: int, inflight_bytes: int, now: float
    ) -> tuple[list[Pending], list[tuple[Pending, Overloaded]]]:
        """Put the waiting commands in fair order, and find those that would be late.

        Args:
            waiting: The commands that have not been sent.
            inflight: How many commands were sent and have no result yet.
            inflight_bytes: The bytes in flight, including those of abandoned commands.
            now: The monotonic time.

        Returns:
            All waiting commands in their new order, and those among them that must be refused,
            each with its error.
        """
        work: Counter[Hashable] = Counter()
        line: list[tuple[int, Pending, Hashable]] = []
        for pending in waiting:
            flow = flow_of(pending.command)
            line.append((work[flow], pending, flow))
            work[flow] += pending.size_bytes + COMMAND_WORK_BYTES
        line.sort(key=lambda entry: entry[0])  # start-time fair queueing; each flow keeps its order
        self.longest = work.most_common(1)[0][0]
        unit_s = self._service.unit_s(now)
        costs = (
            (pending, flow, unit_s * (pending.size_bytes + COMMAND_WORK_BYTES), pending.deadline)
            for _, pending, flow in line
        )
        # The last link and the disks add to a command's time, although they work in parallel.
        ahead_s = unit_s * (inflight_bytes + inflight * COMMAND_WORK_BYTES) + QUEUEING_S
        refused = self.admission.review(now, costs, ahead_s=ahead_s, is_proven=True)
        return [pending for _, pending, _ in line], refused
