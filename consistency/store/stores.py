"""Opens the stores of one host, and serves store requests from other hosts.

Each store has one `StoreComponents` object per host. The Raft group decides its definition
(`catalog.py`).
"""

import logging
from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.consistency.crdt.values import value_bytes
from quorate.consistency.guarantees import levels
from quorate.consistency.guarantees.levels import ReadLevel
from quorate.consistency.guarantees.session import Session
from quorate.consistency.replica.definitions import (
    SIBLINGS_MAX,
    StoreDef,
    check_key,
    check_store_name,
)
from quorate.consistency.replica.key_versions import KeyVersion, version_of
from quorate.consistency.store import rpc
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.keyspace import Keyspace
from quorate.consistency.store.listing import KEYS_LIMIT_MAX_KEYS, Listing
from quorate.consistency.store.log_storage import StoreLogStorage
from quorate.consistency.store.merge_functions import check_merge, semantic_merge
from quorate.consistency.store.options import Defaults
from quorate.consistency.store.purge import purge_deleted
from quorate.consistency.store.reads import CHECK_AGAIN_S, Reads
from quorate.consistency.store.request_ids import RequestIds
from quorate.consistency.store.rpc import StoreRpc, past_of, wanted_of
from quorate.consistency.store.store import Store, StoreComponents
from quorate.consistency.store.typed_store import TypedStore
from quorate.consistency.store.writes import Writes
from quorate.core.errors import (
    ConfigError,
    NotCommitted,
    NotFound,
    QuorateError,
    Unavailable,
    UsageError,
)

REPLICAS_MAX_HOSTS = 64
SIBLINGS_LIMIT_VALUES = 4096
ASK_S = 5.0
PROVISIONAL_AFTER_S = 1.0
"""Seconds that a call first waits for the group to confirm a store's definition or the ring."""
DEFINITION_WAIT_S = 1.0
DELETED = "host %r discards its data of the deleted store %r, even the latest updates"

log = logging.getLogger("quorate.stores")


