"""The state that all stores of a host share: the replica, the strong plane and the wait queues.

`StoreContext` holds these parts and passes notifications between them. It may be used only from the
host's event loop.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Protocol

from quorate.consistency.catalog import NAMESPACE, Catalog, stored_value
from quorate.consistency.guarantees.keyring import KEY_NAME, Keyring
from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.hooks import ReplicaHooks
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.ring.placement import PARTITIONS, Placement, Ring
from quorate.consistency.ring.ports import COPY
from quorate.consistency.store.admission import StoreBacklog
from quorate.consistency.store.forwarded_writes import ForwardedWrites
from quorate.consistency.store.lost_keys import LostKeys
from quorate.consistency.store.owner_timeouts import OwnerTimeouts
from quorate.consistency.store.shadowed_values import ShadowedValues
from quorate.consistency.store.strong_changes import StrongChanges
from quorate.consistency.store.waits import DurableQueue, ReplicationWaitQueue
from quorate.consistency.strong_plane import StrongPlane
from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.coordination.kv import KV
from quorate.core.errors import (
    InvariantBroken,
    QuorateError,
    StaleReplica,
    Stopped,
    Timeout,
    Unavailable,
)
from quorate.core.group.failure_rules import Failure, ending_error
from quorate.core.group.group import Group
from quorate.core.group.signals import MakeFuture, Signal
from quorate.core.overload_errors import OverloadTimeout
from quorate.core.structures.prefix_index import PrefixIndex
from quorate.core.system.tasks import cancel_and_wait, resolve

VOLATILE_TURN_UPDATES = 64


@dataclass(frozen=True, slots=True)
class StoreDependencies:
    """The host's settings and callbacks that the stores need."""

    cluster: str
    secret: str | None = field(repr=False)
    is_up: Callable[[str], bool]
    """Whether the link to a peer is up."""
    rtt_s: Callable[[str], float | None]
    strong_holders: Callable[[int], tuple[str, ...]]
    """The hosts known to have the group's log up to an index on disk."""
    cut_off: Callable[[], bool]
    """Whether this host cannot reach a majority."""
    stays_cut_off: Callable[[float], Awaitable[bool]]
    """The same, after a host that is starting has had time to connect. Takes a call's deadline."""
    fresh_bytes: Callable[[int], bytes]
    make_future: MakeFuture
    """Creates a future on the host's event loop, without checking the caller's loop."""
    on_problem: Callable[[str], None]
    on_fatal: Callable[[BaseException], None]


def _all_heard(partition: int, replicas: int) -> frozenset[str]:
    return frozenset()


Listener = Callable[[str, str], None]
"""Called with (store, key) after the key's local state has changed."""


class Watcher(Protocol):
    """An observer of changes and conflicts in all stores of the host."""

    def on_changed(self, store: str, key: str) -> None: ...
    def on_conflict(self, conflict: Conflict) -> None: ...
    def on_overwritten(self, conflict: Conflict) -> None: ...


