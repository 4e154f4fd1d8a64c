"""Tracks the data that may be missing on this host because other members were unreachable.

A host treats a key that it lacks as deleted once the key's updates are below its tombstone cut.
That is only safe where the host has all the data, so this module records the two exceptions:

- A member was unreachable when a shard moved here. Updates made by that member may be missing.
- No other holder of a shard was reachable. The shard is *orphaned*: any update may be missing.

Invariants: a record is cleared only after the member has pushed its log again under the current
ring, and this host has then compared the shards with the member and with every reachable owner.
The records are on disk before the host reports that it is ready.
"""

from collections.abc import Callable, Mapping
from typing import Any

from quorate.consistency.merkle.initiator import Report
from quorate.consistency.ring.context import SYNCS_MAX, PeerBackoff, RingContext
from quorate.consistency.ring.placement import PARTITIONS, Placement, Shard
from quorate.core.structures.dicts import without_empty
from quorate.core.structures.type_guards import is_int
from quorate.core.values.codec import Malformed

NOBODY: frozenset[str] = frozenset()
NO_SHARDS: frozenset[Shard] = frozenset()
ByMember = dict[str, frozenset[Shard]]


def to_plain(shards: Mapping[str, frozenset[Shard]]) -> dict[str, list[list[int]]]:
    """Encode shards by member for a message or the disk."""
    return {member: list(map(list, sorted(some))) for member, some in shards.items()}


def from_plain(plain: Any) -> ByMember:
    """Decode the result of `to_plain`.

    Raises:
        Malformed: The value has another shape.
    """
    try:
        found = {member: frozenset((n, p) for n, p in some) for member, some in plain.items()}
    except (AttributeError, TypeError, ValueError) as error:
        raise Malformed("expected a map from host to [replicas, partition] pairs") from error
    for member, some in found.items():
        if type(member) is not str or not all(
            is_int(n, 1) and is_int(p, 0, PARTITIONS - 1) for n, p in some
        ):
            raise Malformed(f"invalid shards for host {member!r:.60}")
    return found


def holders_from_plain(plain: Any) -> list[list[str]]:
    """Validate the result of `Rebalancer.absent_holders` from a peer. Raises `Malformed`."""
    try:
        return [list(map(str, hosts)) for hosts in plain]
    except TypeError as error:
        raise Malformed("expected lists of hosts") from error


