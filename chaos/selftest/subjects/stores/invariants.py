"""Checks the invariants of the stores that must hold at every moment.

Invariants:

- A dot identifies exactly one update.
- A host sends and acknowledges only updates that are on its disk.
- Every update that a host reports as applied is reflected in its state.

Durability is read from the simulated disks, not from the replicas' claims.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from quorate.chaos.selftest.subjects.stores.checker_histories import RecordedStrongWrite
from quorate.chaos.selftest.subjects.stores.history import Call, Calls, Dot, Edit, Vector
from quorate.chaos.selftest.subjects.stores.host_view import HostView
from quorate.chaos.selftest.subjects.stores.seen_updates import context_of, covers
from quorate.chaos.selftest.subjects.stores.settings import RETAINED_RECORDS, Load
from quorate.consistency.merkle.messages import STATE_DEPTH
from quorate.consistency.replica import batches
from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.replica.states import state_of
from quorate.consistency.ring.placement import Ring
from quorate.core.machine.write_batch import STORE_PREFIX
from quorate.core.values import codec


@dataclass(slots=True)
class ObservedState:
    """The last observed state of one host."""

    applied: Vector = field(default_factory=dict)
    checked: Vector = field(default_factory=dict)
    """How far each actor's applied updates have been checked against the keys' states."""
    held: set[Dot] = field(default_factory=set)
    """The acknowledged updates on its disk while it is down."""
    began: Vector = field(default_factory=dict)
    """The last sequence number of its current actor that it found on disk at startup."""
    members: set[str] = field(default_factory=set)


class Oracle:
    """Observes all replicas. `places` is by host ID, and violations go to `find`."""

    def __init__(
        self,
        calls: Calls,
        places: Mapping[str, HostView],
        now: Callable[[], float],
        find: Callable[[str], object],
        load: Load,
    ) -> None:
        self.stores = load.stores
        self._log_overflows = load.retained_records < RETAINED_RECORDS
        self.calls, self.places = calls, places
        self.now, self.find = now, find
        self.known: dict[str, ObservedState] = {}
        self.ring = Ring(0, ())
        """The newest ring that any host has seen."""
        self.strong: dict[str, dict[int, RecordedStrongWrite]] = {}
        """Store and key -> its strong writes by version."""
        self._reported: dict[str, list[Conflict]] = {}
        self.lost_conflicts: list[Conflict] = []
        """The entries of conflict feeds that were lost with their disks."""
        self._by_actor: dict[int, list[Edit]] = {}
        self._collected: Vector = {}
        self._ever: dict[str, Vector] = {}
        """The most that each host has ever applied, on any of its disks."""
        self._trimmed: Vector = {}
        self.left: set[str] = set()
        """The hosts whose `leave()` has returned. Their disks hold nothing that the others need."""
        self.forced: set[str] = set()
        """The hosts that somebody asked to remove with `force=True`, which skips the hand-over."""
        self._lost_a_disk = False
        self._deleted_at: dict[str, float] = {}

    def opened(self) -> list[HostView]:
        """Return the machines that have ever opened their stores."""
        return [place for place in self.places.values() if place.replica is not None]

    def collected(self) -> Vector:
        """Return the join of all hosts' collection points. Every owner had applied those
        updates.
        """
        for host in self.opened():
            for actor, seq in host.data.merger.collected.items():
                if seq > self._collected.get(actor, 0):
                    self._collected[actor] = seq
        return self._collected

    def seen(self, replica: StoreReplica, store: str, key: str) -> Vector:
        """Return the causal context of a key on a replica.

        If an owner with complete data does not have the key, its context is everything collected
        that this replica has applied.
        """
        state = replica.read(store, key)
        if state is not None:
            return context_of(state)
        complete = replica.owns(store, key) and replica.merger.is_complete(
            replica.key_states.store(store), key
        )
        applied = replica.applied if complete else {}
        collected = self.collected()
        return {a: min(seq, applied[a]) for a, seq in collected.items() if a in applied}

    # --- the group ------------------------------------------------------------------------------

    def on_ring(self, ring: Ring) -> None:
        """Record a ring that a host has seen."""
        if ring.epoch > self.ring.epoch:
            self.ring = ring

    def on_strong(self, namespace: str, key: str, version: int, stamp: int, data: Any) -> None:
        """Record a strong write, and check that all hosts apply it with the same result."""
        value = None if data is None else codec.decode_value(data)
        written = RecordedStrongWrite(version, stamp, value)
        name = f"{namespace.removeprefix(STORE_PREFIX)}/{key}"
        known = self.strong.setdefault(name, {}).setdefault(version, written)
        if known != written:
            self.find(f"strong write {version} of {name} has two results: {known} and {written}")

    def strong_writes(self) -> dict[str, list[RecordedStrongWrite]]:
        """Return the strong writes of each store and key, in order."""
        return {
            name: [one for _, one in sorted(all_.items())] for name, all_ in self.strong.items()
        }

    # --- restarts and disks -----------------------------------------------------------------------

    def on_started(self, host: HostView) -> None:
        """Check that a restart keeps all applied updates."""
        known = self.known.setdefault(host.id, ObservedState())
        self._check_kept(host, known, ", but after a restart only")
        known.checked = {}
        known.began = {host.data.actor: host.data.head}
        self._forget_lost(host)

    def _check_kept(self, host: HostView, known: ObservedState, when: str) -> None:
        for actor, seq in known.applied.items():
            if (now := host.data.applied.get(actor, 0)) < seq:
                self.find(f"{host.id} had applied {actor}:{seq}{when} {now}")

    def _forget_lost(self, host: HostView) -> None:
        """Forget updates that were only in memory, unless a flushed state kept them.

        No other host saw them, so their dots may be reused.
        """
        for actor in host.data.identity.own:
            rows = self._by_actor.get(actor, [])
            kept: list[Edit] = []
            while rows and rows[-1].dot[1] > max(host.upto.get(actor, 0), host.data.head):
                made = rows.pop()
                state = host.data.read(made.store, made.key)
                if state is not None and context_of(state).get(actor, 0) >= made.dot[1]:
                    kept.append(made)
                else:
                    self.calls.made.pop(made.dot, None)
            rows.extend(reversed(kept))

    def on_killed(self, host: HostView) -> None:
        if not host.lives:
            return
        if host.running:
            self.check(host)
        for actor in host.data.applied:
            self._had(host.id, actor)
        known = self.known[host.id]
        known.held = {made.dot for made in self.calls.made.values() if self._has(host, made)}

    def held_by(self, host_id: str) -> set[Dot]:
        """Return the acknowledged updates on the disk of a stopped host."""
        return set(self.known[host_id].held) if host_id in self.known else set()

    def on_wiped(self, host: HostView, held: set[Dot] | None = None) -> None:
        """Excuse the loss of updates only on this disk, unless its older copy `held` them."""
        lost = self.held_by(host.id)
        self.known[host.id] = ObservedState(held=held or set())
        if held is None:
            host.on_wiped()
        else:
            host.on_put_back()
        self.lost_conflicts += self._reported.pop(host.id, [])
        self._lost_a_disk |= host.id not in self.left
        self.left.discard(host.id)
        if not self._lost_a_disk:
            return
        for made in self.calls.made.values():
            others = [other for other in self.opened() if other is not host]
            if made.dot in lost:  # a non-owner may drop what it has handed over to that disk
                others = [other for other in others if other.data.owns(made.store, made.key)]
            if made.dot in self.known[host.id].held:
                continue
            if made.sure and not any(self._holds(other, made) for other in others):
                made.excused = f"only {host.id} held it when its disk was lost"

    def on_conflict(self, host_id: str, conflict: Conflict) -> None:
        """Record an entry of a host's conflict feed."""
        self._reported.setdefault(host_id, []).append(conflict)

    def _holds(self, host: HostView, made: Edit) -> bool:
        """Return whether this acknowledged update is on a host's disk, running or not."""
        if not host.lives:
            return made.dot in self.known[host.id].held
        return self._has(host, made)

    def _removed(self, host: HostView, made: Edit) -> bool:
        """Whether the update left the cluster with the members that held it."""
        holders = {other.id for other in self.opened() if self._holds(other, made)}
        return bool(holders) and holders.isdisjoint(host.data.key_owners.members)

    def _has(self, host: HostView, made: Edit) -> bool:
        actor, seq = made.dot
        if not made.sure or host.data.applied.get(actor, 0) < seq:
            return False
        if self._collected.get(actor, 0) >= seq and self._deleted_at.get(made.name, -1) >= made.at:
            return host.data.owns(made.store, made.key) and not host.gave_up_partitions
        if not host.running:  # its disk failed, and nothing can be read there
            return host.data.owns(made.store, made.key)
        state = host.data.read(made.store, made.key)  # a newer value alone cannot restore it
        return state is not None and context_of(state).get(actor, 0) >= seq

    # --- updates --------------------------------------------------------------------------------

    def on_made(self, made: Edit) -> None:
        """Record a new update, and check that its dot is unused."""
        actor, seq = made.dot
        rows = self._by_actor.setdefault(actor, [])
        maker, places = self.places[made.host], self.places.values()
        while rows and seq <= rows[-1].dot[1] and maker.may_reuse(rows[-1], places):
            self.calls.made.pop(rows.pop().dot, None)
        if rows and seq <= rows[-1].dot[1]:
            other = rows[-1]
            self.find(
                f"dot {actor}:{seq} of {made.name} on {made.host} comes after {other.dot[1]} of "
                f"{other.name} on {other.host}: two updates share one dot"
            )
        rows.append(made)
        self.calls.made[made.dot] = made
        if made.is_delete:
            self._deleted_at[made.name] = made.at

    def on_acknowledged(self, call: Call) -> None:
        """Check that an acknowledged update is on the disks that its receipt names."""
        if call.dot is None:
            return
        made = self.calls.made.get(call.dot)
        if made is None or made.name != call.name:
            self.find(f"call {call.id} returned dot {call.dot}, which is no update of {call.name}")
            return
        if not call.achieved_durable:
            return
        actor, seq = made.dot
        made.acked = True
        if len(call.holders) < call.wait_for:
            self.find(
                f"call {call.id} waited for {call.wait_for} hosts, but only {call.holders} hold it"
            )
        for holder in call.holders:
            if self.places[holder].ever.get(actor, 0) < seq:
                self.find(
                    f"call {call.id} was told that {holder} holds {actor}:{seq}; its disk ends at "
                    f"{self.places[holder].ever.get(actor, 0)}"
                )

    def on_sent(self, host: HostView, peer: str, message: dict[str, Any]) -> None:
        """Check that the updates that a host pushes or acknowledges are on its disk."""
        if message.get("type") != "st":
            return
        kind, upto = message.get("k"), host.upto
        if kind == "push":
            for body in message["b"]:
                batch = batches.decode_record(body)
                if isinstance(batch, batches.Batch) and batch.upto > upto.get(batch.actor, 0):
                    self.find(
                        f"{host.id} pushes {batch.actor}:{batch.upto} to {peer}; its disk ends at "
                        f"{upto.get(batch.actor, 0)}"
                    )
        elif kind == "ae":
            self._check_shown(host, peer, message.get("states") or [])
        elif kind in ("ack", "know", "hello"):
            claimed: Any = message["v"]
            for actor, seq in claimed.items():
                if seq > upto.get(actor, 0):
                    self.find(
                        f"{host.id} tells {peer} that it has {actor}:{seq} ({kind}); its disk ends "
                        f"at {upto.get(actor, 0)}"
                    )

    def _check_shown(self, host: HostView, peer: str, states: list[list[Any]]) -> None:
        """Check that a host's own updates in states sent for repair are on its disk.

        Otherwise, a crash could cause their numbers to be reused. Earlier actors issue no new
        numbers.
        """
        actor = host.data.actor
        began = self.known[host.id].began.get(actor, 0)  # states may be ahead of the log
        upto = max(host.upto.get(actor, 0), began)
        for key, body in states:
            seen = context_of(state_of(codec.loads(body, depth_max=STATE_DEPTH)))
            if seen.get(actor, 0) > upto:
                self.find(
                    f"{host.id} shows {peer} its update {actor}:{seen[actor]} of {key!r}; its disk "
                    f"ends at {upto}"
                )

    # --- polling ----------------------------------------------------------------------------------

    def check(self, host: HostView) -> None:
        """Check one running host. Called periodically, and before a kill."""
        replica, known = host.data, self.known[host.id]
        applied = replica.applied
        if replica.durable > replica.head:
            self.find(f"{host.id} has synced {replica.durable} of {replica.head} updates")
        for actor, seq in applied.items():
            if seq > host.upto.get(actor, 0):
                self.find(
                    f"{host.id} says it applied {actor}:{seq}; its disk ends at "
                    f"{host.upto.get(actor, 0)}"
                )
        self._check_kept(host, known, " but went back to")
        known.applied = dict(applied)
        self._excuse_forced_removals(host, known)
        self._check_applied(host, known)
        self._check_hints(host)

    def _excuse_forced_removals(self, host: HostView, known: ObservedState) -> None:
        members = set(host.data.key_owners.members)
        removed, known.members = known.members - members, members
        if members and removed & self.forced:
            for made in self.calls.made.values():
                holders = {other.id for other in self.opened() if self._holds(other, made)}
                if holders and holders <= self.forced - members:
                    made.excused = "only hosts that were removed by force held it"

    def _had(self, host_id: str, actor: int) -> int:
        """Return the highest sequence number of an actor that a host has ever applied."""
        ever = self._ever.setdefault(host_id, {})
        replica = self.places[host_id].replica
        now = 0 if replica is None else replica.applied.get(actor, 0)
        ever[actor] = max(now, ever.get(actor, 0))
        return ever[actor]

    def _check_hints(self, host: HostView) -> None:
        """Check that an update leaves its writer's log only after every owner has had it.

        This applies only to the first ring, because later owners receive whole partitions.
        """
        replica = host.data
        if self.ring.epoch != 1 or replica.ring is None or self._log_overflows:
            return
        actor = replica.actor
        kept = [record.prev for record in replica.log.own if record.actor == actor]
        first, since = min(kept, default=replica.durable), self._trimmed.get(actor, 0)
        self._trimmed[actor] = max(first, since)
        for made in reversed(self._by_actor.get(actor, ())):
            if made.dot[1] <= since:
                break
            if made.dot[1] > first or not made.sure:
                continue
            for owner in replica.owners(made.store, made.key):
                if owner != host.id and self._had(owner, actor) < made.dot[1]:
                    self.find(
                        f"{host.id} trimmed {actor}:{made.dot[1]} of {made.name} from its log "
                        f"before owner {owner} had received it"
                    )

    def _check_applied(self, host: HostView, known: ObservedState) -> None:
        """Check that newly applied updates are reflected in the states of their keys."""
        replica, ring = host.data, host.data.ring
        if ring is None or ring.before is not None or host.id not in ring.hosts:
            return
        if ring.epoch != self.ring.epoch:
            return  # it does not know yet what it owns now
        collected = self.collected()
        for actor, seq in known.applied.items():
            since = known.checked.get(actor, 0)
            if seq <= since:
                continue
            known.checked[actor] = seq
            for made in reversed(self._by_actor.get(actor, ())):
                if made.dot[1] <= since:
                    break
                if made.dot[1] > seq or not made.sure:
                    continue
                if host.id not in replica.owners(made.store, made.key):
                    continue  # `owns` is true of every key while the store's definition is a guess
                if collected.get(actor, 0) >= made.dot[1]:
                    continue
                if made.host in host.unheard(made.store, made.key):
                    continue  # sessions do not read that state either
                state = replica.read(made.store, made.key)
                if state is not None and not covers(state, made) and not self._removed(host, made):
                    self.find(
                        f"{host.id} says it applied {actor}:{seq}, and {made.name} there has not "
                        f"seen {made.dot[1]}, made on {made.host}"
                    )