class StoreContext(ReplicaHooks):
    """The shared state of one host's stores. It also implements the replica's hooks."""

    def __init__(self, group: Group, context: StoreDependencies) -> None:
        self.group = group
        self.context = context
        self.host_id = group.host_id
        self.me = (group.host_id,)
        self.now = group.clock.monotonic
        self.clock = group.clock
        loop = group.own_loop
        kv = KV(group, NAMESPACE)
        self.catalog = Catalog(group, kv, lambda definition: self.replica.define(definition))
        self.strong = StrongPlane(group, self._new_stamp, self.catalog)
        self.shadowed = ShadowedValues(self)
        self.strong_changes = StrongChanges(group)
        self.backlog = StoreBacklog()
        self.forwarded = ForwardedWrites(self.now)
        # Each wait follows an update, for which the writer has checked the caller's loop.
        self.durable = DurableQueue(context.make_future, group.deadlines)
        self.held = ReplicationWaitQueue(loop.create_future, group.deadlines)
        self.notification = Signal(loop.create_future, group.deadlines)
        """Signalled when updates are applied or synced, a peer reports progress, or the ring or
        connectivity changes.
        """
        self.timeouts = OwnerTimeouts(
            group, context.rtt_s, self.notification.notify, self._disk_has_stalled
        )
        self._disk_line = asyncio.Lock()
        """Keeps the order of the updates that wait for room on the disk."""
        self._ack_waiters = 0
        self.conflict_notifier = Signal(loop.create_future, group.deadlines)
        self.keyring = Keyring(
            context.cluster,
            context.secret,
            kv,
            peek=lambda: stored_value(group.machine, KEY_NAME),
            fresh_bytes=context.fresh_bytes,
            now=self.now,
            stable=self.stable,
        )
        self.lost_keys = LostKeys(group)
        self.placement: Placement | None = None
        self.epoch = 0
        """The epoch of the ring that this host uses, or 0 if it knows no ring yet."""
        self.strong_fresh_at = float("-inf")
        """This host has every strong write that was acknowledged before this monotonic time."""
        self._volatile_updates = 0
        self.volatile: asyncio.Future[None] | None = None
        self._listeners: dict[str, PrefixIndex[Listener]] = {}
        self.conflict_listeners: dict[str, Callable[[Conflict], None]] = {}
        """By store."""
        self.sync_needed: Callable[[str], None] = lambda peer: None
        """Requests anti-entropy with a peer whose log lacks updates that this host needs."""
        self.ready: Callable[[int, int], bool] = lambda partition, replicas: True
        """(partition, replica count): whether this host has all of that shard."""
        self.can_forward: Callable[[], bool] = lambda: False
        """Whether a host that has its keys can answer for this one during a refill."""
        self.unheard: Callable[[int, int], frozenset[str]] = _all_heard
        """The members that were unreachable when a shard moved here. Their data may be missing."""
        self.has_orphans: Callable[[], bool] = lambda: False
        self.orphaned_by: Callable[[int, int], frozenset[str]] = _all_heard
        """The unreachable members that have the only copies of a shard's data."""
        self.created_at: dict[str, Callable[[str], int]] = {}
        """For the stores whose keys must never read as missing while their copies are unreachable:
        the revision before which a key cannot have existed.
        """
        self.on_placement: list[Callable[[], None]] = []
        self.watcher: Watcher | None = None
        self._replica: StoreReplica | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self.is_stopped = False

    def attach(self, replica: StoreReplica) -> None:
        self._replica = replica
        replica.merger.pinned = self._pinned
        replica.progress.strong_index = lambda: self.strong.applied_index
        replica.writer.is_hidden = self.shadowed.before_write
        replica.writer.space = self.group.space
        replica.writer.check_caller = self.group.own_loop.check
        self.placement, self.epoch = replica.placement, replica.key_owners.epoch

    def _pinned(self, store: str, key: str) -> bool:
        """Return whether a local tombstone must be kept because it hides a strong value.

        A host in a minority cannot know which strong values exist, so it keeps the tombstone.
        """
        strong = self.strong
        if not strong.has_any(store):
            return False
        return self.context.cut_off() or strong.peek(store, key).value is not None

    @property
    def replica(self) -> StoreReplica:
        if self._replica is None:
            raise InvariantBroken("the stores are used before the replica is open")
        return self._replica

    def _new_stamp(self, floor: int) -> int:
        replica = self.replica
        replica.clocks.check()
        return replica.hlc.now(floor)

    def stable(self) -> Mapping[int, int]:
        """Return the vector of updates that every owner has on disk."""
        replica = self.replica
        ring = replica.ring
        if ring is None or ring.is_moving:
            return {}
        hosts = {*ring.hosts, *replica.others()}
        return replica.progress.stable(self.host_id, hosts, ring.epoch)

    # --- deadlines, tasks and shutdown ------------------------------------------------------------

    def until(self, timeout: float | None) -> float:
        """Return the monotonic deadline of a call that starts now. Raises `UsageError`."""
        return self.now() + self.group.seconds(timeout)

    def after(self, seconds: float, until: float = math.inf) -> float:
        """Return the time `seconds` from now, or the deadline `until` if that is earlier."""
        return min(until, self.now() + seconds)

    def left(self, until: float) -> float:
        return max(0.0, until - self.now())

    def check(self) -> None:
        """Raise the error that prevents this host from serving requests, if there is one."""
        if self.group.broken is not None:
            raise self.group.broken
        if self.is_stopped:
            raise Stopped("the host is stopped or stopping")
        if self.group.is_removed():  # no member would receive its updates
            raise ending_error(Failure.REMOVED_UNSENT)

    async def pause(self, pause_s: float, until: float) -> None:
        """Wait for a notification, for `pause_s` or until the deadline, and then `check`."""
        await self.notification.wait(self.after(pause_s, until))
        self.check()

    def wait_for_ring(self, until: float) -> Awaitable[bool]:
        """Wait until this host knows who owns which keys. Return False at the deadline."""
        return self.notification.until(lambda: self.placement is not None, until)

    async def wait_for_ack(self, until: float) -> None:
        """Wait for a peer's acknowledgement, any other notification, or the deadline."""
        self._ack_waiters += 1
        try:
            await self.notification.wait(until)
        finally:
            self._ack_waiters -= 1

    def future(self) -> asyncio.Future[Any]:
        """Create a future on the host's event loop."""
        return self.group.own_loop.create_future()

    def spawn(self, work: Any, name: str) -> asyncio.Task[Any]:
        """Start a background task that is cancelled when the host stops."""
        task = self.group.own_loop.create_task(work, name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def gather(self, questions: Iterable[Awaitable[Any]]) -> list[Any]:
        """Ask several hosts at once, and return the answers of those that are available."""
        answers = await asyncio.gather(*questions, return_exceptions=True)
        for answer in answers:
            if isinstance(answer, BaseException) and not isinstance(answer, Unavailable):
                raise answer
        return [answer for answer in answers if not isinstance(answer, Unavailable)]

    async def stop(self) -> None:
        """Fail all waiting calls and cancel the background tasks. Idempotent."""
        self.end(Stopped("the host is stopping"))
        await cancel_and_wait(self._tasks)

    def end(self, error: QuorateError) -> None:
        """Reject new calls and wake all waiting calls."""
        self.is_stopped = True
        self.durable.end(error)
        self.held.end()
        self.notification.stop()
        self.conflict_notifier.stop()

    # --- ownership --------------------------------------------------------------------------------

    def on_ring(self, ring: Ring) -> None:
        if ring.epoch > self.epoch or self.placement is None:
            self.placement, self.epoch = Placement(ring), ring.epoch
            self.replica.on_ring(ring)
            self.on_ready()

    def on_ready(self) -> None:
        """Notify listeners that this host has received more of the shards that it owns."""
        for listener in self.on_placement:
            listener()
        self.notification.notify()

    def lacks_keys(self) -> bool:
        """Return whether this host must not answer from its replica before its refill has ended.

        A copy that is cut off is no worse than any other replica in a minority, if it has the
        group's state.
        """
        refill = self.replica.refill
        return bool(refill) and (
            refill != COPY or self.group.lacks_state or not self.context.cut_off()
        )

    def refill_error(self) -> StaleReplica:
        """Return the refusal of a call that needs the keys which this host lacks."""
        return StaleReplica(
            f"host {self.host_id!r} started with an empty or copied data folder, and has not "
            "fetched its keys yet; nothing was changed. Use another host, and start those that are "
            "down: a new cluster needs all of them. If they are lost, run `quorate member remove "
            "--force`, or `quorate recover` on a surviving folder if no majority is left"
        )

    def whole(self, replicas: int) -> bool:
        """Return whether this host has every key of a store with this replica count."""
        if self.placement is None or self.replica.refill:
            return False
        ring = self.placement.ring
        for partition in range(PARTITIONS):
            if not self.ready(partition, replicas) or self.unheard(partition, replicas):
                return False
        former = ring.hosts if ring.before is None else ring.before
        return len(ring.holders) <= replicas and self.host_id in former

    def homes(self, partition: int, replicas: int) -> tuple[str, ...]:
        """Return the hosts that have a complete copy of a partition.

        These are its owners or, during a move, its previous owners. This host is included only if
        its copy is complete or there is no other owner.
        """
        if self.placement is None:
            return self.me
        now = self.placement.owners(partition, replicas)
        is_stable = self.placement.ring.before is None
        then = now if is_stable else self.placement.former(partition, replicas)
        if self.lacks_keys():
            then = tuple(host for host in then if host != self.host_id) or then
        if is_stable:
            return then
        homes = tuple(host for host in now if host in then) or then
        if self.host_id in now and self.host_id not in homes and self.ready(partition, replicas):
            return (*homes, self.host_id)
        return homes

    def has_weak_writes(self, store: str) -> bool:
        """Return whether a store has had weak writes, or a peer may be about to announce that."""
        announcements = self.replica.announcements
        return announcements.is_used(store) or any(map(self.context.is_up, announcements.awaited()))

    def is_member(self, host: str) -> bool:
        """Return whether `host` is a member. Nobody fetches the updates of a removed owner."""
        members = self.replica.key_owners.members
        return not members or host in members

    def nearest(self, hosts: Iterable[str], first: str = "") -> list[str]:
        """Return the other `hosts` whose links are up: `first`, then the nearest.

        Hosts that have failed recently follow the others. Hosts with a stalled disk are next, and
        silent hosts come last.
        """
        context = self.context
        stalled = self.timeouts.stalled
        reached = [h for h in hosts if h != self.host_id and context.is_up(h)]
        silent = [host for host in reached if self.timeouts.is_silent(host)]
        for host in silent:
            self.timeouts.ping(host)  # no call goes there, so only a ping notices its return
        for host in reached:
            if host in stalled:
                self.timeouts.refresh(host)

        def rank(host: str) -> tuple[Any, ...]:
            doubts = host in silent, host in stalled, self.timeouts.has_failed(host)
            return host != first, doubts, context.rtt_s(host) or 0.0, host

        return sorted(reached, key=rank)

    def _disk_has_stalled(self) -> bool:
        return self._replica is not None and self._replica.log.has_stalled()

    # --- hooks of the replica ---------------------------------------------------------------------

    def on_durable(self, seq: int) -> None:
        self.durable.on_durable(seq)

    def on_applied(self) -> None:
        self.notification.notify()

    def on_held(self, peer: str, upto: int) -> None:
        self.held.on_held(upto)
        if self._ack_waiters:  # acknowledgements are frequent, and concern no other waiter
            self.notification.notify()

    def on_fresh(self) -> None:
        self.notification.notify()

    def on_gap(self, peer: str) -> None:
        self.sync_needed(peer)

    def on_changed(self, store: str, key: str) -> None:
        if self.watcher is not None:
            self.watcher.on_changed(store, key)
        if self.strong.has_any(store) and self._replica is not None:
            self.shadowed.on_changed(store, key)
        if listeners := self._listeners.get(store):
            for listener in listeners.of(key):
                listener(store, key)

    def observer(self, store: str) -> Listener:
        if self.watcher is None or self._listeners.get(store) or self.strong.has_any(store):
            return self.on_changed
        return self.watcher.on_changed

    def listen(self, store: str, prefix: str, listener: Listener) -> Callable[[], None]:
        """Call `listener(store, key)` on changes under `prefix`. Return how to unsubscribe."""
        listeners = self._listeners.setdefault(store, PrefixIndex())
        this = partial(listener)  # a distinct object, so that one listener can register twice
        listeners.add(prefix, this)
        return lambda: listeners.remove(prefix, this)

    def on_conflict(self, conflict: Conflict) -> None:
        self.conflict_notifier.notify()
        if listener := self.conflict_listeners.get(conflict.store):
            listener(conflict)
        if self.watcher is not None:
            self.watcher.on_conflict(conflict)

    def on_overwritten(self, conflict: Conflict) -> None:
        if self.watcher is not None:
            self.watcher.on_overwritten(conflict)

    def on_problem(self, text: str) -> None:
        self.context.on_problem(text)

    def on_fatal(self, error: BaseException) -> None:
        self.context.on_fatal(error)

    # --- other notifications ----------------------------------------------------------------------

    def on_deleted(self, store: str) -> None:
        """Stop replicating a deleted store, and pass its listeners to its successor."""
        self.replica.retire(store)
        self.strong_changes.rename(store, self.catalog.storage_name(store))
        if store in self._listeners:
            self._listeners[self.catalog.storage_name(store)] = self._listeners.pop(store)
        self.notification.notify()
        self.conflict_notifier.notify()

    def on_strong_applied(self, *, is_snapshot: bool) -> None:
        """Wake waiting calls after this host has applied more of the group's log."""
        self.strong.on_applied()
        self.strong_changes.on_applied(is_snapshot=is_snapshot)
        self.notification.notify()

    async def wait_for_disk(self, until: float) -> None:
        """Wait until this host has room for another unsynced update. Raises `Overloaded`."""
        writer = self.replica.writer
        writer.waiting_updates += 1
        try:
            async with asyncio.timeout(self.left(until)), self._disk_line:
                await self.notification.until(writer.has_room, math.inf)
        except TimeoutError:
            text = f"{writer.unsynced_bytes} bytes are waiting for this host's disk; slow down"
            raise OverloadTimeout(text, retry_after=FULL_RETRY_AFTER_S) from None
        finally:
            writer.waiting_updates -= 1
        self.check()

    async def may_be_volatile(self, until: float) -> None:
        """Record in the data folder that updates may be acknowledged from memory.

        This must precede the first such update. Raises `Timeout` if the record is not on disk by
        `until`.
        """
        if self.volatile is None:
            done = self.volatile = self.future()
            self.replica.identity.mark_volatile(partial(resolve, done))
        if self.volatile.done():
            return
        await asyncio.wait((self.volatile,), timeout=self.left(until))
        if not self.volatile.done():
            raise Timeout(
                f"host {self.host_id!r} could not prepare its disk for non-durable updates before "
                "the deadline; nothing was written"
            )

    async def breathe(self) -> None:
        """Yield to the event loop periodically, because non-durable updates never block."""
        self._volatile_updates += 1
        if self._volatile_updates % VOLATILE_TURN_UPDATES == 0:
            await asyncio.sleep(0)

    def statistics(self) -> dict[str, Any]:
        return {
            "epoch": self.epoch,
            "waiting_durable": self.durable.statistics(),
            "waiting_held": self.held.statistics(),
            "waiting_news": self.notification.statistics(),
            "strong": self.strong.statistics(),
            "tasks": len(self._tasks),
        }
