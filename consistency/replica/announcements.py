"""Sends a replica's identity and replication progress to its peers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from quorate.consistency.replica.outgoing import message
from quorate.consistency.replica.parts import ReplicaParts
from quorate.consistency.replica.states import Vector

REPEAT_TICKS = 20
"""An unchanged progress report is repeated after this many ticks."""


@dataclass(eq=False, repr=False)
class Announcements:
    """Sends `hello` when a link comes up, and periodic `know` messages to all peers."""

    replica: ReplicaParts

    def __post_init__(self) -> None:
        self._drift_max_ms = self.replica.config.drift_max_ms
        self._announced: dict[str, tuple[Any, int]] = {}
        self._ticks = 0

    def heads(self) -> Vector:
        """Return the last sequence number of each of this host's actors."""
        applied = self.replica.progress.applied
        heads = {actor: applied.get(actor, 0) for actor in self.replica.identity.own}
        if self.replica.writer.actor in heads:  # a provisional actor is not announced
            heads[self.replica.writer.actor] = self.replica.writer.head
        return heads

    def greet(self, peer: str, *, reply: bool = False) -> None:
        """Send this host's identity and progress to `peer`."""
        self._announced.pop(peer, None)
        parts = message(
            "hello",
            h=self.heads(),
            v=dict(self.replica.progress.applied),
            p=self.replica.assembler.vector(),
            s=self.replica.progress.highest(),
            m=self.replica.key_owners.others(),
            r=reply,
            e=self.replica.key_owners.epoch,
            w=self.replica.hlc.times_ms(),
        )
        self.replica.send(peer, parts, False)

    def tell(self, *, now: bool = False) -> None:
        """Report progress to each peer whose last report is outdated, or to all peers if `now`."""
        self._ticks += 1
        epoch = self.replica.key_owners.epoch
        vector, heads = dict(self.replica.progress.applied), self.heads()
        own_ms, wall_ms = times_ms = self.replica.hlc.times_ms()
        # changes when the wall clock is set
        jumped = round((wall_ms - own_ms) / self._drift_max_ms)
        notification = epoch, vector, heads, jumped
        for peer in self.replica.key_owners.others():
            announced, at = self._announced.get(peer, (None, 0))
            if announced == notification and not now and self._ticks - at < REPEAT_TICKS:
                continue
            if self.replica.send(
                peer, message("know", e=epoch, v=vector, h=heads, w=times_ms), False
            ):
                self._announced[peer] = (notification, self._ticks)