class AbsentMembers:
    """The unreachable members of one host, and the shards in which their data may be missing.

    Args:
        context: The host.
        on_change: Called when a record was cleared, and when the records have reached the disk.
    """

    def __init__(self, context: RingContext, on_change: Callable[[], None]) -> None:
        self._context = context
        self._on_change = on_change
        saved: Any = context.data.load_absent() or ({}, {})
        self._shards = from_plain(saved[0])
        self.orphans = from_plain(saved[1])
        """The subset of each member's shards that no reachable host had."""
        self._saves = self._saved = 0
        self._spoke: set[str] = set()
        """The absent members that have pushed their log again, or have left the cluster."""
        self._compared: set[str] = set()
        """The peers compared with since `_spoke` last grew."""
        self._turn = 0
        """Incremented whenever the comparisons in progress become obsolete."""
        self._running: set[str] = set()
        self._reporting = False
        self._accepted: set[str] = set()
        """The removed members whose lost shards have been reported."""
        self._backoff = PeerBackoff(context)

    # --- queries --------------------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self._shards)

    def of(self, shard: Shard) -> frozenset[str]:
        """Return the members whose updates to `shard` may be missing here."""
        return _members_with(self._shards, shard) if self._shards else NOBODY

    def holders(self, shard: Shard) -> frozenset[str]:
        """Return the members that have the only copies of `shard`, if it is orphaned."""
        return _members_with(self.orphans, shard)

    def is_orphaned(self, shard: Shard) -> bool:
        """Return whether updates of any host to `shard` may be missing here."""
        return any(shard in theirs for theirs in self.orphans.values())

    def names(self) -> list[str]:
        """Return the absent members."""
        return sorted(self._shards)

    @property
    def is_saved(self) -> bool:
        """Whether the records would survive a crash."""
        return self._saved == self._saves

    # --- changes --------------------------------------------------------------------------------

    def add(self, unheard: ByMember, orphans: ByMember) -> None:
        """Record members that did not answer, and shards that only unreachable members hold."""
        shards = merged(self._shards, unheard, orphans)
        orphans = merged(self.orphans, orphans)
        if (shards, orphans) != (self._shards, self.orphans):
            self._restart_comparisons()
            self._replace(shards, orphans)

    def on_ring(self, keeps: Callable[[Shard], bool]) -> None:
        """Follow a newer ring: every member must answer again, about the shards that stay here."""
        self._spoke.clear()
        self._restart_comparisons()
        self._keep(lambda _, shard: keeps(shard))

    def on_spoke(self, member: str) -> None:
        """Note that `member` has pushed its log again under this ring, or has left the cluster."""
        if member in self._shards and member not in self._spoke:
            self._spoke.add(member)
            self._restart_comparisons()

    def _restart_comparisons(self) -> None:
        self._turn += 1
        self._compared.clear()
        self._backoff.clear()

    def _keep(
        self, keeps: Callable[[str, Shard], bool], recovered: frozenset[Shard] = NO_SHARDS
    ) -> None:
        def kept(records: ByMember) -> ByMember:
            left = {
                member: frozenset(shard for shard in shards if keeps(member, shard))
                for member, shards in records.items()
            }
            return without_empty(left)

        if (shards := kept(self._shards)) != self._shards:
            orphans = {member: theirs - recovered for member, theirs in self.orphans.items()}
            self._replace(shards, kept(orphans))

    def _replace(self, shards: ByMember, orphans: ByMember) -> None:
        self._shards = shards
        self.orphans = orphans
        self._saves += 1
        number = self._saves

        def saved() -> None:
            self._saved = max(self._saved, number)
            self._on_change()

        self._context.data.save_absent([to_plain(shards), to_plain(orphans)], saved)

    # --- comparing ------------------------------------------------------------------------------

    def work(self, placement: Placement) -> None:
        """Start the comparisons that are due, and clear the records that they have settled."""
        if not self._spoke:
            return
        sources = self._sources(placement)
        room = SYNCS_MAX - len(self._running)
        for peer in sorted(sources - self._compared - self._running):
            if room > 0 and self._backoff.allows(peer):
                room -= 1
                self._sync_with(peer, placement)
        if self._spoke and all(map(self._is_done_with, sources)) and self._losses_are_accepted():
            heard, self._spoke = self._spoke, set()
            self._accepted.clear()
            # One copy is enough. Only the updates of the other holders may still be missing.
            returned = filter(self._context.hooks.has_kept_data, heard & self._compared)
            recovered = NO_SHARDS.union(*(self.orphans.get(host, NO_SHARDS) for host in returned))
            self._keep(lambda member, _: member not in heard, recovered)
            self._on_change()

    def _losses_are_accepted(self) -> bool:
        """Report the shards that only removed hosts had. Return True once that is done."""
        context = self._context
        removed = self._spoke - context.members - self._compared
        kept = NO_SHARDS.union(*(s for member, s in self.orphans.items() if member not in removed))
        counts = set(context.data.stores().values())
        hosts = sorted(
            member
            for member in removed - self._accepted
            if any(n in counts for n, _ in self.orphans.get(member, NO_SHARDS) - kept)
        )
        if hosts and not self._reporting:
            self._reporting = True

            def accepted() -> None:
                self._reporting = False
                self._accepted.update(hosts)

            context.hooks.on_lost(hosts, accepted)
        return self._accepted.issuperset(hosts)

    def _is_done_with(self, peer: str) -> bool:
        return peer in self._compared or (peer not in self._spoke and self._context.is_gone(peer))

    def _missing(self) -> frozenset[Shard]:
        return NO_SHARDS.union(*(self._shards[member] for member in self._spoke))

    def _sources(self, placement: Placement) -> set[str]:
        found = {
            host
            for replicas, partition in self._missing()
            for host in placement.destinations(partition, replicas)
        }
        return (found | self._spoke & self._context.members) - {self._context.host_id}

    def _sync_with(self, peer: str, placement: Placement) -> None:
        turn = self._turn
        missing = self._missing()
        was_absent = peer in self._spoke

        def parts(replicas: int) -> frozenset[int]:
            wanted = frozenset(partition for n, partition in missing if n == replicas)
            return wanted if was_absent else wanted & placement.held(peer, replicas)

        def done(complete: bool, reports: list[Report]) -> None:
            self._running.discard(peer)
            if turn != self._turn:
                return
            if complete:
                self._compared.add(peer)
            else:
                self._backoff.on_failed(peer)
            self.work(placement)

        self._running.add(peer)
        self._context.sync(peer, parts, done)


def merged(*records: ByMember) -> ByMember:
    """Return each member's shards in any of the records. Members without shards are omitted."""
    found: ByMember = {}
    for record in records:
        for member, shards in record.items():
            if shards:
                found[member] = found.get(member, NO_SHARDS) | shards
    return found


def _members_with(records: ByMember, shard: Shard) -> frozenset[str]:
    return frozenset(member for member, shards in records.items() if shard in shards)
