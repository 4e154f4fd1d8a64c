"""Sends a replica's identity and replication progress to its peers.

It also tells them which stores have weak writes here, so that a strong read of any other store need
not ask this host.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any
from zlib import crc32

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
        self._is_due = False
        self._sent_stores: dict[str, set[int]] = {}
        """By peer, the part of `_used_stores` that it has been sent since the last `hello`."""
        self._stores_of: dict[str, set[int]] = {}
        """By peer, its `_used_stores`. A peer of an earlier release has no entry."""

    def _used_stores(self) -> set[int]:
        """Return checksums of the stores that have had keys here. A collision costs only time."""
        stores = self.replica.key_states.stores
        return {crc32(name.encode()) for name in stores if stores[name].has_had_keys}

    def on_first_key(self) -> None:
        """Announce a store's first key before its update is acknowledged."""
        if not self.replica.key_owners.everywhere and not self._is_due:
            self._is_due = True
            self.replica.scheduler.call_soon(self.tell)

    def on_stores(self, peer: str, checksums: list[int] | None, *, is_hello: bool) -> None:
        """Record the stores that a peer has announced. A `hello` lists all of them."""
        if is_hello and checksums is None:
            self._stores_of.pop(peer, None)
        elif is_hello or peer in self._stores_of:
            self._stores_of.setdefault(peer, set()).update(checksums or ())

    def may_have_keys(self, peer: str, store: str) -> bool:
        """Return False if `peer` has announced its stores, and `store` is not among them."""
        checksums = self._stores_of.get(peer)
        return checksums is None or crc32(store.encode()) in checksums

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
        stores = self._used_stores()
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
            u=sorted(stores),
        )
        self._sent_stores[peer] = stores if self.replica.send(peer, parts, False) else set()

    def tell(self, *, now: bool = False) -> None:
        """Report progress to each peer whose last report is outdated, or to all peers if `now`."""
        self._ticks += 1
        self._is_due = False
        epoch = self.replica.key_owners.epoch
        vector, heads = dict(self.replica.progress.applied), self.heads()
        own_ms, wall_ms = times_ms = self.replica.hlc.times_ms()
        # changes when the wall clock is set
        jumped = round((wall_ms - own_ms) / self._drift_max_ms)
        stores = self._used_stores()
        notification = epoch, vector, heads, jumped, stores
        for peer in self.replica.key_owners.others():
            announced, at = self._announced.get(peer, (None, 0))
            if announced == notification and not now and self._ticks - at < REPEAT_TICKS:
                continue
            unsent = sorted(stores.difference(self._sent_stores.get(peer, ())))
            report = message("know", e=epoch, v=vector, h=heads, w=times_ms, u=unsent)
            if self.replica.send(peer, report, False):
                self._announced[peer] = (notification, self._ticks)
                self._sent_stores[peer] = stores
