"""Injected bugs in the stores: sessions, staleness bounds, replication, durability and merges."""

import shutil
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from quorate.chaos.selftest.mutants.mutant import (
    REMOVING,
    LiveTest,
    always,
    do_nothing,
    live_only,
    mutant,
)
from quorate.chaos.selftest.mutants.raft import LATE_S
from quorate.consistency.catalog import Catalog
from quorate.consistency.crdt.counters import PnCounter
from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.merkle.exchange import Exchange
from quorate.consistency.replica import components
from quorate.consistency.replica.components import ReplicaComponents
from quorate.consistency.replica.definitions import ReplicaConfig
from quorate.consistency.replica.freshness import Freshness
from quorate.consistency.replica.identity import ActorSelector
from quorate.consistency.replica.incoming import UpdateReceiver
from quorate.consistency.replica.large_updates import UpdateAssembler
from quorate.consistency.replica.merge import StateMerger
from quorate.consistency.replica.outgoing import UpdateSender
from quorate.consistency.replica.redo_log import RedoLog
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.replica.states import Vector
from quorate.consistency.replica.tombstone_collector import Collector
from quorate.consistency.store.rpc import StoreRpc
from quorate.hosts.node.datadir import folder
from quorate.hosts.node.datadir.folder import STORES, StoreFolder
from quorate.hosts.node.stores import components as store_components
from quorate.hosts.node.stores.components import StoreParts

Entry = tuple[int, int, int, int]
SKIPPED_OF = 20

FAR_POSITION = 1 << 62


# --- sessions and bounds --------------------------------------------------------------------------


read_there = StoreRpc.read


async def forgetful_read(
    forward: StoreRpc, core: Any, peer: str, key: str, level: Any, past: Past, timeout_s: float
) -> Any:
    """A forwarded read does not carry the session token."""
    return await read_there(forward, core, peer, key, level, Past({}), timeout_s)


fresh_at = Freshness.fresh_at


def fresh_by_heartbeat(freshness: Any, hosts: Iterable[str]) -> float:
    """A bounded read considers only the most recently heard member."""
    known = [fresh_at(freshness, [host]) for host in hosts]
    return max(known, default=freshness._now())


class UnboundedStaleness(Freshness):
    """Considers the local replica fresh enough for every bound."""

    def fresh_at(self, hosts: Iterable[str]) -> float:
        return self._now()

    def lag(self, hosts: Iterable[str], since: float) -> int | None:
        return 0


# --- the log and the stream -----------------------------------------------------------------------


before_commit: Any = vars(ReplicaComponents)["_before_commit"]
on_peer = ReplicaComponents.on_peer
take_batch: Any = vars(UpdateReceiver)["_take"]
take_parts = UpdateAssembler.take
init_replica = ReplicaComponents.__init__


def drops_hints(replica: StoreReplica, group: int) -> None:
    """The log is trimmed even if an absent owner still needs its records."""
    replica.log.trim(group, FAR_POSITION)


def acks_before_sync(replica: StoreReplica) -> None:
    """A write is acknowledged before it is on disk."""
    before_commit(replica)
    replica.hooks.on_durable(replica.head)


def pumps_everything(replica: Any) -> None:
    """Updates are replicated before they are on disk."""
    replica._pumping = False
    if not replica.stopped and replica.key_owners.placement is not None:
        replica.outgoing.pump(FAR_POSITION)


def pushes_before_sync(replica: StoreReplica) -> None:
    """See `pumps_everything`."""
    before_commit(replica)
    pumps_everything(replica)


def takes_gaps(incoming: Any, peer: str, body: bytes, batch: Any, *, again: bool) -> bool:
    """A batch that follows a gap is accepted."""
    progress = incoming.replica.progress
    seen = progress.seen
    if batch.actor in progress.actors and batch.prev > seen.get(batch.actor, 0):
        seen[batch.actor] = batch.prev
    return take_batch(incoming, peer, body, batch, again=again)


def loses_its_place(replica: StoreReplica, peer: str, *, up: bool) -> None:
    """The sender skips the updates that were in flight when a link broke."""
    on_peer(replica, peer, up=up)
    known = replica.outgoing.peers.get(peer)
    if not up and known is not None and replica.log.own:
        known.acked[replica.actor] = replica.durable


def uncut(replica: StoreReplica, **options: Any) -> None:
    """A long update is not split, so it never fits into a message."""
    whole = replace(options["config"], batch_bytes_max=1 << 30, push_longest_bytes=1 << 30)
    init_replica(replica, **{**options, "config": whole})


def last_part_only(assembler: UpdateAssembler, actor: int) -> list[bytes]:
    """Only the last part of a long update is applied."""
    take_parts(assembler, actor)
    return []


def unmarked(replica: StoreReplica, **options: Any) -> None:
    """A host on an older copy of its folder reuses sequence numbers."""
    options.update(mark="", is_behind=False)
    init_replica(replica, **options)


