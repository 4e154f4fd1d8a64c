"""One replica's view of key ownership: the ring, the members and the destinations of an update."""

from collections.abc import Collection

from quorate.consistency.replica import batches
from quorate.consistency.replica.key_states import KeyStates
from quorate.consistency.ring.placement import Placement, Ring


class KeyOwners:
    """Answers ownership queries. `everywhere` is True if every host owns every key."""

    def __init__(self, host_id: str, key_states: KeyStates) -> None:
        self._host_id = host_id
        self._key_states = key_states
        self.placement: Placement | None = None
        self.members: tuple[str, ...] = ()
        self.everywhere = True

    @property
    def ring(self) -> Ring | None:
        return None if self.placement is None else self.placement.ring

    @property
    def epoch(self) -> int:
        """The epoch of the ring; 0 while no ring is known."""
        return self.placement.ring.epoch if self.placement else 0

    def take(self, ring: Ring) -> bool:
        """Adopt a ring if it is newer, and return whether it was.

        The latest ring is flushed with the states. With an older ring, a restarted host would
        assume that it has keys that it dropped, and would not send updates to their new owners.
        """
        if self.ring and ring.epoch <= self.ring.epoch:
            return False
        self.placement = Placement(ring)
        self.refresh()
        return True

    def refresh(self) -> None:
        """Recompute `everywhere` after the ring, the members or the stores have changed."""
        ring = self.ring
        if ring is None:
            return
        hosts = {*ring.holders, *self.members, self._host_id}
        fewest = min((s.replicas for s in self._key_states.stores.values()), default=1)
        self.everywhere = len(hosts) <= fewest

    def destinations(self, update: batches.Update) -> Collection[str]:
        """Return the hosts that should receive an update."""
        placement = self.placement
        held = self._key_states.stores.get(update[batches.STORE])
        if placement is None or held is None:
            return self.others()
        return placement.destinations(held.point(update[batches.KEY]) >> 24, held.replicas)

    def owners(self, store: str, key: str) -> tuple[str, ...]:
        """The hosts that own a key; this host alone while no ring is known."""
        held = self._key_states.stores.get(store)
        if self.placement is None or held is None:
            return (self._host_id,)
        return self.placement.owners(held.point(key) >> 24, held.definition.replicas)

    def others(self) -> list[str]:
        """Every other host that may make updates or owns data."""
        ring = self.ring
        hosts = {*self.members, *(ring.hosts if ring else ())}
        return sorted(hosts - {self._host_id})
