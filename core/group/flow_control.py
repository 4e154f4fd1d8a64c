"""Controls how many commands a host sends to the leader, and which of the others may wait.

The window holds about a quarter of a second of work, so a backlog forms on this host. There an
abandoned command can still be dropped, and the commands of different flows can take turns.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Hashable
from typing import Any, Final

from quorate.core.admission import Admission, LineStatistics, ServiceTime
from quorate.core.errors import Overloaded
from quorate.core.group.pending import Pending
from quorate.core.machine import ops

WINDOW_BYTES_MIN: Final = 128 * 1024
WINDOW_BATCHES, BATCH_BYTES_MIN = 8, 48 * 1024
QUEUEING_S: Final = 0.25
"""How long commands may queue on links and on the leader."""
LATENCY_RATIO: Final = 3
"""The window also covers this multiple of the latency, so that it can grow on slow disks."""
WINDOW_MAX_S: Final = 2.5
LATENCY_MAX_S: Final = 0.35
"""A latency may include the queues of other hosts, so windows could drive each other up."""
PIPELINE_COMMANDS: Final = 3.5
"""Large commands must be on both links and on the disks at the same time."""
LIGHT_LOAD_BYTES: Final = 16 * 1024
"""With at most this much in flight, a command's latency includes no queueing of this host."""
COMMAND_WORK_BYTES: Final = 1024
"""What a command costs apart from its size, for estimating waits."""


def flow_of(command: tuple[Any, ...]) -> Hashable:
    """Return the namespace, topic, queue or agent of a command. The rest form one flow."""
    op = command[0]
    if op in (ops.ONCE, ops.WITH_UPLOADS):
        return flow_of(command[-1])
    if op == ops.TXN:
        writes = command[2] or command[3]
        return writes[0][1] if writes else None
    if op == ops.PUT and command[1].startswith("quorate."):
        return command[1], command[2].rpartition("*")[0]  # such as the messages of one topic
    if op in (ops.PUT, ops.PUT_STAMPED, ops.COMPARE_AND_SET, ops.DELETE, ops.DELETE_PREFIX):
        return command[1]
    if op in (ops.JOBS_PUT, ops.JOBS_EXCHANGE, ops.AGENT_COMMIT):
        return op, command[1]  # workers do not wait behind the producers of their queue
    return op if op == ops.PUT_CHUNK else None


class Window:
    """The limit on the bytes in flight, which follows the measured throughput."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._latency_s = 0.0
        self.sync_s: Callable[[], float] = lambda: 0.0
        """The time of this host's log syncs, which reveals a slow disk under any load."""
        self._abandoned: deque[tuple[int, int]] = deque()
        self.size_bytes = min(WINDOW_BYTES_MIN, bytes_max)
        self.abandoned_bytes = 0
        """The commands that were sent and given up. They still occupy the links."""

    @property
    def batch_bytes(self) -> int:
        """The size of a batch. A window in one batch would use only one link at a time."""
        return max(self.size_bytes // WINDOW_BATCHES, BATCH_BYTES_MIN)

    def on_result(self, pending: Pending, now: float) -> bool:
        """Resize the window for a command that was applied. Return whether it is still opening."""
        if self._abandoned:
            self.on_passed(pending.sequence)
        latency_s, before = max(now - pending.sent_at, 1e-6), self.size_bytes
        if pending.ahead_bytes <= LIGHT_LOAD_BYTES or latency_s < self._latency_s:
            self._latency_s = min(latency_s, LATENCY_MAX_S)
        bytes_per_s = pending.ahead_bytes / latency_s  # Little's law
        size_bytes = bytes_per_s * (
            QUEUEING_S + LATENCY_RATIO * max(self._latency_s, self.sync_s())
        )
        size_bytes = max(size_bytes, PIPELINE_COMMANDS * pending.size_bytes)
        size_bytes = int(min(size_bytes, bytes_per_s * WINDOW_MAX_S))
        self.size_bytes = min(max(size_bytes, WINDOW_BYTES_MIN), self._bytes_max)
        return self.size_bytes > 2 * before

    def on_abandoned(self, pending: Pending) -> None:
        """Count a command until it or a later one is applied."""
        self._abandoned.append((pending.sequence, pending.size_bytes))
        self.abandoned_bytes += pending.size_bytes

    def on_passed(self, sequence: int) -> None:
        """Stop counting the abandoned commands up to one that was applied."""
        while self._abandoned and self._abandoned[0][0] <= sequence:
            self.abandoned_bytes -= self._abandoned.popleft()[1]

    def forget_abandoned(self) -> None:
        """Stop counting the abandoned commands, because the leader or the session has changed."""
        self._abandoned.clear()
        self.abandoned_bytes = 0


class WriteBacklog:
    """The admission and the fair order of the commands that wait for the window."""

    def __init__(self) -> None:
        self.statistics = LineStatistics()
        self.admission = Admission("the Raft group", self.statistics)
        self.longest: Hashable = None
        """The flow with the most waiting work at the last review."""
        self._service = ServiceTime()
        self._served_at = 0.0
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
            self.is_standing, self._served_at = True, now

    def on_served(self, commands: int, size_bytes: int, now: float, *, is_opening: bool) -> None:
        """Record results that arrived while commands were waiting."""
        if not is_opening:  # until then the window, and not the group, limits the rate
            self._service.observe(self._served_at, now, size_bytes + commands * COMMAND_WORK_BYTES)
        self._served_at = now

    def on_empty(self) -> None:
        """Record that nothing waits any more."""
        self.is_standing = False
        self.admission.on_empty()

    def review(
        self, waiting: Collection[Pending], inflight: int, inflight_bytes: int, now: float
    ) -> tuple[list[Pending], list[tuple[Pending, Overloaded]]]:
        """Return the commands in fair order, and those among them that must be refused."""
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
        ahead_s = unit_s * (inflight_bytes + inflight * COMMAND_WORK_BYTES)
        return [pending for _, pending, _ in line], self.admission.review(now, costs, ahead_s)
