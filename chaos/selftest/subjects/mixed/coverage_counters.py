"""Wrappers around product methods that count rare situations. They change no behaviour."""

from collections.abc import Callable
from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.virtual.world import World
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.replica.tombstone_collector import Collector
from quorate.consistency.ring.context import RingContext
from quorate.consistency.ring.missing_shards import AbsentMembers
from quorate.consistency.ring.rebalancer import Rebalancer
from quorate.consistency.store.rpc import StoreRpc
from quorate.core.errors import Overloaded
from quorate.core.group.proposer import Proposer
from quorate.hosts.node.runtime.runtime import Runtime


def probes(world: World) -> tuple[Change, ...]:
    """Return the wrappers, which report to `world.reached`."""
    collect: Any = vars(Collector)["_collect"]
    write = StoreRpc.write
    add = Proposer.add
    epochs = {0, 1}

    def counted(owner: type, method: str, name: str, when: Callable[..., object]) -> Change:
        original = getattr(owner, method)

        def wrapper(instance: Any, *args: Any, **options: Any) -> Any:
            if when(*args):
                world.reached(name)
            return original(instance, *args, **options)

        return owner, method, wrapper

    def always(*_: object) -> bool:
        return True

    def is_new(ring: Any) -> bool:
        new = ring.epoch not in epochs and ring.before is not None
        epochs.add(ring.epoch)
        return new

    def repaired(report: Any) -> bool:
        return bool(report.keys_changed)

    def has_orphans(_: Any, orphans: Any) -> bool:
        return any(orphans.values())

    def counted_collect(collector: Collector, *args: Any) -> None:
        before = collector.collected_keys
        collect(collector, *args)
        if collector.collected_keys > before:
            world.reached("tombstone collected")
            if _keys_move(world):
                world.reached("tombstone collected during a move")

    async def counted_write(forward: StoreRpc, *args: Any) -> Any:
        receipt = await write(forward, *args)
        if receipt is None:
            world.reached("write kept for unreachable owners")
        return receipt

    def counted_add(proposer: Proposer, *args: Any) -> Any:
        try:
            return add(proposer, *args)
        except Overloaded:
            world.reached("proposal limit reached")
            raise

    return (
        (Proposer, "add", counted_add),
        (Collector, "_collect", counted_collect),
        (StoreRpc, "write", counted_write),
        counted(Rebalancer, "on_ring", "ring change", is_new),
        counted(RingContext, "on_report", "digest repair", repaired),
        counted(Rebalancer, "sync_needed", "store log limit reached", always),
        counted(StoreReplica, "forget", "partition dropped by a non-owner", always),
        counted(AbsentMembers, "add", "all owners of a partition unreachable", has_orphans),
        counted(Runtime, "on_snapshot_installed", "snapshot installed", always),
    )


def _keys_move(world: World) -> bool:
    """Whether a host follows a moving ring, or still holds keys of the ring before."""
    for machine in world.running():
        host = machine.host
        if host is None or host.state != "running" or not host.runtime.stores.is_open:
            continue
        ring = host.runtime.stores.replica.ring
        if ring is None or ring.epoch == 1:
            continue
        if ring.before is not None or not host.runtime.stores.rebalancer.release.handed_over():
            return True
    return False
