"""Limits the bytes that a host has in flight to the leader.

The window holds about a quarter of a second of work, so a backlog forms on this host. There an
abandoned command can still be dropped, and the commands of different flows can take turns.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from quorate.core.group.pending import Pending

BYTES_PER_S_MIN: Final = 256 * 1024
"""The throughput that the window assumes until it has measured more."""
WINDOW_BATCHES, BATCH_BYTES_MIN = 8, 48 * 1024
QUEUEING_S: Final = 0.25
"""How long commands may queue on links and on the leader."""
LATENCY_RATIO: Final = 3
"""The window also covers this multiple of the latency, so that it can grow on slow disks."""
DECAY_RATIO: Final = 0.9
"""Neither one quick sync of a slow disk nor one small command must close the window."""
WINDOW_MAX_S: Final = 2.5
LATENCY_MAX_S: Final = 0.35
"""A latency may include the queues of other hosts, so windows could drive each other up."""
PIPELINE_COMMANDS, PIPELINE_S = 3.5, 1.25
"""Large commands must be on both links and on the disks at once, unless that takes too long."""
SHARE_COMMANDS: Final = 2.2
"""With only one command in flight, a host would lose its share to the others for good."""
LIGHT_LOAD_BYTES: Final = 16 * 1024
"""With at most this much in flight, a command's latency includes no queueing of this host."""


class SendWindow:
    """The limit on the bytes in flight, which follows the measured throughput."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._latency_s = self._sync_s = self._command_bytes = 0.0
        self.sync_s: Callable[[], float] = lambda: 0.0
        """The time of this host's log syncs, which reveals a slow disk under any load."""
        self._abandoned: deque[tuple[int, int]] = deque()
        self.size_bytes = min(int(BYTES_PER_S_MIN * QUEUEING_S), bytes_max)
        self.abandoned_bytes = 0
        """The commands that were sent and given up. They still occupy the links."""

    @property
    def batch_bytes(self) -> int:
        """The size of a batch. A window in one batch would use only one link at a time."""
        return max(self.size_bytes // WINDOW_BATCHES, BATCH_BYTES_MIN)

    def on_result(self, pending: Pending, now: float) -> None:
        """Resize the window for a command that was applied."""
        if self._abandoned:
            self.on_passed(pending.sequence)
        latency_s = max(now - pending.sent_at, 1e-6)
        if pending.ahead_bytes <= LIGHT_LOAD_BYTES or latency_s < self._latency_s:
            self._latency_s = min(latency_s, LATENCY_MAX_S)
        # Little's law. A small command may follow a large one that has nearly arrived.
        bytes_per_s = pending.ahead_bytes / max(latency_s, pending.ahead_s)
        self._sync_s = max(self.sync_s(), DECAY_RATIO * self._sync_s)
        base_s = max(self._latency_s, self._sync_s)
        window_s = min(QUEUEING_S + LATENCY_RATIO * base_s, WINDOW_MAX_S)
        self._command_bytes = max(pending.size_bytes, DECAY_RATIO * self._command_bytes)
        pipeline_bytes = min(PIPELINE_COMMANDS * self._command_bytes, bytes_per_s * PIPELINE_S)
        pipeline_bytes = max(pipeline_bytes, SHARE_COMMANDS * self._command_bytes)
        assumed_bytes = BYTES_PER_S_MIN * min(QUEUEING_S + LATENCY_RATIO * self._sync_s, window_s)
        size_bytes = max(bytes_per_s * window_s, assumed_bytes, pipeline_bytes)
        self.size_bytes = min(int(size_bytes), self._bytes_max)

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
