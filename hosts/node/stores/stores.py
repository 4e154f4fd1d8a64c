"""Opens a host's stores on demand, and passes messages, members and rings to them.

The store semantics are in `consistency`. A host also opens its stores when a peer sends a store
message, because it may own keys that its own program never uses. A cluster without stores has no
overhead.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

from quorate.consistency.catalog import KEY_PREFIX, NAMESPACE, has_definitions
from quorate.consistency.merkle.exchange import Report
from quorate.consistency.replica.definitions import check_store_name
from quorate.consistency.replica.key_versions import KeyVersion
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.ring.placement import Ring
from quorate.consistency.ring.rebalancer import Rebalancer
from quorate.consistency.store import former_owners
from quorate.consistency.store.context import StoreDependencies, Watcher
from quorate.consistency.store.stores import HostStores
from quorate.consistency.store.system_stores import refuse_internal_store
from quorate.consistency.store.tombstones import TombstoneCollector
from quorate.core.coordination import txn
from quorate.core.coordination.kv import KV, record_of
from quorate.core.errors import (
    CorruptStorage,
    LimitExceeded,
    QuorateError,
    StorageFull,
    Timeout,
    Unavailable,
    UsageError,
)
from quorate.core.group.signals import Signal
from quorate.core.machine.write_batch import EVENT_FIELDS
from quorate.core.raft.members import Configuration
from quorate.core.system.clock import NO_TIMER
from quorate.core.system.tasks import resolve
from quorate.core.wire.frames import ProtocolError
from quorate.core.wire.limits import Lane
from quorate.hosts.node.stores.components import (
    HOLDERS,
    REPORT,
    STORE,
    StoreHost,
    StoreNotifier,
    StoreParts,
)

RING_KEY = "ring"
REFRESH = "stores.refresh"
BEAT_S = 1.0
CHECK_S = 0.05
PROBLEMS_KEPT = 64
START_WAIT_RATIO = 0.8
"""How much of a call's time it may wait for a starting host. The rest is for its fallback."""


class StoresWatcher(Watcher, Protocol):
    """Receives the events of the stores once they are open."""

    def on_exchange(self, report: Report) -> None: ...


