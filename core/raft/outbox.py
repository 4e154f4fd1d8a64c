"""A PySyncObj transport that holds messages until the state that they reflect is on disk.

Each message is stamped with the journal's `term_seq`, and is released once `durable_seq` reaches
that stamp. Entries and acknowledgements need no further stamp, because a follower acknowledges, and
a leader counts, only entries on its own disk.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Literal

from pysyncobj.node import Node
from pysyncobj.transport import Transport

Message = dict[str, Any]
HELD_MESSAGES_MAX = 16_384
"""While the disk hangs, older messages are dropped, which Raft tolerates."""


class Outbox(Transport):
    """Queues the engine's messages for the driver to send."""

    def __init__(self) -> None:
        super().__init__(None, None, [])
        self._queue: deque[tuple[int, str, Message]] = deque(maxlen=HELD_MESSAGES_MAX)
        self._stamp: Callable[[], int] = lambda: 0

    def stamp_with(self, stamp: Callable[[], int]) -> None:
        self._stamp = stamp

    @property
    def ready(self) -> Literal[True]:
        return True

    def tryGetReady(self) -> None: ...

    def waitReady(self) -> None: ...

    def addNode(self, node: Node) -> None: ...

    def dropNode(self, node: Node) -> None: ...

    def destroy(self) -> None:
        self._queue.clear()

    def send(self, node: Node, message: Message) -> bool:
        self.post(str(node.id), message)  # pyright: ignore[reportUnknownArgumentType, reportUnknownMemberType]
        return True

    def post(self, peer: str, message: Message) -> None:
        """Queue `message` for `peer`."""
        self._queue.append((self._stamp(), peer, message))

    def take(self, durable_seq: int) -> list[tuple[str, Message]]:
        """Dequeue the messages that may be sent now, in order."""
        queue = self._queue
        taken: list[tuple[str, Message]] = []
        while queue and queue[0][0] <= durable_seq:
            _, peer, message = queue.popleft()
            taken.append((peer, message))
        return taken

    def clear(self) -> None:
        self._queue.clear()

    def __len__(self) -> int:
        return len(self._queue)