class SenderWithoutCatchUp(UpdateSender):
    """Assumes that a reconnecting host has the updates that it missed."""

    def on_hello(self, host: str, has: Vector, parts: Vector) -> None:
        super().on_hello(host, {**has, **self.heads()}, parts)


class LossySender(UpdateSender):
    """Omits the updates from every twentieth message."""

    _count = 0

    def _push(self, bodies: list[bytes], **parts: Any) -> dict[str, Any]:
        self._count += 1
        return super()._push([] if self._count % SKIPPED_OF == 0 else bodies, **parts)


class LateLog(RedoLog):
    """Writes a batch up to `LATE_S` after acknowledging it."""

    _late = False

    def _turn(self) -> None:
        left_s = self._began_at + LATE_S - self.now()
        if left_s <= 0 or self._busy or self._stopped:
            super()._turn()
            return
        self._planned = False
        self.before_commit()
        if not self._late:
            self._late = True
            self.scheduler.call_later(left_s, self._write)

    def _write(self) -> None:
        self._late = False
        super()._turn()


class EmptiedFolder(StoreFolder):
    """Erases the stores' data when the host starts."""

    def __init__(self, path: Path, *arguments: Any, **options: Any) -> None:
        shutil.rmtree(path / STORES, ignore_errors=True)
        super().__init__(path, *arguments, **options)


# --- states ---------------------------------------------------------------------------------------


start_exchange = Exchange.start
part_of = StoreReplica.part
join_register: Any = vars(StateMerger)["_join_register"]


def cuts_early(collector: Any) -> Vector:
    """Tombstones are collected as soon as this host has them, and no record of them is kept."""
    return dict(collector.progress.applied)


def cuts_without_the_absent(collector: Any) -> Vector:
    """Tombstones are collected without waiting for members that have left the ring."""
    ring, host = collector.key_owners.ring, collector.host_id
    if ring is None or ring.before is not None or host not in ring.hosts:
        return {}
    return collector.progress.stable(host, ring.hosts, ring.epoch)


def joins_without_context(
    merger: StateMerger,
    held: Any,
    key: str,
    entries: Any,
    context: Vector,
    group: int,
    **more: Any,
) -> bool:
    """A write's causal context is dropped when it is merged."""
    own: Vector = {entry.actor: entry.seq for entry in entries}
    return join_register(merger, held, key, entries, own, group, **more)


def applies_one_by_one(merger: StateMerger, actor: int, updates: list[Any], group: int) -> None:
    """Makes every pushed update reach `joins_without_context`."""
    for update in updates:
        merger.apply(actor, update, group)


def starts_half(
    exchange: Exchange,
    peer: str,
    stores: Sequence[str],
    partitions: Iterable[int],
    done: Any,
) -> bool:
    """Anti-entropy never looks at the partitions with odd numbers."""
    return start_exchange(exchange, peer, stores, [p for p in partitions if p % 2 == 0], done)


def first_part_only(
    replica: StoreReplica, store: str, key: str, bytes_max: int, after: Any, seen: Any
) -> Any:
    """Repair treats the first part of a long state as the whole state."""
    found = part_of(replica, store, key, bytes_max, after, seen)
    return None if found is None else (found[0], None)


def _larger(counter: PnCounter, actor: int, seq: int, mine: Entry, theirs: Entry) -> bool:
    """Merge two versions of a writer's count by taking the larger one."""
    joined = (max(mine[0], theirs[0]), max(mine[1], theirs[1]), *max(mine[2:], theirs[2:]))
    counter.dots[actor][seq] = joined
    return joined != mine


build_parts = StoreParts.__init__


def ready_under_any_count(built: StoreParts, *args: Any) -> None:
    """A host that holds a partition of one store believes that it holds it for every store."""
    build_parts(built, *args)

    def whole(partition: int, _: int) -> bool:
        return any(
            built.rebalancer.ready(partition, n) for n in {3, *built.replica.stores().values()}
        )

    built.replica.merger.whole = whole


CUT_OFF: dict[str, Any] = {
    "seconds": 8.0,
    "kinds": ("halves", "one_way", "isolate", "cut_pair"),
    "all_kinds": True,
    "per_s": 1.2,
    "calls_per_s": 12.0,
    "keys": 1,
    "dead_after_s": 60.0,
}
"""Faults under which hosts miss each other's updates."""
LOST_DISKS: dict[str, Any] = {
    "seconds": 8.0,
    "kinds": ("put_back", "wipe", "isolate"),
    "all_kinds": True,
    "per_s": 1.2,
}
"""Faults under which disks are lost."""
SHORT_LOGS = partial(ReplicaConfig, flush_s=0.5, retained_records_max=4)
"""Forces a returning host to compare whole states."""


def only_if_leading(catalog: Any, refresh: Any = Catalog.refresh_deletions) -> list[str]:
    return refresh(catalog) if catalog._group.leads else []


_mutant = partial(mutant, "stores")

