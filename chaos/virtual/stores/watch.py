"""What must hold at every moment of a run, looked at from outside all hosts.

The law: findings are kept in the order they were found, one sentence each; the watch changes
nothing. A dot names one update for ever; a host says only what is on its disk; what it says it has
applied is there. What is durable is read from the simulated disks, not from what a replica says.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from quorate.chaos.virtual.stores.calls import Call, Calls, Dot, Made, Vector
from quorate.chaos.virtual.stores.contexts import context_of, covers
from quorate.chaos.virtual.stores.place import Place
from quorate.chaos.virtual.stores.record import StrongWritten
from quorate.chaos.virtual.stores.settings import RETAINED_RECORDS, Load
from quorate.consistency.merkle.messages import STATE_DEPTH
from quorate.consistency.replica import batches
from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.replica.states import state_of
from quorate.consistency.ring.placement import Ring
from quorate.consistency.strong import NAMESPACE_PREFIX
from quorate.core import codec


@dataclass(slots=True)
class Known:
    """What a host was seen to have."""

    applied: Vector = field(default_factory=dict[int, int])
    checked: Vector = field(default_factory=dict[int, int])
    """So far of each actor what is applied was looked up in the states."""
    held: set[Dot] = field(default_factory=set[Dot])
    """While it is down: the acknowledged updates that its disk has."""
    began: Vector = field(default_factory=dict[int, int])
    """The last number given out by its present actor that it found on its disk when it started."""
    members: set[str] = field(default_factory=set[str])


class Watch:
    """`places`: by host. `find` is told of what must not be."""

    def __init__(
        self,
        calls: Calls,
        places: Mapping[str, Place],
        now: Callable[[], float],
        find: Callable[[str], object],
        load: Load,
    ) -> None:
        self.stores = load.stores
        self._log_overflows = load.retained_records < RETAINED_RECORDS
        self.calls, self.places = calls, places
        self.now, self.find = now, find
        self.known: dict[str, Known] = {}
        self.ring = Ring(0, ())
        """The newest that any host heard of: what the group has agreed on."""
        self.strong: dict[str, dict[int, StrongWritten]] = {}
        """Store and key -> its strong writes by version."""
        self._told: dict[str, list[Conflict]] = {}
        self.lost_conflicts: list[Conflict] = []
        """What feeds had told that were lost with their disks."""
        self._by_actor: dict[int, list[Made]] = {}
        self._collected: Vector = {}
        self._ever: dict[str, Vector] = {}
        """By host: the most that it ever had applied, on whatever disk."""
        self._trimmed: Vector = {}
        self.left: set[str] = set()
        """The hosts whose `leave()` has returned. Their disks hold nothing that the others need."""
        self.forced: set[str] = set()
        """The hosts that somebody asked to remove with `force=True`, which skips the hand-over."""
        self._lost_a_disk = False
        self._deleted_at: dict[str, float] = {}

    def opened(self) -> list[Place]:
        """Where stores were ever opened."""
        return [place for place in self.places.values() if place.replica is not None]

    def collected(self) -> Vector:
        """The join of what any host ever collected: by its law every owner had applied that."""
        for host in self.opened():
            for actor, seq in host.data.merger.collected.items():
                if seq > self._collected.get(actor, 0):
                    self._collected[actor] = seq
        return self._collected

    def seen(self, replica: StoreReplica, store: str, key: str) -> Vector:
        """What the key has seen there. Where it is not there, but everything of it should be, that
        is all that was ever collected: every owner had applied it, but for those whose disk is
        newer."""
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
        """A host heard who owns data."""
        if ring.epoch > self.ring.epoch:
            self.ring = ring

    def on_strong(self, namespace: str, key: str, version: int, stamp: int, data: Any) -> None:
        """A host applied a strong write; all others do so too, with the same result."""
        value = None if data is None else codec.decode_value(data)
        written = StrongWritten(version, stamp, value)
        name = f"{namespace.removeprefix(NAMESPACE_PREFIX)}/{key}"
        known = self.strong.setdefault(name, {}).setdefault(version, written)
        if known != written:
            self.find(f"strong write {version} of {name} is {known} and {written}")

    def strong_writes(self) -> dict[str, list[StrongWritten]]:
        """By store and key, in their order."""
        return {
            name: [one for _, one in sorted(all_.items())] for name, all_ in self.strong.items()
        }

    # --- lives ----------------------------------------------------------------------------------

    def on_started(self, host: Place) -> None:
        """A restart keeps what was applied."""
        known = self.known.setdefault(host.id, Known())
        applied = host.data.applied
        for actor, seq in known.applied.items():
            if applied.get(actor, 0) < seq:
                self.find(
                    f"{host.id} had applied {actor}:{seq}, and after a restart "
                    f"{applied.get(actor, 0)}"
                )
        known.checked = {}
        known.began = {host.data.actor: host.data.head}
        self._forget_lost(host)

    def _forget_lost(self, host: Place) -> None:
        """What was in memory only is gone, and its dots may be given again: nobody saw them. States
        that were flushed may have kept some of it."""
        for actor in host.data.identity.own:
            rows = self._by_actor.get(actor, [])
            kept: list[Made] = []
            while rows and rows[-1].dot[1] > max(host.upto.get(actor, 0), host.data.head):
                made = rows.pop()
                state = host.data.read(made.store, made.key)
                if state is not None and context_of(state).get(actor, 0) >= made.dot[1]:
                    kept.append(made)
                else:
                    self.calls.made.pop(made.dot, None)
            rows.extend(reversed(kept))

    def on_killed(self, host: Place) -> None:
        if not host.lives:
            return
        if host.running:
            self.look(host)
        for actor in host.data.applied:
            self._had(host.id, actor)
        known = self.known[host.id]
        known.held = {made.dot for made in self.calls.made.values() if self._has(host, made)}

    def held_by(self, host_id: str) -> set[Dot]:
        """What lies on the disk of a host that is down."""
        return set(self.known[host_id].held) if host_id in self.known else set()

    def on_wiped(self, host: Place, held: set[Dot] | None = None) -> None:
        """Updates that lay on this disk only are nobody's fault any more, but for those that its
        older copy has (`held`)."""
        lost = self.held_by(host.id)
        self.known[host.id] = Known(held=held or set())
        if held is None:
            host.on_wiped()
        else:
            host.on_put_back()
        self.lost_conflicts += self._told.pop(host.id, [])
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
        """A host's feed has it."""
        self._told.setdefault(host_id, []).append(conflict)

    def _holds(self, host: Place, made: Made) -> bool:
        """Whether the host's disk has this acknowledged update, the host running or not."""
        if not host.lives:
            return made.dot in self.known[host.id].held
        return self._has(host, made)

    def _removed(self, host: Place, made: Made) -> bool:
        """Whether the update left the cluster with the members that held it."""
        holders = {other.id for other in self.opened() if self._holds(other, made)}
        return bool(holders) and holders.isdisjoint(host.data.key_owners.members)

    def _has(self, host: Place, made: Made) -> bool:
        actor, seq = made.dot
        if not made.sure or host.data.applied.get(actor, 0) < seq:
            return False
        if self._collected.get(actor, 0) >= seq and self._deleted_at.get(made.name, -1) >= made.at:
            return host.data.owns(made.store, made.key) and not host.gave_up_partitions
        if not host.running:  # its disk failed, and nothing can be read there
            return host.data.owns(made.store, made.key)
        state = host.data.read(made.store, made.key)  # a newer value alone cannot give it back
        return state is not None and context_of(state).get(actor, 0) >= seq

    # --- updates --------------------------------------------------------------------------------

    def on_made(self, made: Made) -> None:
        """A replica made an update: its dot was never given before."""
        actor, seq = made.dot
        rows = self._by_actor.setdefault(actor, [])
        maker, places = self.places[made.host], self.places.values()
        while rows and seq <= rows[-1].dot[1] and maker.may_reuse(rows[-1], places):
            self.calls.made.pop(rows.pop().dot, None)
        if rows and seq <= rows[-1].dot[1]:
            other = rows[-1]
            self.find(
                f"dot {actor}:{seq} of {made.name} on {made.host} comes after {other.dot[1]} of "
                f"{other.name} on {other.host}: a dot names two updates"
            )
        rows.append(made)
        self.calls.made[made.dot] = made
        if made.is_delete:
            self._deleted_at[made.name] = made.at

    def on_acknowledged(self, call: Call) -> None:
        """A client was told that its update is there: it is on the disks that are named."""
        if call.dot is None:
            return
        made = self.calls.made.get(call.dot)
        if made is None or made.name != call.name:
            self.find(f"call {call.id} was told dot {call.dot}, which nobody made for {call.name}")
            return
        if not call.achieved_durable:
            return
        actor, seq = made.dot
        made.acked = True
        if len(call.holders) < call.wait_for:
            self.find(f"call {call.id} waited for {call.wait_for} hosts; told {call.holders}")
        for holder in call.holders:
            if self.places[holder].ever.get(actor, 0) < seq:
                self.find(
                    f"call {call.id} was told that {holder} holds {actor}:{seq}; its disk ends at "
                    f"{self.places[holder].ever.get(actor, 0)}"
                )

    def on_sent(self, host: Place, peer: str, message: dict[str, Any]) -> None:
        """A host speaks: updates it pushes, and what it says it has, are on its disk."""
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
            said: Any = message["v"]
            for actor, seq in said.items():
                if seq > upto.get(actor, 0):
                    self.find(
                        f"{host.id} tells {peer} that it has {actor}:{seq} ({kind}); its disk ends "
                        f"at {upto.get(actor, 0)}"
                    )

    def _check_shown(self, host: Place, peer: str, states: list[list[Any]]) -> None:
        """States that leave a host in an exchange: its own updates in them are on its disk, or a
        crash could give their numbers to others. Nobody numbers by an actor of an earlier life."""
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

    # --- looking --------------------------------------------------------------------------------

    def look(self, host: Place) -> None:
        """Called now and then for every running host, and before it is killed."""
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
        for actor, seq in known.applied.items():
            if applied.get(actor, 0) < seq:
                self.find(f"{host.id} had applied {actor}:{seq} and now {applied.get(actor, 0)}")
        known.applied = dict(applied)
        self._excuse_forced_removals(host, known)
        self._check_applied(host, known)
        self._check_hints(host)

    def _excuse_forced_removals(self, host: Place, known: Known) -> None:
        members = set(host.data.key_owners.members)
        removed, known.members = known.members - members, members
        if members and removed & self.forced:
            for made in self.calls.made.values():
                holders = {other.id for other in self.opened() if self._holds(other, made)}
                if holders and holders <= self.forced - members:
                    made.excused = "only hosts that were removed by force held it"

    def _had(self, host_id: str, actor: int) -> int:
        """How much of an actor a host ever had on a disk."""
        ever = self._ever.setdefault(host_id, {})
        replica = self.places[host_id].replica
        now = 0 if replica is None else replica.applied.get(actor, 0)
        ever[actor] = max(now, ever.get(actor, 0))
        return ever[actor]

    def _check_hints(self, host: Place) -> None:
        """What left the log of its maker is on the disk of every owner, or was. (While the first
        ring stands: later owners get whole partitions.)"""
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
                        f"{host.id} let {actor}:{made.dot[1]} of {made.name} go from its log, and "
                        f"{owner}, an owner, never had it"
                    )

    def _check_applied(self, host: Place, known: Known) -> None:
        """What is newly said to be applied was seen by the states of its keys."""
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
                    continue  # nor does it show that to a session
                state = replica.read(made.store, made.key)
                if state is not None and not covers(state, made) and not self._removed(host, made):
                    self.find(
                        f"{host.id} says it applied {actor}:{seq}, and {made.name} there has not "
                        f"seen {made.dot[1]}, made on {made.host}"
                    )
