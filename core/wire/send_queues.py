"""The send queues of one link: bounded priority lanes.

URGENT is sent first. The others take turns, except that BULK waits until CALLS is empty, because
agents use both. Each lane keeps its order. A long message is chunked as it is sent, so an
urgent message waits for one chunk at most.
"""

from collections import deque
from dataclasses import dataclass
from typing import Final

from quorate.core.errors import LimitExceeded
from quorate.core.wire.frames import HEADER, HEADER_BYTES, Kind, chunk_frame
from quorate.core.wire.limits import Lane, WireLimits

CONTROL_FRAMES_MAX: Final = 64
OVERHEAD_BYTES: Final = 64
"""The overhead counted for each queued message, so that many tiny ones also reach the limits."""
_ORDER_AFTER: Final[dict[int, tuple[int, ...]]] = {
    lane: tuple(map(int, (Lane.URGENT, *order)))
    for lane, order in (
        (Lane.NORMAL, (Lane.CALLS, Lane.BULK, Lane.UPDATES, Lane.NORMAL)),
        (Lane.CALLS, (Lane.UPDATES, Lane.NORMAL, Lane.CALLS, Lane.BULK)),
        (Lane.BULK, (Lane.UPDATES, Lane.NORMAL, Lane.CALLS, Lane.BULK)),
        (Lane.UPDATES, (Lane.NORMAL, Lane.CALLS, Lane.BULK, Lane.UPDATES)),
    )
}
"""The order of the lanes after one of them has had its turn."""
_URGENT_ONLY: Final = (int(Lane.URGENT),)
_MESSAGE: Final = int(Kind.MESSAGE)


@dataclass(eq=False, repr=False, slots=True)
class _ChunkedMessage:
    """A message being sent in chunks. `at` is the offset of the next chunk."""

    message_id: int
    payload: bytes
    at: int = 0


class SendQueues:
    """The outgoing queues of one link. Sizes are in bytes, and include `OVERHEAD_BYTES`."""

    def __init__(self, limits: WireLimits) -> None:
        self._limits = limits
        self._chunk_bytes = limits.chunk_bytes
        self._max = tuple(limits.queue_bytes_max(lane) for lane in Lane)
        self._queues = tuple(deque[bytes | _ChunkedMessage]() for _ in Lane)
        self._order = _ORDER_AFTER[Lane.UPDATES]
        self._control: deque[bytes] = deque()
        self._next_id = 0
        self.has_frames = False
        self._long_messages = [0] * len(Lane)
        self.queued_bytes = [0] * len(Lane)
        self.dropped_messages = [0] * len(Lane)
        self.refused_messages = [0] * len(Lane)

    def put(self, payload: bytes, lane: Lane) -> bool:
        """Queue an encoded message, or return False if its lane is full.

        Raises `LimitExceeded` if it exceeds `message_bytes_max`.
        """
        size = len(payload)
        cost = size + OVERHEAD_BYTES
        queued = self.queued_bytes
        if queued[lane] and queued[lane] + cost > self._max[lane]:
            self.refused_messages[lane] += 1
            return False
        if size > self._chunk_bytes:
            if size > self._limits.message_bytes_max:
                raise LimitExceeded(
                    f"a message of {size} bytes is over message_bytes_max "
                    f"({self._limits.message_bytes_max}): send it in parts"
                )
            self._next_id = (self._next_id + 1) & 0xFFFFFFFF
            self._queues[lane].append(_ChunkedMessage(self._next_id, payload))
            self._long_messages[lane] += 1
        else:
            self._queues[lane].append(HEADER.pack(size + 1, _MESSAGE) + payload)
        queued[lane] += cost
        self.has_frames = True
        return True

    def limit_chunks(self, size_bytes: int) -> None:
        """Use smaller chunks than usual from now on, because the link is slow."""
        self._chunk_bytes = min(size_bytes, self._limits.chunk_bytes)

    def put_control(self, whole_frame: bytes) -> None:
        """Queue a control frame ahead of all messages, or drop it if too many are queued."""
        if len(self._control) < CONTROL_FRAMES_MAX:
            self._control.append(whole_frame)
            self.has_frames = True

    def take(self, bytes_max: int, *, is_blocked: bool = False) -> list[bytes]:
        """Dequeue frames by priority.

        Args:
            bytes_max: About how many bytes to return at most. One frame may exceed it.
            is_blocked: Whether to take only control frames and urgent messages.

        Returns:
            The frames, in the order in which they must be written.
        """
        frames: list[bytes] = []
        control = self._control
        while control:
            frames.append(control.popleft())
        taken = 0
        queued = self.queued_bytes
        queues = self._queues
        for lane in _URGENT_ONLY if is_blocked else self._order:
            if not (queue := queues[lane]):
                continue
            if not self._long_messages[lane] and taken + queued[lane] <= bytes_max:
                frames.extend(queue)  # pyright: ignore[reportArgumentType]
                queue.clear()
                taken += queued[lane]
                queued[lane] = 0
                if not any(queues):
                    break
            while queue:
                head = queue[0]
                if type(head) is bytes:
                    queue.popleft()
                    size = len(head) - HEADER_BYTES + OVERHEAD_BYTES
                    frames.append(head)
                else:
                    assert isinstance(head, _ChunkedMessage)
                    piece = self._piece(head)
                    size = len(piece) - HEADER_BYTES - 5
                    frames.append(piece)
                    if head.at >= len(head.payload):
                        queue.popleft()
                        self._long_messages[lane] -= 1
                        size += OVERHEAD_BYTES
                queued[lane] -= size
                taken += size
                if taken >= bytes_max:
                    if lane != Lane.URGENT:
                        self._order = _ORDER_AFTER[lane]
                    self.has_frames = any(queues)
                    return frames
        self.has_frames = any(queues)
        return frames

    def clear(self) -> None:
        """Drop and count all queued messages, so that a reconnected link starts empty."""
        for lane, queue in enumerate(self._queues):
            self.dropped_messages[lane] += len(queue)
            queue.clear()
            self.queued_bytes[lane] = self._long_messages[lane] = 0
        self._control.clear()
        self.has_frames = False

    def _piece(self, long: _ChunkedMessage) -> bytes:
        start = long.at
        long.at = end = min(start + self._chunk_bytes, len(long.payload))
        piece = memoryview(long.payload)[start:end]
        return chunk_frame(long.message_id, piece, last=end == len(long.payload))
