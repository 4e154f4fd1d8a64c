"""Synchronous look-ups for one store on one host: who owns a key, and what a read would return."""

from collections.abc import Awaitable, Mapping, Sequence
from copy import copy
from functools import partial
from typing import NamedTuple

from quorate.consistency.guarantees.levels import OnPartition, StartFrom, UpdateLevel
from quorate.consistency.guarantees.session import Session
from quorate.consistency.guarantees.tokens import Past
from quorate.consistency.replica.definitions import StoreDef, check_key
from quorate.consistency.replica.key_versions import version_of
from quorate.consistency.replica.states import GROUP, CrdtState, joined
from quorate.consistency.store.context import StoreContext
from quorate.consistency.store.former_owners import departures
from quorate.consistency.store.merge_functions import Merger
from quorate.consistency.store.visible_state import View, view_of
from quorate.consistency.strong_plane import StrongRecord
from quorate.core.calls.retry import Retry
from quorate.core.errors import (
    NoQuorum,
    NotCommitted,
    OutcomeUnknown,
    Partitioned,
    StaleReplica,
    WrongType,
)

NO_PAST = Past({})

Among = Sequence[bytes] | None
"""The only elements of a set that a read needs, or `EXACT` and the arguments of `Crdt.value_for`.
None reads everything."""


class UpdateRequest(NamedTuple):
    """The validated options of one update."""

    level: UpdateLevel
    until: float
    """The deadline, in monotonic seconds."""
    session: Session | None = None
    wait_for: int = 1
    durable: bool = True
    on_partition: OnPartition = "continue"
    replicas: int | None = None
    past: Past = NO_PAST
    """The updates that the writing host must have before it makes this one."""
    request_id: str = ""
    retry: Retry | None = None
    """The retry policy. None within a single attempt, and for updates without an ID or retries."""
    start_from: StartFrom | None = None
    """See `Store.update`."""
    has_timeout: bool = True
    """False if `until` is only the default, which restarts while a key's queue advances."""
    intent: object = None
    """What a repeat under the caller's own request ID cannot change."""
    fingerprint: bytes = b""
    """The digest of `intent`, which a weak update stores with its ID."""

    @property
    def after(self) -> Past:
        """The updates that this update causally follows."""
        return self.session.past if self.session else self.past


