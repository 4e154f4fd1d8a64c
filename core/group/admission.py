"""Applies the admission rule to the commands that wait for the window, and orders their flows."""

from collections import Counter
from collections.abc import Collection, Hashable
from typing import Any, Final

from quorate.core.calls.admission import Admission, LineStatistics, Ticket
from quorate.core.group.pending import Pending
from quorate.core.machine import ops
from quorate.core.machine.request_ids import scope_of
from quorate.core.machine.write_batch import TOPICS

COMMAND_WORK_BYTES: Final = 1024
"""What a command costs apart from its size, when flows take turns."""
REORDER_S, REORDER_COMMAND_S = 0.1, 20e-6
"""A long line is reordered less often, so that this takes a small share of the processor."""


def flow_of(command: tuple[Any, ...]) -> Hashable:
    """Return the namespace, topic, queue or agent of a command. The rest form one flow."""
    op = command[0]
    if op in (ops.ONCE, ops.WITH_UPLOADS):
        return flow_of(command[-1])
    if op == ops.TXN:
        steps = *command[2], *command[3]
        return next((step[1] for step in steps if step[0] in ops.OF_KEYS), None)
    if op in ops.KEY_WRITES or op == ops.PUT_STAMPED:
        scope = scope_of(command)
        # A put adds a message to one topic. The other commands of all topics keep one order.
        return TOPICS if op != ops.PUT and scope.startswith("\0") else scope
    if op in (ops.JOBS_PUT, ops.JOB_RETRY, ops.JOB_CANCEL, ops.JOBS_RULES, ops.JOBS_PURGE):
        return ops.JOBS_PUT, command[1]
    if op in (ops.JOBS_EXCHANGE, ops.AGENT_COMMIT):
        return op, command[1]  # workers do not wait behind the producers of their queue
    return op if op == ops.PUT_CHUNK else None


def ticket_of(pending: Pending) -> Ticket:
    """Return the ticket of a command."""
    return Ticket(flow_of(pending.command), pending.called_at or 0.0, pending.deadline)


class WriteBacklog:
    """The state of the line in front of the send window."""

    def __init__(self) -> None:
        self.statistics = LineStatistics()
        self.admission = Admission("the Raft group", self.statistics, is_pipelined=True)
        self.longest: Hashable = None
        """The flow with the most waiting work at the last `reorder`."""
        self.reorder_at = self.served_at = 0.0
        self.is_standing = False
        """Whether commands are waiting because the window is full."""

    def on_empty(self) -> None:
        """Record that nothing waits any more."""
        self.is_standing, self.reorder_at = False, 0.0
        self.admission.on_empty(self.served_at)

    def reorder(self, waiting: Collection[Pending], now: float) -> list[Pending]:
        """Return the waiting commands in an order in which their flows take turns."""
        work: Counter[Hashable] = Counter()
        starts: dict[Pending, int] = {}
        for pending in waiting:
            flow = flow_of(pending.command)
            starts[pending] = work[flow]
            work[flow] += pending.size_bytes + COMMAND_WORK_BYTES
        self.longest = work.most_common(1)[0][0]
        self.reorder_at = now + max(REORDER_S, len(waiting) * REORDER_COMMAND_S)
        return sorted(waiting, key=starts.__getitem__)  # start-time fair queueing
