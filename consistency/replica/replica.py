"""The API of a host's store replica: definitions, ownership, reads, writes and anti-entropy.

All stores share one log and one replication stream per peer. The replica is driven by calls and
callbacks on one thread, and reads only the clock that it is given. `docs/internals/architecture.md`
walks through a write.
"""

from collections.abc import Callable, Container, Iterator, Mapping
from itertools import islice
from typing import Any

from quorate.consistency.crdt.delta_chunks import Place
from quorate.consistency.merkle.ports import AbsorbResult, BucketRows
from quorate.consistency.merkle.tree import BucketTree
from quorate.consistency.replica import large_updates
from quorate.consistency.replica.components import ReplicaComponents
from quorate.consistency.replica.definitions import (
    Conflict,
    StoreDef,
)
from quorate.consistency.replica.key_states import META, REMOVED_MAX_KEYS, STATE_TABLES
from quorate.consistency.replica.local_writes import Update
from quorate.consistency.replica.outgoing import HURRY_S
from quorate.consistency.replica.recipients import Routes
from quorate.consistency.replica.redo_log import LOG_TABLES
from quorate.consistency.replica.repair_merge import GONE
from quorate.consistency.replica.states import KeyState, Vector
from quorate.consistency.ring.placement import REPLICAS_UNKNOWN, Placement, Ring
from quorate.consistency.versions.vectors import covers
from quorate.core.errors import ConfigError, Unavailable

NOBODY: frozenset[int] = frozenset()
BUSY_KEYS = 2_000
"""This many unflushed keys postpone periodic exchanges, which would hash them all."""
ABSENT = b"absent"
LEAVING = "this host is leaving and has handed its keys over: ask another host; nothing was written"

__all__ = ["LOG_TABLES", "STATE_TABLES", "StoreReplica", "Update"]


