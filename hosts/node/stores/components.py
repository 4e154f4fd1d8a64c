"""Builds and closes the components of a host's stores, and routes events to them."""

from contextlib import suppress
from typing import Any, Protocol, cast

from quorate.consistency.merkle.exchange import Exchange
from quorate.consistency.replica.definitions import ReplicaConfig
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.ring.context import RingContext
from quorate.consistency.ring.coordinator import CoordinatorConfig, RingCoordinator
from quorate.consistency.ring.missing_shards import holders_from_plain
from quorate.consistency.ring.placement import Ring
from quorate.consistency.ring.ports import HostReport
from quorate.consistency.ring.rebalancer import Rebalancer, RebalancerConfig, RebalancerHooks
from quorate.consistency.store.context import StoreContext, StoreDependencies
from quorate.consistency.store.stores import HostStores
from quorate.core.errors import QuorateError, StorageFailed, StorageFull
from quorate.core.group.group import Group
from quorate.core.raft.driver import RaftDriver
from quorate.core.raft.members import Configuration
from quorate.core.system.clock import Clock, Scheduler
from quorate.core.wire.mesh_interface import Links
from quorate.hosts.agents.state import keys as agent_keys
from quorate.hosts.node.datadir.folder import DataFolder
from quorate.hosts.settings.config import Settings

STORE = "st"
"""The type of every message between stores."""
REPORT = "report"
HOLDERS = "holders"
"""The field of a report with `Rebalancer.absent_holders`. It is omitted if there are none."""


class StoreHost(Protocol):
    """The parts of a host that stores and their backup copies use."""

    host_id: str
    settings: Settings
    folder: DataFolder
    loop: Any
    clock: Clock
    group: Group
    mesh: Links
    driver: RaftDriver | None
    configuration: Configuration

    def on_fatal(self, error: BaseException) -> None: ...
    def other_members(self) -> list[str]: ...


class StoreNotifier(RebalancerHooks):
    """The callbacks through which the components report events and send messages."""

    def send(self, peer: str, message: dict[str, Any], bulk: bool) -> bool:
        raise NotImplementedError

    def context(self) -> StoreDependencies:
        raise NotImplementedError


class StoreParts:
    """The components of the open stores."""

    def __init__(self, stores: StoreNotifier, host: StoreHost) -> None:
        loop = host.loop
        settings = host.settings
        self.folder = host.folder.open_stores(host.host_id, settings, loop)
        common: dict[str, Any] = {
            "send": stores.send,
            "clock": host.clock,
            "scheduler": cast(Scheduler, loop),
            "rng": host.group.rng,
        }
        self.plane = StoreContext(host.group, stores.context())
        try:
            self.replica = StoreReplica(
                host_id=host.host_id,
                log=self.folder.log,
                state=self.folder.state,
                hooks=self.plane,
                config=ReplicaConfig(
                    drift_max_ms=settings.clock_drift_max_ms,
                    cache_bytes_max=settings.store_cache_bytes_max,
                ),
                mark=self.folder.mark,
                restored=settings.restored,
                is_behind=stores.is_behind,
                **common,
            )
        except BaseException:
            self.folder.close()
            raise
        self.plane.attach(self.replica)
        self.exchange = Exchange(self.replica, **common)
        gone_s = settings.store_dead_after_s
        ring_context = RingContext(
            host_id=host.host_id,
            data=self.replica,
            exchange=self.exchange,
            hooks=stores,
            config=RebalancerConfig(dead_after_s=gone_s),
            **common,
        )
        self.rebalancer = Rebalancer(ring_context)
        self.replica.merger.whole = self.rebalancer.ready
        self.plane.sync_needed = self.rebalancer.sync_needed
        self.plane.ready = self.rebalancer.ready
        self.plane.can_forward = self.rebalancer.acquisition.has_intact_peer
        self.plane.unheard = self.rebalancer.unheard
        absent = self.rebalancer.acquisition.absent
        self.plane.has_orphans = lambda: bool(absent.orphans)
        self.plane.orphaned_by = self.rebalancer.orphaned_by
        self.plane.created_at[agent_keys.STORE] = agent_keys.created_at
        self.replica.misses(self.rebalancer.unheard, self.rebalancer.orphaned)
        self.replica.outgoing.rescan_fields = self.rebalancer.rescan_fields
        config = CoordinatorConfig(dead_after_s=gone_s)
        self.coordinator = RingCoordinator(host.host_id, host.clock, config)
        self.coordinator.on_leader(host.group.leads)
        self.request_handler = HostStores(self.plane)

    def on_message(self, peer: str, message: dict[str, Any]) -> None:
        kind = message.get("k")
        self.coordinator.on_heard(peer)
        if kind == "ae":
            self.exchange.on_message(peer, message)
        elif kind == "rescanned":
            self.replica.incoming.finish_pushes()
            self.rebalancer.on_message(peer, message)
        elif kind == REPORT:
            report = HostReport.from_plain(message.get("r"))
            self.coordinator.on_report(peer, report, holders_from_plain(message.get(HOLDERS, [])))
        else:
            self.replica.on_message(peer, message)

    def on_peer(self, peer: str, *, up: bool) -> None:
        self.request_handler.forward.stopping.discard(peer)
        self.replica.on_peer(peer, up=up)
        self.exchange.on_peer(peer, up)
        self.rebalancer.on_peer(peer, up)

    def on_ring(self, ring: Ring) -> None:
        self.coordinator.ring = ring
        self.rebalancer.on_ring(ring)
        self.plane.on_ring(ring)

    def report(self) -> HostReport:
        """Return this host's progress, for the leader that decides when a move is finished."""
        report = self.rebalancer.report()
        ring = self.coordinator.ring
        # After a restart the stores can know a newer ring than the group's state does. Until that
        # state has caught up, the replica counts of some stores may be unknown.
        if ring is None or ring.epoch < report.epoch:
            return report._replace(ready=False)
        return report

    def be_quiet(self, failure: QuorateError | None) -> None:
        if failure is not None:
            self.plane.end(failure)
        self.rebalancer.stop()
        self.exchange.stop()
        self.replica.stop()

    async def close(self, *, flush: bool) -> None:
        self.plane.is_stopped = True  # rejects new calls, while the waiting ones continue
        if flush:
            with suppress(StorageFull, StorageFailed):  # the log has every acknowledged update
                self.replica.close_cleanly()
                self.folder.seal()
        self.be_quiet(None)
        await self.plane.stop()
        self.folder.close()

    def statistics(self) -> dict[str, Any]:
        return {
            **self.request_handler.statistics(),
            "replica": self.replica.statistics(),
            "mover": self.rebalancer.statistics(),
            "steward": self.coordinator.statistics(),
            "exchange": self.exchange.statistics(),
        }