class Keyspace:
    """One store on one host. `definition` is provisional until the group has confirmed it."""

    def __init__(self, plane: StoreContext, definition: StoreDef) -> None:
        self.plane = plane
        self.name = definition.name
        self.called = f"store {plane.catalog.public_name(self.name)!r}, key"
        self.state = partial(plane.replica.read, self.name)
        """Returns the state of a key in this host's replica, or None."""
        self.merger: Merger | None = None
        self.whole = False
        self.among: Among = None
        self.adopting: set[str] = set()
        """The keys whose weak write this host is making strong."""
        self.redefine(definition)

    def redefine(self, definition: StoreDef) -> None:
        self.definition = definition
        merge = definition.merge
        if merge is None:
            self.merger = None
        elif self.merger is None or self.merger.merge is not merge:
            self.merger = Merger(merge)
        self.place()

    @property
    def is_deleted(self) -> bool:
        return self.name in self.plane.catalog.successors

    def refuse_deleted(self) -> None:
        """Raise `NotFound` if the store was deleted. `Store` then repeats its call."""
        self.plane.catalog.refuse_deleted(self.name)

    def place(self) -> None:
        """Recompute `whole` after the ring has changed."""
        self.whole = self.plane.whole(self.definition.replicas)

    def asked_for(self, elements: Sequence[bytes]) -> Keyspace:
        """Return a copy for one read that needs only this part of a CRDT."""
        narrow = copy(self)
        narrow.among = elements
        return narrow

    def shard(self, key: str) -> tuple[int, int]:
        """Return the key's partition, and the number of its replicas."""
        return self.plane.replica.partition_of(self.name, key), self.definition.replicas

    # --- ownership --------------------------------------------------------------------------------

    def homes(self, key: str) -> tuple[str, ...]:
        """Return the hosts that have the complete state of a key."""
        partition = self.plane.replica.partition_of(self.name, key)
        return self.plane.homes(partition, self.definition.replicas)

    def is_home(self, key: str) -> bool:
        return self.whole or self.plane.host_id in self.homes(key)

    def holders(self, key: str) -> tuple[str, ...]:
        """Return the hosts that `wait_for` can count: also this one while it fetches its keys."""
        plane = self.plane
        homes = self.homes(key)
        if (
            plane.host_id not in homes
            and plane.replica.refill
            and plane.replica.owns(self.name, key)
        ):
            return (*homes, plane.host_id)
        return homes

    def reachable_owners(self, key: str, first: str = "") -> list[str]:
        """Return the other owners in the order in which to ask them.

        `first` defaults to the owner that made this host's last update of the key.
        """
        return self.nearest_owners(key, first or self.plane.forwarded.last(self.name, key).owner)

    def nearest_owners(self, key: str, first: str = "") -> list[str]:
        """Like `reachable_owners`, but without preferring the one that took the last write."""
        return self.plane.nearest(self.homes(key), first)

    async def wait_for_owner(self, key: str, until: float) -> None:
        """If no owner of the key is reachable, let a host that is starting connect first."""
        if not self.reachable_owners(key):
            await self.plane.context.stays_cut_off(until)

    def absent_holders(self, key: str) -> list[str]:
        """Return the unreachable members that may have the only copies of a key."""
        plane = self.plane
        if self.whole or not plane.has_orphans() or plane.placement is None:
            return []
        hosts = plane.orphaned_by(*self.shard(key))
        if hosts:
            # A host that left the ring before the key was created never had it.
            created_at = plane.created_at.get(self.name)
            left = departures(plane.group)
            revision = created_at(key) if created_at else plane.catalog.defined_at(self.name)
            earlier = {host for host in left if left[host].revision < revision}
            hosts -= earlier.difference(plane.placement.ring.hosts)
        return sorted(hosts)

    def after_own_update(self, key: str, past: Past) -> Past:
        """Add this host's last update of `key` to `past` while some owner may still lack it.

        A host makes some updates of keys that it does not own by itself. A later request to an
        owner must not overtake such an update.
        """
        replica = self.plane.replica
        seq = version_of(self.state(key)).updates.get(replica.actor, 0)
        if not seq or set(self.homes(key)) <= set(replica.holders(self.name, key, seq)):
            return past
        return past._replace(vector=joined(dict(past.vector), {replica.actor: seq}))

    # --- values -----------------------------------------------------------------------------------

    def what(self, key: str) -> str:
        """Describe the key for an error message."""
        return f"{self.called} {key!r:.60}"

    def not_owner_error(self, key: str) -> NotCommitted:
        """Return the refusal of a forwarded request for a key that this host does not own."""
        reason = f"host {self.plane.host_id!r} is not an owner in ring epoch {self.plane.epoch}"
        return NotCommitted(f"{self.what(key)}: {reason}")

    async def wait_held(
        self, key: str, seq: int, wait_for: int, until: float, what: str = ""
    ) -> tuple[str, ...]:
        """Wait until `wait_for` disks hold an update, and return their hosts.

        Raises `OutcomeUnknown` at `until`, which names `what` or else the key.
        """
        holders = partial(self.plane.replica.holders, self.name, key, seq)
        if not await self.plane.held.wait(seq, lambda: len(holders()) >= wait_for, until):
            held = ", ".join(holders()) or "no disk yet"
            raise OutcomeUnknown(
                f"{what or self.what(key)}: wait_for={wait_for} was not reached by the deadline; "
                f"the update is held by {held} and continues to replicate"
            )
        return tuple(holders())

    def record(self, key: str) -> StrongRecord:
        """Return this host's copy of the strong record."""
        return self.plane.strong.peek(self.name, key)

    def view(self, key: str) -> View:
        """Return the newer of the key's two planes on this host.

        Raises `Unreadable` if the only local state is in a format that this host cannot read.
        """
        check_key(key)
        replica = self.plane.replica
        state = self.state(key)
        if state is None and replica.quarantine.rows:
            replica.quarantine.check(self.name, key)
        record = self.record(key)
        if record.version and isinstance(state, CrdtState):
            self.plane.shadowed.hides(self.name, key, state)  # reports it
        return view_of(state, record, self.merger, self.among)

    def crdt(self, key: str) -> CrdtState | None:
        """Return the key's CRDT on this host, unless a strong record hides it."""
        state = self.state(check_key(key))
        if isinstance(state, CrdtState) and not self.plane.shadowed.hides(self.name, key, state):
            return state
        return None

    def floor(self, key: str) -> int:
        """Return the stamp that a local update must exceed to be newer than the strong record."""
        return self.plane.strong.peek(self.name, key).stamp

    def synced(self, key: str) -> bool:
        """Return whether the key's local state is on disk."""
        state = self.state(key)
        return state is None or state.lsn <= self.plane.replica.synced_lsn

    def whole_with_past(self, key: str) -> bool:
        """Return whether this host has the causal dependencies of the key's state.

        A CRDT update can arrive before an update from another host that its writer had seen. A
        register shows a single write, and the session's next read waits for that write's
        dependencies.
        """
        state = self.state(key)
        if not isinstance(state, CrdtState) or not state.deps:
            return True
        deps = dict(state.deps)
        strong = deps.pop(GROUP, 0)
        return self.covers(Past(deps, strong))

    def may_miss(self, key: str, past: Past) -> bool:
        """Return whether an update of the key in `past` may be missing, even if `past` is covered.

        That happens if the update's host was unreachable when the partition moved here.
        """
        return not self.plane.replica.merger.missing(*self.shard(key)).isdisjoint(past.vector)

    def covers(self, past: Past) -> bool:
        """Return whether this host has every update in `past` that is addressed to it."""
        return self.plane.strong.applied_index >= past.strong and self.plane.replica.covers(
            past.vector
        )

    def wait_to_cover(self, past: Past, until: float) -> Awaitable[bool]:
        """Wait until this host has applied `past`. Return False at the deadline."""
        return self.plane.notification.until(partial(self.covers, past), until)

    # --- precondition checks ----------------------------------------------------------------------

    def refuse_crdt(self, key: str, doing: str) -> None:
        """Raises `WrongType` if the key holds a CRDT here."""
        state = self.crdt(key)
        if state and not state.is_dead:
            raise WrongType(
                f"{self.what(key)} is a {state.kind}: {doing} is for plain values; use its typed "
                "handle"
            )

    def refuse_strong(self, key: str, kind: str) -> None:
        """Raises `WrongType` if the group holds a plain value under the key."""
        if self.record(key).value is not None:
            raise WrongType(
                f"{self.what(key)} holds a strongly written plain value, not a {kind}: delete it "
                "first or use another key"
            )

    def refuse_orphaned(self, key: str) -> None:
        """Raise `StaleReplica` if this owner must not serve a key without its absent copies.

        A plain value that was written since replaces theirs, unless it is part of an agent's state.
        """
        hosts = self.absent_holders(key)
        if not hosts:
            return
        is_unknown = self.crdt(key) is not None or self.view(key).version is None
        if self.name in self.plane.created_at or (
            is_unknown and self.plane.has_weak_writes(self.name)
        ):
            raise StaleReplica(
                f"every copy of this state is on hosts that are unreachable ({', '.join(hosts)}). "
                "Start one of them. If they are lost, remove them with `quorate member remove "
                "--force`, which discards the state"
            )

    async def refuse_cut_off(self, policy: OnPartition, key: str, until: float) -> None:
        """Raise `Partitioned` if the policy is `pause` and this host has no majority."""
        if policy == "pause" and await self.plane.context.stays_cut_off(until):
            raise Partitioned(
                f"{self.what(key)}: this host reaches no majority, and on_partition='pause' "
                "rejects updates until it does; nothing was changed"
            )

    async def refuse_without_majority(self, key: str, until: float) -> None:
        """Raise `NoQuorum` if this host has no majority: immediately, unless it is starting."""
        if await self.plane.context.stays_cut_off(until):
            raise NoQuorum(f"{self.what(key)}: this host reaches no majority; nothing was sent")

    def versions_seen(self, key: str) -> dict[int, int]:
        """Return the version vector of the key's updates that this host has seen."""
        context = version_of(self.state(check_key(key))).context
        return joined(self.plane.replica.merger.cut_of(self.name, key), context)

    def statistics(self) -> Mapping[str, object]:
        return self.merger.statistics() if self.merger else {}