class HostStores:
    """The stores of one host."""

    def __init__(self, plane: StoreContext) -> None:
        self.plane = plane
        self._catalog = plane.catalog
        self.forward = StoreRpc(plane, self.answer)
        self._parts: dict[str, StoreComponents] = {}
        self._refused: dict[str, ConfigError] = {}
        self._asking: set[str] = set()
        self._declarations: dict[str, Callable[[], StoreDef]] = {}
        """Repeats the opening of a store whose omitted options a new host could not look up."""
        self.request_ids = RequestIds(plane, self._of_the_system)
        plane.on_placement.append(self._on_placement)

    # --- local callers ----------------------------------------------------------------------------

    def store(
        self,
        name: str,
        *,
        type: Any = None,
        replicas: int | None = None,
        resolver: str | None = None,
        merge: Callable[[list[Any]], Any] | None = None,
        merge_samples: list[Any] | None = None,
        siblings_max: int = SIBLINGS_MAX,
        on_partition: str = "continue",
        consistency: str | None = None,
        durable: bool = True,
    ) -> Store:
        """See `Host.store`. Raises `ConfigError`, `UsageError`."""
        what = f"store {name!r:.60}"
        levels.check_count("siblings_max", siblings_max, SIBLINGS_LIMIT_VALUES, what)
        policy = levels.check_on_partition(on_partition, what)
        given = {"replicas": replicas, "resolver": resolver, "merge": merge, "durable": durable}
        is_implicit = consistency is None
        weak_option = levels.weak_option(given) if is_implicit else ""
        level = levels.check_update_level(
            "strong" if is_implicit else consistency, crdt=consistency == "crdt", what=what
        )
        levels.check_flag("durable", durable, what)

        def open_parts() -> StoreComponents:
            declare = partial(self._definition_of, name, replicas, resolver, merge, merge_samples)
            definition = declare()
            if self.plane.group.lacks_state:
                self._declarations[definition.name] = declare
            return self._parts_of(definition, defined=replicas is not None or resolver is not None)

        defaults = Defaults(level, policy, durable, siblings_max, is_implicit, weak_option)
        store: Store = Store(open_parts(), defaults, open_parts)
        return store if type is None else TypedStore(store, type)

    def _definition_of(
        self, name: str, replicas: Any, resolver: Any, merge: Any, samples: list[Any] | None
    ) -> StoreDef:
        what = f"store {check_store_name(name)!r}"
        name = self._catalog.storage_name(name)
        known = self._catalog.find(name)
        if replicas is None:
            replicas = known.replicas if known else 3
        if resolver is None:
            resolver = ("lww" if merge is None else "merge") if known is None else known.resolver
        levels.check_count("replicas", replicas, REPLICAS_MAX_HOSTS, what)
        if merge is not None and resolver != "merge":
            raise ConfigError(f"{what}: merge= goes with resolver='merge', not {resolver!r}")
        if resolver == "merge":
            if merge is None and known is None:
                raise ConfigError(
                    f"{what}: resolver='merge' needs merge=, a function of a list of values, such "
                    "as quorate.semantic_merge"
                )
            if merge is not None and merge is not semantic_merge:
                check_merge(merge, samples)
        return StoreDef(name, resolver, merge, replicas).check()

    def _parts_of(self, declared: StoreDef, *, defined: bool) -> StoreComponents:
        name = declared.name
        catalog = self._catalog
        known = catalog.agreed.get(name)
        if known is None and (peeked := catalog.peek(name)) is not None:
            catalog.compare(declared, peeked)
            known = catalog.take(peeked._replace(merge=declared.merge))
        if known is not None:
            if defined:
                catalog.compare(declared, known)
            if declared.merge is not None and declared.merge is not known.merge:
                known = catalog.take(known._replace(merge=declared.merge))
            self._refused.pop(name, None)
        parts = self._made(known or declared)
        if known is None and name not in self._asking:
            self._asking.add(name)
            self.plane.spawn(self._ask(declared), f"define store {name}")
        return parts

    def _made(self, definition: StoreDef) -> StoreComponents:
        name = definition.name
        parts = self._parts.get(name)
        if parts is None:
            core = Keyspace(self.plane, definition)
            writes = Writes(core, self.forward, self.request_ids)
            reads = Reads(core, self.forward)
            parts = self._parts[name] = StoreComponents(
                core, writes, reads, Listing(core, self.forward), StoreLogStorage
            )
            parts.ready = lambda until: self._ready(parts, until)
        if agreed := self._catalog.agreed.get(name):
            self._redefine(parts, agreed)
        return parts

    def _redefine(self, parts: StoreComponents, agreed: StoreDef) -> None:
        """Adopt the group's definition of a store.

        If the local definition differed, local calls fail from now on. Requests from other hosts
        are served under the agreed definition.
        """
        declare = self._declarations.pop(agreed.name, None)
        try:
            self._catalog.compare(declare() if declare else parts.core.definition, agreed)
        except ConfigError as error:
            self._refused[agreed.name] = error
            self.plane.notification.notify()
        if parts.core.definition is not agreed:  # every `host.store(name)` comes here
            parts.core.redefine(agreed)
        parts.agreed = self._is_agreed(agreed.name) and not self.plane.replica.refill

    def _is_agreed(self, name: str) -> bool:
        return (
            self.plane.placement is not None
            and name in self._catalog.agreed
            and name not in self._refused
        )

    async def _ask(self, declared: StoreDef) -> None:
        """Register the store with the group, retrying until the group answers."""
        plane = self.plane
        name = declared.name
        what = f"the definition of store {name!r}"
        declare = self._declarations.get(name)
        try:
            while True:
                try:
                    if declare:
                        await plane.group.read_point("local", ASK_S)
                        declared = declare()
                    await plane.catalog.agree(declared, ASK_S)
                    await plane.keyring.ready(ASK_S)
                    break
                except Unavailable as error:
                    plane.check()
                    plane.group.error_log.ended(what, error)
                    await plane.notification.wait(plane.after(PROVISIONAL_AFTER_S / 4))
        except ConfigError as error:
            self._refused[name] = error
            plane.context.on_problem(str(error))
        except QuorateError as error:
            plane.context.on_problem(f"store {name!r} could not be defined: {error}")
        finally:
            self._asking.discard(name)
            plane.group.error_log.succeeded(what)
        if agreed := plane.catalog.agreed.get(name):
            self._made(agreed)
        plane.notification.notify()

    async def _ready(self, parts: StoreComponents, until: float) -> None:
        """Wait for the store's definition and the ring, or else use the provisional definition."""
        plane = self.plane
        name = parts.core.name
        await self._wait_for_keys(parts.core, until)

        def settled() -> bool:
            return self._is_agreed(name) or name in self._refused or parts.core.is_deleted

        if not settled() and not plane.context.cut_off():
            now = plane.now()
            await plane.notification.until(settled, plane.after(PROVISIONAL_AFTER_S, until))
            # A group that is only slow is worth waiting for: without a ring, no owner is known.
            await plane.notification.until(
                lambda: settled() or plane.context.cut_off(), (now + until) / 2
            )
        plane.check()
        if name in self._refused:
            raise self._refused[name]
        if name not in plane.catalog.agreed and not parts.core.is_deleted:
            plane.replica.define(parts.core.definition, agreed=False)

    async def _wait_for_keys(self, core: Keyspace, until: float) -> None:
        """During a refill, wait until others can answer for this host. Raises `StaleReplica`."""
        plane = self.plane
        if plane.replica.refill:
            await plane.context.stays_cut_off(until)
        while plane.lacks_keys():
            if core.definition.replicas > 1 and plane.can_forward() and not plane.context.cut_off():
                return
            if not plane.left(until):
                raise plane.refill_error()
            await plane.pause(CHECK_AGAIN_S, until)

    async def _of_the_system(self, name: str, replicas: int, until: float) -> Keyspace:
        self.store(name, replicas=replicas, resolver="lww", consistency="eventual")
        await self._parts[name].ready(until)
        return self._parts[name].core

    def parts(self, name: str) -> StoreComponents:
        """Return the parts of a store that is already open."""
        return self._parts[name]

    async def key_versions(self, name: str, key: str) -> list[KeyVersion] | None:
        """Return `StoreRpc.versions` for a store given by name, or None for an unknown store."""
        name = self._catalog.storage_name(name)
        parts = self._parts.get(name)
        if not (parts or self._catalog.peek(name)):
            return None
        core = (parts or self._asked_for(name)).core
        await self._wait_for_keys(core, self.plane.until(None))
        return await self.forward.versions(core, check_key(key))

    def session(self, token: bytes | None = None) -> Session:
        session = Session(self.plane.keyring, token)
        if token is None and (loss := self.plane.lost_keys.latest) is not None:
            session.saw({}, loss.log_index)  # it began after the loss
        return session

    # --- notifications ----------------------------------------------------------------------------

    def refresh_deletions(self) -> None:
        """Retire the stores that the group has deleted."""
        if deleted := self._catalog.refresh_deletions():
            for name in deleted:
                self._refused.pop(name, None)
                if parts := self._parts.pop(name, None):
                    parts.agreed = False
                    log.warning(DELETED, self.plane.host_id, self._catalog.public_name(name))
                self.plane.on_deleted(name)
            self.plane.spawn(purge_deleted(self.plane), "purge deleted stores")

    def refresh_definitions(self) -> None:
        """Pick up store definitions after the group's state has changed."""
        self.refresh_deletions()
        for definition in self._catalog.refresh(self._merge_of):
            if definition.name in self._parts:
                self._made(definition)

    def _merge_of(self, name: str) -> Any:
        parts = self._parts.get(name)
        return None if parts is None else parts.core.definition.merge

    def _on_placement(self) -> None:
        for name, parts in self._parts.items():
            parts.core.place()
            parts.agreed = self._is_agreed(name) and not self.plane.replica.refill

    # --- requests from other hosts ----------------------------------------------------------------

    async def answer(self, method: str, args: list[Any]) -> Any:
        """Serve a request from another host.

        Raises `QuorateError`, or an error such as `TypeError` for malformed arguments.
        """
        await self._placed()
        if method != rpc.WRITE:
            await self._await_definition(check_store_name(args[0]))
        parts = self._asked_for(args[0])
        if method == rpc.KEYS:
            _, prefix, after, limit = args
            await parts.listing.ready(str(prefix))
            limit = min(int(limit), KEYS_LIMIT_MAX_KEYS)
            return parts.listing.for_peer(str(prefix), str(after), limit)
        key = check_key(args[1])
        if method in (rpc.FETCH, rpc.VERSION) and not parts.core.is_home(key):
            raise NotCommitted(f"host {self.plane.host_id!r} does not own key {key!r}")
        if method == rpc.VERSION:
            return list(version_of(parts.core.state(key)))
        if method == rpc.FETCH:
            flat, strong, stamp, wait_ms = args[2:]
            past = past_of(flat, strong, stamp)
            await parts.writes.caught_up(key, past, self._until(wait_ms))
            parts.writes.refuse_missing(key, past)
            if not parts.core.is_home(key):
                raise NotCommitted(f"key {key!r} has moved away from {self.plane.host_id!r}")
            if not await parts.reads.synced(key, self.plane.after(ASK_S)):
                raise NotCommitted(
                    f"host {self.plane.host_id!r} has not written {key!r} to disk yet"
                )
            return self.plane.replica.export_or_cut(parts.core.name, key)
        if method == rpc.READ:
            return await self._read(parts, key, args[2:])
        return await self._write(parts, key, args[2:])

    async def _placed(self) -> None:
        """Wait briefly for the ring, and raise `NotCommitted` without it.

        A host that has just started does not know which keys it owns, and must not answer as if it
        had all of them.
        """
        plane = self.plane
        if plane.lacks_keys():
            raise NotCommitted(str(plane.refill_error()))  # so that the peer tries another owner
        if not await plane.wait_for_ring(plane.after(PROVISIONAL_AFTER_S)):
            plane.check()
            raise NotCommitted(f"host {plane.host_id!r} does not know yet who owns which keys")

    async def _await_definition(self, name: str) -> None:
        """Wait briefly for a new store's definition, which the requester may have applied first."""
        plane = self.plane
        until = plane.after(DEFINITION_WAIT_S)
        while plane.catalog.find(name) is None and plane.left(until):
            await plane.pause(DEFINITION_WAIT_S, until)

    def _asked_for(self, name: Any) -> StoreComponents:
        parts = self._parts.get(check_store_name(name))
        catalog = self._catalog
        if parts is not None and name in catalog.agreed:
            return parts
        if (definition := catalog.find(name)) is None:
            raise NotCommitted(f"host {self.plane.host_id!r} does not know store {name!r} yet")
        if name not in catalog.agreed:
            definition = catalog.take(definition._replace(merge=self._merge_of(name)))
        return self._made(definition)

    def _until(self, wait_ms: Any) -> float:
        """Return the monotonic time at which the requesting host stops waiting."""
        return self.plane.after(min(max(int(wait_ms), 0), 60_000) / 1000)

    async def _read(self, parts: StoreComponents, key: str, args: list[Any]) -> Any:
        level, flat, strong, stamp, wait_ms, *among = args
        until = self._until(wait_ms)
        past = past_of(flat, strong, stamp)
        reads = parts.reads
        if among:
            reads = reads.asked_for([value_bytes(part, "a part of a read") for part in among[0]])
        view = await reads.here(key, _level_of(level), past, until)
        return [view.to_plain(), parts.reads.strong_index(key)]

    async def _write(self, parts: StoreComponents, key: str, args: list[Any]) -> Any:
        call, options, flat, strong, stamp, wait_ms = args
        until = self._until(wait_ms)
        wanted = wanted_of(options, past_of(flat, strong, stamp), until)
        try:
            receipt = await parts.writes.for_another(key, call, wanted)
        except NotFound as error:  # the requester may not know of the deletion yet
            raise NotCommitted(f"{parts.core.what(key)}: the store was just deleted") from error
        answer = [*receipt.version, list(receipt.replicas), receipt.durable, receipt.epoch]
        return answer if receipt else [*answer, False]

    def statistics(self) -> dict[str, object]:
        return {
            "stores": {name: parts.core.statistics() for name, parts in self._parts.items()},
            "forward": self.forward.statistics(),
            **self.plane.statistics(),
        }


def _level_of(level: Any) -> ReadLevel:
    """Parse a read level from a message. Raises `UsageError`."""
    match level:
        case ["local" | "session" as name]:
            return name
        case ["bounded", ms, versions]:
            return levels.bounded(ms=ms, versions=versions)
        case _:
            raise UsageError(f"unsupported read level {level!r:.60} in a request from another host")
