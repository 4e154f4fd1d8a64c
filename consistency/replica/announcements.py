"""Sends a replica's identity and replication progress to its peers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from quorate.consistency.replica.definitions import ReplicaConfig
from quorate.consistency.replica.identity import Identity
from quorate.consistency.replica.key_owners import KeyOwners
from quorate.consistency.replica.large_updates import UpdateAssembler
from quorate.consistency.replica.local_writes import Writer
from quorate.consistency.replica.outgoing import Send, message
from quorate.consistency.replica.progress import ReplicationProgress
from quorate.consistency.replica.states import Vector
from quorate.consistency.versions.hlc import HybridClock

REPEAT_TICKS = 20
"""An unchanged progress report is repeated after this many ticks."""


@dataclass(eq=False, repr=False, kw_only=True)
class Announcements:
    """Sends `hello` when a link comes up, and periodic `know` messages to all peers."""

    identity: Identity
    knowledge: ReplicationProgress
    writer: Writer
    holding: UpdateAssembler
    key_owners: KeyOwners
    hlc: HybridClock
    config: ReplicaConfig
    send: Send

    def __post_init__(self) -> None:
        self._drift_max_ms = self.config.drift_max_ms
        self._announced: dict[str, tuple[Any, int]] = {}
        self._ticks = 0

    def heads(self) -> Vector:
        """Return the last sequence number of each of this host's actors."""
        applied = self.knowledge.applied
        heads = {actor: applied.get(actor, 0) for actor in self.identity.own}
        if self.writer.actor in heads:  # a provisional actor is not announced
            heads[self.writer.actor] = self.writer.head
        return heads

    def greet(self, peer: str, *, reply: bool = False) -> None:
        """Send this host's identity and progress to `peer`."""
        self._announced.pop(peer, None)
        parts = message(
            "hello",
            h=self.heads(),
            v=dict(self.knowledge.applied),
            p=self.holding.vector(),
            s=self.knowledge.highest(),
            m=self.key_owners.others(),
            r=reply,
            e=self.key_owners.epoch,
            w=self.hlc.times_ms(),
        )
        self.send(peer, parts, False)

    def tell(self, *, now: bool = False) -> None:
        """Report progress to each peer whose last report is outdated, or to all peers if `now`."""
        self._ticks += 1
        epoch = self.key_owners.epoch
        vector, heads = dict(self.knowledge.applied), self.heads()
        own_ms, wall_ms = times_ms = self.hlc.times_ms()
        # changes when the wall clock is set
        jumped = round((wall_ms - own_ms) / self._drift_max_ms)
        notification = epoch, vector, heads, jumped
        for peer in self.key_owners.others():
            announced, at = self._announced.get(peer, (None, 0))
            if announced == notification and not now and self._ticks - at < REPEAT_TICKS:
                continue
            if self.send(peer, message("know", e=epoch, v=vector, h=heads, w=times_ms), False):
                self._announced[peer] = (notification, self._ticks)