class Stores(StoreNotifier):
    """Manages the stores of one host. Accessing `request_handler` opens them."""

    def __init__(self, host: StoreHost, fresh_bytes: Callable[[int], bytes]) -> None:
        self._host = host
        self._group = host.group
        self._fresh_bytes = fresh_bytes
        self._kv = KV(host.group, NAMESPACE)
        self._open: StoreParts | None = None
        self._beat = NO_TIMER
        self._check_timer = NO_TIMER
        self._now = host.clock.monotonic
        self._leaderless_since: float | None = self._now()
        self._starting_until = 0.0
        """Until when calls wait for the host's first links to a majority. 0 once it had them."""
        self._started = Signal(host.loop.create_future, host.group.deadlines)
        self._proposing: asyncio.Task[None] | None = None
        self._ring_revision = 0
        self._checked_at: int = -1
        self._catalog_changed = True
        """Whether an entry may have defined a store since the last look."""
        self._stopped = False
        self.watcher: StoresWatcher | None = None
        self.when_opened: list[Callable[[], None]] = []
        self.problems: list[str] = []
        """The most recent problems for the operator, oldest first."""
        self.tell_problem: Callable[[str], None] = lambda text: None
        host.group.requests.handle(REFRESH, self._on_refresh)

    # --- opening ----------------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        return self._open is not None

    @property
    def is_refilling(self) -> bool:
        """Whether this host has yet to fetch keys that its data folder should have."""
        return self.is_behind or (self._open is not None and bool(self._open.replica.refill))

    @property
    def request_handler(self) -> HostStores:
        """The entry point for store calls. The first access opens the stores.

        Raises:
            CorruptStorage, StorageFailed, WrongDataFolder, Unavailable: The stores cannot be
            opened.
        """
        return self.parts.request_handler

    @property
    def replica(self) -> StoreReplica:
        return self.parts.replica

    @property
    def rebalancer(self) -> Rebalancer:
        return self.parts.rebalancer

    async def key_versions(self, name: str, key: str) -> list[KeyVersion] | None:
        """Return a key's version on its reachable owners, or None if there is no such store."""
        await self._group.read_point("local", None)
        self.start()
        return None if self._open is None else await self.request_handler.key_versions(name, key)

    def start(self) -> None:
        """Open the stores if the data folder or the group has any."""
        folder = self._host.folder
        if self._open is None and (has_definitions(folder.state.machine) or folder.has_stores):
            _ = self.parts  # this opens them

    def refresh(self) -> None:
        """Take the ring and the store definitions from the group's state at once."""
        self.start()
        self._check_timer.cancel()
        self._catalog_changed = True
        self._check_now()

    def exists(self, name: str) -> bool:
        """Return whether this host's copy of the group's state defines a store."""
        self.start()
        catalog = self._open and self._open.plane.catalog
        return catalog is not None and catalog.peek(catalog.storage_name(name)) is not None

    async def delete(self, name: str, request_id: str | None, timeout_s: float) -> bool:
        """See `Client.delete_store`."""
        refuse_internal_store(check_store_name(name))
        group = self._group
        until = group.clock.monotonic() + timeout_s
        await group.read_point("linearizable", timeout_s)
        plane = self.parts.plane
        self.refresh()
        request_id = request_id or str(group.new_id())
        existed = await plane.catalog.delete(name, request_id, plane.left(until))
        self.refresh()
        index = group.applied_index

        async def inform(peer: str) -> None:
            # Until a host knows of the deletion, it writes to the deleted store.
            with suppress(QuorateError, TimeoutError):
                async with asyncio.timeout(plane.left(until) / 2):
                    while await group.requests.ask(peer, REFRESH, [], timeout_s) < index:  # noqa: ASYNC110
                        await asyncio.sleep(CHECK_S)

        await asyncio.gather(*map(inform, plane.replica.others()))
        return existed

    def _on_refresh(self, peer: str, args: list[Any], reply: Callable[[object], None]) -> None:
        if self._open is not None:
            self.refresh()
        reply(self._group.applied_index)

    @property
    def parts(self) -> StoreParts:
        found = self._open
        if found is None:
            host = self._host
            if self._stopped:
                raise Unavailable("the host is stopped or stopping")
            found = self._open = StoreParts(self, host)
            if self.watcher is not None:
                found.plane.watcher = self.watcher
                found.exchange.on_report = self.watcher.on_exchange
            self._take_members(host.configuration)
            self._check_now()
            found.replica.start()
            found.rebalancer.start()
            found.plane.spawn(TombstoneCollector(found.plane).run(), "collect strong tombstones")
            for peer in filter(host.mesh.is_up, host.mesh.peers):
                found.on_peer(peer, up=True)
            self._on_beat()
            for tell in self.when_opened:
                tell()
        return found

    def context(self) -> StoreDependencies:
        """Return the host services that the stores use."""
        host = self._host
        settings = self._host.settings
        return StoreDependencies(
            cluster=settings.cluster,
            secret=settings.secret,
            is_up=host.mesh.is_up,
            rtt_s=host.mesh.rtt,
            strong_holders=self._strong_holders,
            cut_off=self.cut_off,
            stays_cut_off=self.stays_cut_off,
            fresh_bytes=self._fresh_bytes,
            make_future=host.loop.create_future,
            on_problem=self.on_problem,
            on_fatal=host.on_fatal,
        )

    # --- this host's view of the group ------------------------------------------------------------

    def cut_off(self) -> bool:
        """Return whether this host reaches no majority, or has had no leader for two elections."""
        group = self._group
        if not group.quorum_reachable:
            return True
        since = self._leaderless_since
        grace_s = 2 * self._host.settings.election_max_s
        return since is not None and self._now() - since > grace_s

    async def stays_cut_off(self, until: float) -> bool:
        """Like `cut_off`, but first let a host that is starting connect to its peers.

        The wait ends before the deadline `until`, so that the partition policy can still apply.
        """
        now = self._now()
        if now < self._starting_until and self.cut_off():
            until = min(self._starting_until, now + (until - now) * START_WAIT_RATIO)
            await self._started.until(lambda: not self._starting_until, until)
        return self.cut_off()

    def _check_started(self) -> None:
        if self._starting_until and self._group.quorum_reachable:
            self._starting_until = 0.0
            # The election can begin only now.
            self._leaderless_since = self._leaderless_since and self._now()
            self._started.notify()

    def _strong_holders(self, index: int) -> tuple[str, ...]:
        host = self._host
        driver = host.driver
        leader = host.group.leader
        behind = driver is not None and driver.journal.durable_last < index
        holders = [] if behind else [host.host_id]
        if leader == host.host_id and driver is not None:
            progress: dict[str, Any] = driver.node.leadership.progress
            holders += sorted(peer for peer, one in progress.items() if one.match >= index)
        elif leader is not None:
            holders.append(leader)
        return tuple(dict.fromkeys(holders))

    # --- events from the host ---------------------------------------------------------------------

    def on_starting(self) -> None:
        self._starting_until = self._now() + self._host.settings.leader_wait_s

    def on_caught_up(self) -> None:
        """Start the refill, if one is needed, now that the ring and the definitions are current."""
        self.is_behind = False
        if self._open is not None:
            self._open.rebalancer.acquisition.on_caught_up()

    def on_message(self, peer: str, message: dict[str, Any]) -> None:
        """Handle a store message. Raises `ProtocolError` if it is malformed."""
        if not self._stopped:
            try:
                stores = self.parts
            except StorageFull:
                return  # no disk space to open the stores; the sender will resend
            try:
                stores.on_message(peer, message)
            except CorruptStorage as error:  # unacknowledged, so the sender keeps its updates
                self.on_problem(str(error))
            except UsageError as error:
                raise ProtocolError(f"host {peer!r}: {error}") from error

    def on_peer(self, peer: str, *, up: bool) -> None:
        self._check_started()
        if self._open is not None:
            if not up:
                self._open.plane.timeouts.on_failure(peer)
            self._open.on_peer(peer, up=up)
            self._open.plane.notification.notify()

    def on_leader(self, leader: str | None) -> None:
        if leader is None:
            self._leaderless_since = self._leaderless_since or self._now()
        else:
            self._leaderless_since = None
        if self._open is not None:
            self._open.coordinator.on_leader(leader == self._host.host_id)
            self._open.plane.notification.notify()
            self._on_beat()

    def on_configuration(self, configuration: Configuration) -> None:
        self._check_started()
        self._take_members(configuration)

    def _take_members(self, configuration: Configuration) -> None:
        stores = self._open
        ids = [member.id for member in configuration.members]
        if stores is not None and ids:
            stores.replica.on_members(ids)
            stores.rebalancer.on_members(ids)
            stores.coordinator.members = frozenset(ids)

    def on_applied(self, is_snapshot: bool = False) -> None:
        """Handle newly applied Raft entries, or an installed snapshot."""
        if self._open is not None:
            self._open.plane.on_strong_applied(is_snapshot=is_snapshot)
            events = self._group.machine.entry_events
            keys = events[3::EVENT_FIELDS] if NAMESPACE in events[2::EVENT_FIELDS] else ()
            changed = is_snapshot or (keys and any(key.startswith(KEY_PREFIX) for key in keys))
            if changed and not self._stopped:
                self._catalog_changed = True
                self._open.request_handler.refresh_deletions()  # before any waiting call resumes
            if self._check_timer is NO_TIMER and not self._stopped:
                self._check_timer = self._host.loop.call_later(CHECK_S, self._check_now)

    def _check_now(self) -> None:
        """Apply changes to the ring record and the store definitions."""
        self._check_timer = NO_TIMER
        stores = self._open
        machine = self._group.machine
        if stores is None or self._stopped or machine.revision == self._checked_at:
            return
        self._checked_at = machine.revision
        try:
            if self._catalog_changed:  # a scan sorts all unflushed keys of the group
                # First, because a new ring needs the replica counts.
                stores.request_handler.refresh_definitions()
                self._catalog_changed = False
        except QuorateError as error:
            self.on_problem(str(error))
        row = machine.kv_get(RING_KEY, NAMESPACE)
        if row is not None and row.mod_revision != self._ring_revision:
            self._ring_revision = row.mod_revision
            try:
                ring = Ring.from_plain(record_of(row).value)
            except UsageError as error:
                self.on_problem(f"the ring record cannot be read: {error}")
            else:
                stores.on_ring(ring)

    # --- the ring ---------------------------------------------------------------------------------

    def _on_beat(self) -> None:
        """Report progress to the ring coordinator every second.

        On the leader, also update the ring.
        """
        self._beat.cancel()
        stores = self._open
        host = self._host
        if stores is None or self._stopped:
            return
        self._beat = host.loop.call_later(BEAT_S, self._on_beat)
        report = stores.report()
        leader = host.group.leader
        holders = stores.rebalancer.absent_holders()
        stores.coordinator.on_leader(host.group.leads)
        stores.coordinator.quorum = host.group.quorum_reachable
        if host.group.leads:
            stores.coordinator.on_report(host.host_id, report, holders)
            self._propose(stores)
        elif leader is not None:
            message = {"type": STORE, "k": REPORT, "r": report.to_plain()}
            self.send(leader, {**message, HOLDERS: holders} if holders else message, False)

    def _propose(self, stores: StoreParts) -> None:
        if self._proposing is None and (proposal := stores.coordinator.propose()):
            row = self._group.machine.kv_get(RING_KEY, NAMESPACE)
            work = self._write_ring(proposal.ring, row.mod_revision if row else 0)
            self._proposing = stores.plane.spawn(work, "write the ring")

    async def _write_ring(self, ring: Ring, revision: int) -> None:
        """Write the ring, if its record still has the revision on which the proposal was based."""
        host = self._host
        current = self.parts.coordinator.ring
        owners = current.hosts if current else ()
        leaving = {owner: self._folder_of(owner) for owner in owners if owner not in ring.hosts}
        try:
            with host.group.error_log.attempt("the assignment of store keys to hosts"):
                if leaving:
                    record = former_owners.with_departures(
                        host.group, leaving, host.configuration.ids
                    )
                    writes = txn.put(RING_KEY, ring.to_plain()), txn.put(former_owners.KEY, record)
                    await self._kv.txn(
                        txn.If(txn.revision(RING_KEY) == revision), txn.Then(*writes)
                    )
                elif revision:
                    await self._kv.cas(RING_KEY, ring.to_plain(), revision=revision)
                else:
                    await self._kv.cas(RING_KEY, ring.to_plain(), version=0)
        finally:
            self._proposing = None

    def _folder_of(self, member: str) -> str:
        """Return the ID of the data folder that a member last announced, or ""."""
        if member == self._host.host_id:
            return self._host.folder.journal.folder_id
        return str(self._host.mesh.about(member).get("folder", ""))

    def has_kept_data(self, host: str) -> bool:
        departure = former_owners.departures(self._group).get(host)
        return departure is not None and departure.folder == self._folder_of(host) != ""

    def awaits_reports(self, member: str) -> bool:
        """Return whether a new leader cannot tell yet if an absent `member` has a last copy."""
        host = self._host
        if self._open is None or host.mesh.is_up(member):
            return False
        reporting = [host.host_id, *filter(host.mesh.is_up, host.configuration.ids)]
        has_left_ring = member in former_owners.departures(host.group)
        return has_left_ring and not all(map(self._open.coordinator.has_report, reporting))

    def has_last_copy(self, member: str) -> bool:
        """Return whether removing `member` would discard keys. Only the leader knows all cases."""
        self.refresh()
        return self._open is not None and (
            self._open.rebalancer.depends_on(member) or self._open.coordinator.depends_on(member)
        )

    def on_ready(self, epoch: int) -> None:
        """Tell the ring coordinator immediately that this host has all of its new keys."""
        if self._open is not None:
            self._open.plane.on_ready()
        self._host.loop.call_soon(self._on_beat)

    def on_problem(self, text: str) -> None:
        self.keep_problem(text)
        self.tell_problem(text)

    def on_lost(self, hosts: Sequence[str], done: Callable[[], None]) -> None:
        self.on_problem(f"store keys were lost: only the removed {', '.join(hosts)} had them")
        self.parts.plane.spawn(self._record_loss(hosts, done), "record lost keys")

    async def _record_loss(self, hosts: Sequence[str], done: Callable[[], None]) -> None:
        """Retry until the group knows. Until then the keys are refused, not shown as missing."""
        plane = self.parts.plane
        recorded = False
        while not recorded and not self._stopped:
            with self._group.error_log.attempt("the recording of lost store keys"):
                await plane.lost_keys.record(hosts, plane.replica.hlc.now(0))
                recorded = True
            await asyncio.sleep(BEAT_S)  # also lets the other hosts apply the record
        done()

    def keep_problem(self, text: str) -> None:
        if not self.problems or self.problems[-1] != text:
            self.problems = [*self.problems[1 - PROBLEMS_KEPT :], text]

    def send(self, peer: str, message: dict[str, Any], bulk: bool) -> bool:
        """Send a store message. Return False if it was certainly not sent."""
        try:
            return self._host.mesh.send(peer, message, Lane.BULK if bulk else Lane.NORMAL)
        except LimitExceeded:
            return False

    async def drain(self, timeout_s: float) -> None:
        """Hand all keys over to other hosts. On `Timeout`, this host remains an owner."""
        stores = self._open
        if stores is None:
            return
        done = stores.plane.future()
        stores.rebalancer.drain(partial(resolve, done))
        self._on_beat()
        try:
            async with asyncio.timeout(timeout_s):
                await done
        except TimeoutError:
            why = stores.rebalancer.what_holds_up()
            stores.rebalancer.stay()
            raise Timeout(
                f"host {self._host.host_id!r} could not hand its keys over within "
                f"{timeout_s:g} s; it stays an owner. Cause: {why}"
            ) from None

    def stay(self) -> None:
        """Undo `drain`, so that this host owns keys again. Safe to call at any time."""
        if self._open is not None:
            self._open.rebalancer.stay()

    # --- shutdown ---------------------------------------------------------------------------------

    def be_quiet(self, failure: QuorateError | None) -> None:
        """Stop all background work and sending. Safe to call twice."""
        self._stopped = True
        self._started.stop()
        self._beat.cancel()
        self._check_timer.cancel()
        if self._open is not None:
            self._open.be_quiet(failure)

    async def close(self, *, flush: bool) -> None:
        """Stop and close the files. With `flush`, persist the states and the log first."""
        self._stopped = True
        if self._open is not None:
            await self._open.close(flush=flush)

    def statistics(self) -> dict[str, Any]:
        return {} if self._open is None else self._open.statistics()
