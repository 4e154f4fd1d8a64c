"""Serves rescans: requests from new owners to push the retained log again.

A rescan starts only once this host has the requested ring on disk. The host then never writes under
an older ring, even after a restart, so all its updates under older rings are already in the log.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from quorate.consistency.replica.parts import ReplicaParts


@dataclass(eq=False, repr=False)
class Rescans:
    """The rescan requests of one replica."""

    replica: ReplicaParts

    def __post_init__(self) -> None:
        self._asked: dict[str, int] = {}
        """The ring epoch of each peer's pending request."""
        self.promised_epoch = 0
        """The epoch of the ring on this disk."""

    def ask(self, peer: str, epoch: int) -> None:
        self._asked[peer] = epoch
        self.start_ready()

    def start_ready(self) -> None:
        """Start the requested rescans whose ring this host now knows."""
        epoch = self.replica.key_owners.epoch
        for peer, asked in list(self._asked.items()):
            if epoch >= asked:
                del self._asked[peer]
                self._promise(epoch, partial(self._start, peer, asked))

    def _promise(self, epoch: int, done: Callable[[], None]) -> None:
        """Call `done()` once the ring of `epoch` is on disk.

        If the disk is full, `done` is not called, and the peer repeats its request.
        """

        def flushed(error: Exception | None) -> None:
            if error is None:
                self.promised_epoch = max(self.promised_epoch, epoch)
                done()

        if self.promised_epoch >= epoch:
            done()
        else:
            self.replica.flusher.flush(flushed)

    def _start(self, peer: str, epoch: int) -> None:
        self.replica.writer.close_batch()
        self.replica.outgoing.start_rescan(peer, epoch)
        self.replica.plan_pump()
