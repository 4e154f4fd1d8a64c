"""A PySyncObj transport that holds messages until the state that they reflect is on disk.

Each message is stamped with the journal's `term_seq`, and is released once `durable_seq` reaches
that stamp. Entries and acknowledgements need no further stamp, because a follower acknowledges, and
a leader counts, only entries on its own disk.
"""

from collections import deque
from collections.abc import Callable

from quorate.core.raft.journal import Journal
from quorate.core.raft.messages import Message
from quorate.core.raft.pysyncobj_pin import Transport

HELD_MESSAGES_MAX = 16_384
"""While the disk hangs, older messages are dropped, which Raft tolerates."""


class Outbox(Transport):
    """Queues the node's messages for the driver to send."""

    def __init__(self, journal: Journal) -> None:
        super().__init__(None, None, [])
        self._journal = journal
        self.queue: deque[tuple[int, str, Message]] = deque(maxlen=HELD_MESSAGES_MAX)
        """(stamp, peer, message), the oldest first."""

    def post(self, peer: str, message: Message) -> None:
        """Queue `message` for `peer`."""
        self.queue.append((self._journal.term_seq, peer, message))

    def release(self, send: Callable[[str, Message], object]) -> None:
        """Pass the messages that may be sent now to `send`, in order."""
        queue = self.queue
        while queue and queue[0][0] <= self._journal.durable_seq:
            _, peer, message = queue.popleft()
            send(peer, message)
