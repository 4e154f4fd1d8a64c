"""Sends a replica's identity and replication progress to its peers.

It also tells them which stores have had weak writes, so that a strong read of any other store need
not ask an owner. Peers store that and pass it on, so it is known even while all owners are down.
"""

from dataclasses import dataclass
from typing import Any
from zlib import crc32

from quorate.consistency.replica.parts import ReplicaParts
from quorate.consistency.replica.states import Vector
from quorate.core.values import codec

REPEAT_TICKS = 20
"""An unchanged progress report is repeated after this many ticks."""
USED_STORES = b"used"


def _checksum(store: str) -> int:
    """Return a short stand-in for a store's name. A collision costs only needless requests."""
    return crc32(store.encode())


@dataclass(eq=False, repr=False)
class Announcements:
    """Sends `hello` when a link comes up, and periodic `know` messages to all peers."""

    replica: ReplicaParts

    def __post_init__(self) -> None:
        self._drift_max_ms = self.replica.config.drift_max_ms
        self._announced: dict[str, tuple[Any, int]] = {}
        self._ticks = 0
        self._is_due = False
        stores = self.replica.key_states.stores
        own = [_checksum(name) for name in stores if stores[name].has_had_keys]
        heard = self.replica.log.meta(USED_STORES)
        self._used_stores: list[int] = [*dict.fromkeys(own + (codec.loads(heard) if heard else []))]
        """The stores that have had keys on any host. The list only grows."""
        self._is_used = set(self._used_stores)
        self._sent_stores: dict[str, int] = {}
        """By peer, how many of `_used_stores` it has been sent since the last `hello`."""
        self._greeted: set[str] = set()

    def on_first_key(self, store: str) -> None:
        """Announce a store's first key without waiting for the next tick."""
        self._add(_checksum(store))
        if not self.replica.key_owners.everywhere and not self._is_due:
            self._is_due = True
            self.replica.scheduler.call_soon(self.tell)

    def on_stores(self, peer: str, checksums: list[int], *, is_hello: bool) -> None:
        """Record the stores that a peer has announced. A `hello` lists all of them."""
        if is_hello:
            self._greeted.add(peer)
        if not self._is_used.issuperset(checksums):
            for checksum in checksums:
                self._add(checksum)
            self.replica.log.put_meta(USED_STORES, codec.dumps(self._used_stores))

    def _add(self, checksum: int) -> None:
        if checksum not in self._is_used:
            self._is_used.add(checksum)
            self._used_stores.append(checksum)

    def is_used(self, store: str) -> bool:
        """Return whether any host is known to have had a key of `store`."""
        return _checksum(store) in self._is_used

    def awaited(self) -> list[str]:
        """Return the members that have sent no `hello` yet."""
        return [peer for peer in self.replica.key_owners.others() if peer not in self._greeted]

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
        is_sent = self.replica.post(
            peer,
            "hello",
            h=self.heads(),
            v=dict(self.replica.progress.applied),
            p=self.replica.assembler.vector(),
            s=self.replica.progress.highest(),
            m=self.replica.key_owners.others(),
            r=reply,
            e=self.replica.key_owners.epoch,
            w=self.replica.hlc.times_ms(),
            u=self._used_stores[:],
        )
        self._sent_stores[peer] = len(self._used_stores) if is_sent else 0

    def tell(self, *, now: bool = False) -> None:
        """Report progress to each peer whose last report is outdated, or to all peers if `now`."""
        self._ticks += 1
        self._is_due = False
        epoch = self.replica.key_owners.epoch
        vector = dict(self.replica.progress.applied)
        heads = self.heads()
        own_ms, wall_ms = times_ms = self.replica.hlc.times_ms()
        index = self.replica.progress.strong_index()
        # changes when the wall clock is set
        jumped = round((wall_ms - own_ms) / self._drift_max_ms)
        notification = epoch, vector, heads, jumped, len(self._used_stores)
        for peer in self.replica.key_owners.others():
            announced, at = self._announced.get(peer, (None, 0))
            if announced == notification and not now and self._ticks - at < REPEAT_TICKS:
                continue
            unsent = self._used_stores[self._sent_stores.get(peer, 0) :]
            if self.replica.post(
                peer, "know", e=epoch, v=vector, h=heads, w=times_ms, u=unsent, g=index
            ):
                self._announced[peer] = (notification, self._ticks)
                self._sent_stores[peer] = len(self._used_stores)
