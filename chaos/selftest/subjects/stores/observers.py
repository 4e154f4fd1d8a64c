"""Wrappers that report every update, ring, replica message and strong write to `Oracle`.

They change no behaviour, except to drop messages that exceed the run's small size limit.
"""

from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.selftest.subjects.stores.deletion import SCRATCH
from quorate.chaos.selftest.subjects.stores.history import Edit, Vector
from quorate.chaos.selftest.subjects.stores.invariants import Oracle
from quorate.chaos.selftest.subjects.stores.settings import MESSAGE_BYTES_MAX
from quorate.chaos.virtual.storage.memory_engine import MemoryEngine, MemoryWriter
from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.replica import StoreReplica, Update
from quorate.consistency.replica.states import CrdtState
from quorate.consistency.ring.placement import Ring
from quorate.consistency.store.context import StoreContext
from quorate.core.machine.results import is_failed
from quorate.core.machine.timestamped_records import TimestampedRecords
from quorate.core.values import codec
from quorate.hosts.node.host import Host
from quorate.hosts.node.membership.members import Members
from quorate.hosts.node.stores import components
from quorate.hosts.node.stores.stores import Stores


def witnesses(watch: Oracle) -> tuple[Change, ...]:
    """Return the patches that make hosts report to `watch`."""

    class Replica(WitnessedReplica):
        observer = watch

    send, put, conflict = Stores.send, TimestampedRecords.put, StoreContext.on_conflict
    leave, remove, put_many = Host.leave, Members.remove, TimestampedRecords.put_many

    def observed_send(stores: Any, peer: str, message: dict[str, Any], bulk: bool) -> bool:
        if len(codec.dumps(message)) > MESSAGE_BYTES_MAX:
            return False
        watch.on_sent(watch.places[stores._host.host_id], peer, message)
        return send(stores, peer, message, bulk)

    def tell_strong(command: list[Any], result: Any) -> Any:
        if not is_failed(result):
            _, _, namespace, key, data, *_ = command
            watch.on_strong(namespace, key, result[1], result[2], data)
        return result

    def observed_put(stamped: Any, command: list[Any]) -> Any:
        return tell_strong(command, put(stamped, command))

    def observed_put_many(stamped: Any, commands: list[list[Any]]) -> Any:
        results = put_many(stamped, commands)
        return None if results is None else [*map(tell_strong, commands, results, strict=False)]

    def observed_conflict(plane: StoreContext, met: Conflict) -> None:
        watch.on_conflict(plane.host_id, met)
        conflict(plane, met)

    async def observed_leave(host: Host, **options: Any) -> None:
        await leave(host, **options)
        watch.left.add(host.id)

    async def observed_remove(members: Members, host_id: str, **options: Any) -> None:
        if options.get("force"):
            watch.forced.add(host_id)
        await remove(members, host_id, **options)

    return (
        (Members, "remove", observed_remove),
        (Host, "leave", observed_leave),
        (components, "StoreReplica", Replica),
        (Stores, "send", observed_send),
        (TimestampedRecords, "put", observed_put),
        (TimestampedRecords, "put_many", observed_put_many),
        (StoreContext, "on_conflict", observed_conflict),
    )


class WatchedLog(MemoryEngine):
    """A log engine that reports each commit before its callers learn of it."""

    on_commit: Any

    def _apply(self, writer: MemoryWriter) -> None:
        super()._apply(writer)
        self.on_commit(writer.ops)


class WitnessedReplica(StoreReplica):
    """A replica that reports its updates and rings."""

    observer: Oracle

    def __init__(self, **options: Any) -> None:
        place, log = self.observer.places[options["host_id"]], options["log"]
        place.scan_log(log)
        log.__class__, log.on_commit = WatchedLog, place.on_commit
        super().__init__(**options)
        place.opened(self, log)
        self.observer.on_started(place)

    def on_ring(self, ring: Ring) -> None:
        self.observer.on_ring(ring)
        super().on_ring(ring)

    def put(self, store: str, key: str, value: bytes | None, **options: Any) -> Update:
        seen = self.observer.seen(self, store, key)
        update = super().put(store, key, value, **options)
        plain = None if value is None else codec.decode_value(value)
        if not store.startswith(SCRATCH):
            self._made(update, plain, seen, is_delete=value is None)
        return update

    def operate(
        self, store: str, key: str, kind: str, op: str, args: list[Any], **options: Any
    ) -> Update:
        seen, recorded = self.observer.seen(self, store, key), args
        state = self.read(store, key)
        if kind == "sequence" and op == "delete" and isinstance(state, CrdtState):
            recorded = state.crdt.value()[args[0] : args[0] + 1]
        update = super().operate(store, key, kind, op, args, **options)
        self._made(update, [kind, op, recorded], seen, is_delete=op == "reset")
        return update

    def _made(self, update: Update, value: Any, seen: Vector, *, is_delete: bool) -> None:
        self.observer.on_made(
            Edit(
                self.host_id,
                update.store,
                update.key,
                (self.actor, update.seq),
                update.stamp,
                value,
                is_delete,
                seen,
                self.observer.now(),
            )
        )