MUTANTS = (
    _mutant("store-deleted-only-on-leader", (Catalog, "refresh_deletions", only_if_leading)),
    _mutant("write-to-deleted-store", (Catalog, "refuse_deleted", do_nothing)),
    _mutant(
        "no-read-your-writes",
        # After a failover a session reads whatever the next host has.
        (StoreReplica, "covers", always),
        live=LiveTest(
            "a host answers session reads locally, ignoring the session token",
            "sessions",
            "halves",
            ("read-your-writes", "monotonic-reads"),
            name="session-token-ignored",
        ),
    ),
    _mutant(
        "token-ignored-on-forward",
        (StoreRpc, "read", forgetful_read),
        world={"hosts": 5, **CUT_OFF},
        live=LiveTest(
            "a read that is forwarded to an owner does not carry the session token",
            "sessions",
            "halves",
            ("read-your-writes", "monotonic-reads"),
            name="session-token-not-forwarded",
        ),
    ),
    _mutant("fresh-by-heartbeat", (Freshness, "fresh_at", fresh_by_heartbeat), world=CUT_OFF),
    _mutant("hint-dropped", (ReplicaComponents, "_on_flushed", drops_hints)),
    _mutant("ack-before-sync", (ReplicaComponents, "_before_commit", acks_before_sync)),
    _mutant(
        "push-before-sync",
        (ReplicaComponents, "_before_commit", pushes_before_sync),
        (ReplicaComponents, "_pump", pumps_everything),
    ),
    _mutant(
        "applied-over-a-gap",
        (UpdateReceiver, "_take", takes_gaps),
        (ReplicaComponents, "on_peer", loses_its_place),
    ),
    _mutant(
        "long-update-uncut",
        (ReplicaComponents, "__init__", uncut),
        world={"texts": 1, "dead_after_s": 60.0},
    ),
    _mutant("parts-forgotten", (UpdateAssembler, "take", last_part_only), world={"texts": 1}),
    _mutant(
        "long-state-cut-short",
        (StoreReplica, "part", first_part_only),
        world={"texts": 2, **LOST_DISKS},
    ),
    _mutant("collected-early", (Collector, "cut", cuts_early), (StateMerger, "adopt", do_nothing)),
    mutant("partitions", "absent-member-ignored", (Collector, "cut", cuts_without_the_absent)),
    _mutant(
        "context-dropped",
        (StateMerger, "_join_register", joins_without_context),
        (StateMerger, "apply_all", applies_one_by_one),
    ),
    _mutant("range-skipped", (Exchange, "start", starts_half)),
    _mutant(
        "copy-keeps-its-name",
        (ReplicaComponents, "__init__", unmarked),
        # A restarted host resumes its actor without asking the other members.
        (ActorSelector, "_all_vouched", always),
        world={**LOST_DISKS, "kinds": ("put_back", "isolate"), "per_s": 2.5, "calls_per_s": 8.0},
    ),
    mutant("mixed", "ownership-union", (StoreParts, "__init__", ready_under_any_count)),
    live_only(
        "bounded-without-a-bound",
        (components, "Freshness", UnboundedStaleness),
        bug="a bounded read ignores its staleness bound",
        workload="staleness",
        nemesis="halves",
        finds=("too-old", "too-far-behind", "behind"),
    ),
    live_only(
        "hint-dropped",
        (components, "UpdateSender", SenderWithoutCatchUp),
        (UpdateReceiver, "_take", takes_gaps),
        bug="updates that a host missed while unreachable are never sent, and it ignores the gap",
        workload="sessions",
        nemesis="halves",
        finds=("diverged", "lost", "read-your-writes", "monotonic-reads"),
    ),
    live_only(
        "updates-skipped",
        (components, "UpdateSender", LossySender),
        (UpdateReceiver, "_take", takes_gaps),
        bug="every twentieth replication message is empty, and the receiver ignores the gap",
        workload="sessions",
        finds=("diverged", "lost", "read-your-writes", "monotonic-reads"),
    ),
    live_only(
        "tombstone-collected-early",
        (Collector, "cut", cuts_early),
        (store_components, "ReplicaConfig", SHORT_LOGS),
        bug="a tombstone is collected before every owner has it",
        workload=REMOVING,
        nemesis="halves",
        finds=("resurrected", "diverged"),
    ),
    live_only(
        "counter-merged-by-max",
        (PnCounter, "merge_wire", do_nothing),
        (PnCounter, "same_dot", _larger),
        bug="two versions of a writer's count are merged by taking the larger",
        workload="crdts",
        finds=("diverged", "lost", "counter"),
    ),
    live_only(
        "stores-dropped-at-start",
        (folder, "StoreFolder", EmptiedFolder),
        bug="a host loses its stores when it restarts",
        workload="crdts",
        nemesis="restart-all",
        finds=("lost",),
    ),
    live_only(
        "store-acknowledges-before-fsync",
        (ReplicaComponents, "_before_commit", acks_before_sync),
        (components, "RedoLog", LateLog),
        bug="a store's update is acknowledged up to half a second before it is on disk",
        workload="crdts",
        nemesis="restart-all",
        finds=("lost",),
    ),
)