class StoreReplica(ReplicaComponents):
    """One host's replica of all stores.

    `log` and `state` must have the tables `LOG_TABLES` and `STATE_TABLES`, and the caller closes
    them. The constructor recovers from disk, and raises `CorruptStorage` or `StorageFailed`.
    """

    # --- definitions and ownership ----------------------------------------------------------------

    def define(self, definition: StoreDef, *, agreed: bool = True) -> None:
        """Set a store's resolver and replica count. Idempotent.

        Args:
            definition: The store.
            agreed: False for a guess made while the group is unreachable. The agreed definition
                replaces it later. Until then updates go to every host and nothing is dropped.

        Raises:
            ConfigError: The definition is invalid, or differs from the agreed one.
        """
        definition.check()
        held = self.key_states.store(definition.name)
        known = held.definition
        same = (known.resolver, known.replicas) == (definition.resolver, definition.replicas)
        if held.replicas != REPLICAS_UNKNOWN and not same:
            raise ConfigError(
                f"store {definition.name!r} is defined with resolver {known.resolver!r} and "
                f"{known.replicas} replicas already"
            )
        if agreed:
            held.replicas = definition.replicas
        held.define(definition)
        self._check_ring()

    def stores(self) -> Mapping[str, int]:
        """Return every store known here with its replica count, or with `REPLICAS_UNKNOWN`."""
        stores = self.key_states.stores.items()
        return {name: held.replicas for name, held in stores if name not in self.deleted}

    def retire(self, store: str) -> None:
        """Hide a deleted store from exchanges and moves."""
        self.deleted.add(store)
        self._check_ring()

    def purge(self, store: str) -> None:
        """Remove some rows of a deleted store. Without rows, remove it from `key_states`."""
        held = self.key_states.stores[store]
        disk = self.key_states.disk
        keys = list(islice(held.keys(), REMOVED_MAX_KEYS))
        for key in keys:
            held.remove(key)
        if not keys and not self.feed.remove_some(held):
            held.save_pages()
            disk.delete(META, b"store/" + store.encode())
            del self.key_states.stores[store]
            self._check_ring()
        self.flusher.plan()

    @property
    def placement(self) -> Placement | None:
        return self.key_owners.placement

    def on_ring(self, ring: Ring) -> None:
        """Adopt a new ring. An older ring is ignored."""
        if self.key_owners.take(ring):
            self._check_ring()
            self.announcements.tell(now=True)
            self.rescans.start_ready()

    def on_members(self, hosts: list[str]) -> None:
        """Set the members, which may all make updates. Freshness is measured against them."""
        for host in set(self.key_owners.members) - set(hosts):
            self.freshness.forget(host)
            self.progress.reports.pop(host, None)  # hosts with its updates now report them
        self.key_owners.members = tuple(hosts)
        self._check_ring()

    def _check_ring(self) -> None:
        owners = self.key_owners
        owners.refresh()
        routed_by = owners.epoch, owners.members, self.stores()
        if owners.everywhere:
            self.outgoing.routes = None
        elif self.outgoing.routes is None or routed_by != self._routed_by:
            self.outgoing.routes = Routes(self.host_id, owners.destinations)
        self._routed_by = routed_by

    def partition_of(self, store: str, key: str) -> int:
        return self.key_states.store(store).point(key) >> 24

    def owners(self, store: str, key: str) -> tuple[str, ...]:
        """The hosts that own a key; this host alone while no ring is known."""
        return self.key_owners.owners(store, key)

    def owns(self, store: str, key: str) -> bool:
        return self.key_owners.everywhere or self.host_id in self.owners(store, key)

    def others(self) -> list[str]:
        return self.key_owners.others()

    # --- reading and writing ----------------------------------------------------------------------

    @property
    def durable(self) -> int:
        """The last sequence number of this host that is on its disk."""
        return self.progress.applied.get(self.writer.actor, 0)

    @property
    def actors(self) -> dict[int, str]:
        """The host of every known actor."""
        return self.progress.actors

    @property
    def synced_lsn(self) -> int:
        return self.log.synced

    def covers(self, vector: Mapping[int, int]) -> bool:
        """Return whether every update in `vector` that is addressed to this host is on disk.

        If not, the writers are asked to lift their limit on progress notices to this host.
        """
        covered = covers(self.progress.applied, vector)
        if not covered and not self.key_owners.everywhere:
            self._hurry_writers(vector)
        return covered

    def _hurry_writers(self, vector: Mapping[int, int]) -> None:
        now = self.now()
        progress = self.progress
        for actor, seq in vector.items():
            host = progress.actors.get(actor, self.host_id)
            if host == self.host_id or seq <= progress.seen.get(actor, 0):
                continue
            if now - self._hurried_at.get(host, -HURRY_S) >= HURRY_S / 2:
                self._hurried_at[host] = now
                self.post(host, "probe", id=0)  # the reply to probe 0 is ignored

    def read(self, store: str, key: str) -> KeyState | None:
        """Return a key's newest state. It is not yet synced if its `lsn` exceeds `synced_lsn`."""
        held = self.key_states.stores.get(store)
        if held is None or not held.has_had_keys:
            return None
        return held.load(key)

    def keys(self, store: str, partition: int | None = None) -> Iterator[str]:
        """Every key here, tombstones included."""
        return self.key_states.store(store).keys(partition)

    def nothing_alive(self, store: str, key: str) -> None:
        """Remove a key from the listing index if a reader has found it to be deleted."""
        state = self.read(store, key)
        if state and state.is_dead:
            self.key_states.store(store).order.on_dead(key)

    def keys_under(self, store: str, prefix: str, after: str = "", limit: int = 512) -> list[str]:
        """List the first local keys that start with `prefix` and sort after `after`.

        The list may include tombstones. Raises `InvariantBroken` until `put_in_order` returns True.
        """
        return self.key_states.store(store).order.page(prefix, after, limit)

    def put_in_order(self, store: str, prefix: str, keys_max: int = 2000) -> bool:
        """Index up to `keys_max` more keys. Return True once `keys_under` can list `prefix`."""
        return self.key_states.store(store).order.build(prefix, keys_max)

    def put(
        self,
        store: str,
        key: str,
        value: bytes | None,
        *,
        deps: Vector | None = None,
        floor: int = 0,
        stamp: int = 0,
    ) -> Update:
        """Write a register, or delete it if `value` is None. `hooks.on_durable` reports the sync.

        Raises `WrongType`, `LimitExceeded`, `StorageFull`, `Overloaded` or `Stopped`.
        """
        if value is None:
            return self.writer.delete(store, key, deps, floor)
        return self.writer.put(store, key, value, deps, floor, stamp)

    def operate(
        self,
        store: str,
        key: str,
        kind: str,
        op: str,
        args: list[Any],
        *,
        deps: Vector | None = None,
        floor: int = 0,
    ) -> Update:
        """Apply a CRDT operation. Raises like `put`, and `UsageError` for a wrong operation."""
        return self.writer.operate(store, key, kind, op, args, deps, floor)

    def admit(self, updates: int, size_bytes: int) -> None:
        """Reserve one batch for the next `updates` updates in this loop iteration.

        Raises `StorageFull`, `Overloaded` or `Stopped` now, so that the batch is not written in
        part.
        """
        self.writer.admit(updates, size_bytes)

    def holders(self, store: str, key: str, seq: int) -> list[str]:
        """List the hosts known to have the local update `seq` on disk, starting with this one."""
        hosts = [self.host_id] if self.durable >= seq else []
        peers = self.outgoing.holding(self.actor, seq)
        if self.key_owners.everywhere:
            return hosts + peers
        owners = self.owners(store, key)
        return hosts + [peer for peer in peers if peer in owners]

    def conflicts(
        self, store: str, after: bytes = b"", limit: int = 100
    ) -> list[tuple[bytes, Conflict]]:
        """Read the conflict feed as (position, conflict) pairs."""
        return self.feed.after(self.key_states.store(store), after, limit)

    def probe(self) -> None:
        """Ask every member for its latest sequence numbers. Replies trigger `hooks.on_fresh`."""
        number = self.freshness.ask()
        for host in self.others():
            self.post(host, "probe", id=number)

    # --- for exchanges and moves ------------------------------------------------------------------

    def misses(
        self, unheard: Callable[[int, int], frozenset[str]], orphaned: Callable[[int, int], bool]
    ) -> None:
        """Set the reporters of missing updates; see `Rebalancer.unheard` and `orphaned`."""
        progress = self.progress

        def missing(partition: int, replicas: int) -> frozenset[int]:
            away = unheard(partition, replicas)
            if not away:
                return NOBODY
            if orphaned(partition, replicas):
                return frozenset((*progress.actors, *progress.seen))
            return frozenset(actor for actor, host in progress.actors.items() if host in away)

        self.merger.missing = missing

    def retain(self, store: str, key: str, until: float) -> None:
        """Keep this host's copy of a key that it does not own until a monotonic time."""
        retained = self.key_states.store(store).retained
        partition = self.partition_of(store, key)
        retained[partition] = max(until, retained.get(partition, 0.0))

    def in_use(self, store: str, partition: int) -> bool:
        """Return whether a call or an active agent needs this host's copy of the partition."""
        return self.key_states.store(store).in_use(partition, self.now())

    @property
    def refill(self) -> str:
        """Why this host must fetch the keys that it already owns; see `ring.ports`."""
        return self.identity.refill

    def end_refill(self) -> None:
        """Record that this host has fetched them."""
        self.identity.end_refill()

    def load_absent(self) -> Any:
        """Return the value last given to `save_absent`, or None."""
        return self.flusher.load(ABSENT)

    def save_absent(self, plain: Any, done: Callable[[], None]) -> None:
        """Store the rebalancer's records of absent members. Call `done` once they are on disk."""
        self.flusher.save(ABSENT, plain, done)

    @property
    def busy(self) -> bool:
        """Whether so much is unflushed that periodic exchanges should be postponed."""
        return self.key_states.unsettled_keys >= BUSY_KEYS

    def buried(self) -> Vector:
        """Return the highest known sequence number of each lost actor that this host lags on.

        The result is empty until every peer has reported under the current ring.
        """
        ring = self.ring
        if ring is None or ring.is_moving:
            return {}
        # Former actors of this host count too: after a rollback, others have more of them.
        return self.progress.buried([self.identity.actor], self.others(), ring.epoch)

    def unpushed(self, host: str) -> int:
        """Return the size in bytes of the local updates that `host` has not acknowledged."""
        return self.outgoing.lacking(host) + self.writer.unsynced_bytes

    def unpushed_key(self, host: str) -> tuple[str, str] | None:
        """Return (store, key) of the first local update that `host` has not acknowledged."""
        return self.outgoing.first_lacking(host)

    def refuse_updates(self, *, refuse: bool) -> None:
        """Set whether updates raise `Unavailable` because this host has left the ring."""
        self.writer.leaving = Unavailable(LEAVING) if refuse else None

    def settle(self, keys_max: int | None = None, *, resume: bool = False) -> bool:
        """Bring the Merkle trees up to date; see `merkle.ports.Replica`."""
        if keys_max is None:
            self.key_states.settle_all()
        elif not resume:
            self.key_states.begin_flush()
        return self.key_states.settle_some(keys_max or 0)

    def settle_partitions(self, store: str, partitions: Container[int]) -> None:
        """Bring a part of a Merkle tree up to date; see `ring.ports`."""
        self.key_states.store(store).settle_partitions(partitions)

    def tree(self, store: str) -> BucketTree:
        return self.key_states.store(store).tree

    def bucket(self, store: str, bucket: int) -> BucketRows:
        return self.key_states.store(store).bucket(bucket)

    def _load(self, store: str, key: str) -> KeyState | None:
        return self.key_states.store(store).load(key)

    def export(self, store: str, key: str) -> Any | None:
        state = self._load(store, key)
        return None if state is None else state.wire()

    def export_or_cut(self, store: str, key: str) -> Any | None:
        """Return a key's state or, if the key was deleted, the cut that removes stale copies."""
        wire = self.export(store, key)
        if wire is None and (cut := self.merger.cut_of(store, key)):
            return [GONE, dict(cut)]
        return wire

    def is_long(self, store: str, key: str, bytes_max: int) -> bool:
        state = self._load(store, key)
        return state is not None and large_updates.is_long(state, bytes_max)

    def known(self, store: str, key: str) -> Any | None:
        self.exchange.join_parts_of(store, key)
        state = self._load(store, key)
        return None if state is None else large_updates.seen_of(state)

    def part(
        self, store: str, key: str, bytes_max: int, after: Place, seen: Any | None
    ) -> tuple[Any, Place | None] | None:
        """A part of a long state, see `merkle.ports.Replica`. Raises `Malformed`."""
        state = self._load(store, key)
        return None if state is None else large_updates.part_of(state, bytes_max, after, seen)

    def absorb(self, entries: list[list[Any]], done: Callable[[AbsorbResult], None]) -> None:
        """Join states from an exchange; see `merkle.ports.Replica`."""
        self.exchange.absorb(entries, done)

    def absorb_part(
        self, entry: list[Any], size_bytes: int, done: Callable[[AbsorbResult], None]
    ) -> None:
        """A part of a long state from an exchange; see `merkle.ports.Replica`."""
        self.exchange.absorb_part(entry, size_bytes, done)

    def barrier(self, done: Callable[[], None]) -> None:
        """Call `done()` once everything that is now in memory is on disk."""
        self.exchange.barrier(done)

    def advance(self, vector: Mapping[int, int], done: Callable[[], None]) -> None:
        """Record that a complete exchange has delivered all updates up to `vector`."""
        self.exchange.advance(dict(vector), done)

    def forget(self, store: str, partition: int, done: Callable[[], None]) -> None:
        """Drop keys of a partition that others own; see `ring.ports`."""
        self.key_states.store(store).remove_some(partition)
        self.flusher.plan()
        self.scheduler.call_soon(done)

    def statistics(self) -> dict[str, Any]:
        return {
            "actor": self.actor,
            "head": self.head,
            "durable": self.durable,
            "applied": dict(self.applied),
            "written": self.writer.written,
            "changes": self.merger.changes,
            "collected_keys": self.collector.collected_keys,
            "conflicts": self.feed.written,
            "log": self.log.statistics(),
            "flush": self.flusher.statistics(),
            "outgoing": self.outgoing.statistics(),
            "incoming": self.incoming.statistics(),
            "clock_problem": self.hlc.problem(),
        }
