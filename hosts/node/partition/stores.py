"""Connects `host.partition` (see `partition.py`) to the host's mesh and stores.

While the stores are not open, queries return empty results and do not open them.
"""

from collections.abc import Mapping
from typing import Any, cast

from quorate.consistency.merkle import initiator
from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.key_versions import version_of
from quorate.consistency.replica.states import RegisterEntry, RegisterState, joined
from quorate.consistency.store.conflicts import decoded_or_raw
from quorate.core.system.clock import Scheduler
from quorate.hosts.api.partition_view import Links, links_of
from quorate.hosts.node.partition.partition import Partition
from quorate.hosts.node.partition.reconciliation import Diverged, Version
from quorate.hosts.node.stores.components import StoreHost
from quorate.hosts.node.stores.stores import Stores

PROBE_S = 0.5


class PartitionStores:
    """Answers the queries of `Partition` about the stores, and forwards store events to it."""

    def __init__(self, host: StoreHost, stores: Stores) -> None:
        self._host = host
        self._stores = stores
        self._probed_at = float("-inf")
        self._heads: dict[tuple[str, float], int] = {}
        self.partition = Partition(
            host.host_id,
            self,
            read_links=self._read_links,
            clock=host.clock,
            scheduler=cast(Scheduler, host.loop),
            make_future=host.group.own_loop.create_future,
        )
        self.on_changed = self.partition.on_changed
        stores.watcher = self

    def _read_links(self) -> Links:
        host = self._host
        return links_of(host.mesh.reachability(), host.other_members(), host.configuration.voters)

    # --- events from the stores -------------------------------------------------------------------

    def on_overwritten(self, conflict: Conflict) -> None:
        self.on_conflict(conflict)

    def on_conflict(self, conflict: Conflict) -> None:
        winner = conflict.winner
        self.partition.on_diverged(
            Diverged(
                conflict.store,
                conflict.key,
                conflict.resolver,
                conflict.reason,
                winner and self._version(winner),
                tuple(map(self._version, conflict.losers)),
            )
        )

    def on_exchange(self, report: initiator.Report) -> None:
        self.partition.on_exchange(report)

    def _version(self, entry: RegisterEntry) -> Version:
        hosts = self._stores.replica.actors
        host = hosts.get(entry.actor, f"actor {entry.actor}")
        return Version(host, entry.actor, entry.seq, entry.stamp >> 16, decoded_or_raw(entry.value))

    # --- queries to the stores --------------------------------------------------------------------

    def _probe(self) -> None:
        """Ask every member for its replication position, at most once in `PROBE_S`."""
        now = self._host.clock.monotonic()
        if now - self._probed_at >= PROBE_S:
            self._probed_at = now
            self._stores.replica.probe()

    def lag(self) -> dict[str, dict[str, Any]]:
        """Return the replication lag for each peer. Unknown values are None.

        Returns:
            For each peer: `connected`; `hints_bytes`, the log bytes kept here for the peer;
                `behind_updates`, the peer's updates that this host lacks; and `fresh_age_s`, the
                time since this host last had all of them.
        """
        if not self._stores.is_open:
            return {}
        self._probe()
        replica = self._stores.replica
        now = self._host.clock.monotonic()
        found: dict[str, dict[str, Any]] = {}
        for peer in replica.others():
            age_s = now - replica.freshness.fresh_at((peer,))
            found[peer] = {
                "connected": self._host.mesh.is_up(peer),
                "hints_bytes": replica.outgoing.lacking(peer),
                "behind_updates": replica.freshness.lag((peer,), float("-inf")),
                "fresh_age_s": None if age_s == float("inf") else round(age_s, 3),
            }
        return found

    def caught_up(self, peer: str, since: float) -> bool:
        stores = self._stores
        if not stores.is_open:
            return True
        replica = stores.replica
        fresh = replica.freshness.fresh_at((peer,)) >= since
        if not fresh:
            self._probe()
        head = self._heads.setdefault((peer, since), replica.head)
        known = replica.outgoing.peers.get(peer)
        acked = 0 if known is None else known.acked.get(replica.actor, 0)
        done = fresh and (acked >= head or replica.outgoing.lacking(peer) == 0)
        if done:
            self._heads.clear()
        return done

    def positions(self) -> Mapping[int, int]:
        return dict(self._stores.replica.applied) if self._stores.is_open else {}

    def held_by(self, peer: str) -> Mapping[int, int]:
        stores = self._stores
        if not stores.is_open:
            return {}
        report = stores.replica.progress.reports.get(peer)
        reported = {} if report is None else dict(report.vector)
        known = stores.replica.outgoing.peers.get(peer)
        return reported if known is None else joined(reported, dict(known.acked))

    def actors_of(self, hosts: frozenset[str]) -> frozenset[int]:
        actors = self._stores.replica.actors if self._stores.is_open else {}
        return frozenset(actor for actor, host in actors.items() if host in hosts)

    def highs(self, store: str, key: str) -> tuple[str, Mapping[int, int]] | None:
        stores = self._stores
        state = stores.replica.read(store, key) if stores.is_open else None
        return None if state is None else (state.kind, version_of(state).context)

    def present(self, store: str, key: str) -> tuple[str, Version | None]:
        replica = self._stores.replica
        state = replica.read(store, key)
        winner = state.winner if isinstance(state, RegisterState) else None
        resolver = replica.key_states.store(store).definition.resolver
        return resolver, winner and self._version(winner)
