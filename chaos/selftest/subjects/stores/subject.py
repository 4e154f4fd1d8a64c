"""The subject `stores`: sessions read and write at every consistency level."""

from collections.abc import Callable, Iterator
from itertools import count
from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.selftest.subjects.stores import checker, recovery_checks
from quorate.chaos.selftest.subjects.stores.clients import DEADLINE_S, Client
from quorate.chaos.selftest.subjects.stores.deletion import StoreDeletions
from quorate.chaos.selftest.subjects.stores.final_writes import Audit
from quorate.chaos.selftest.subjects.stores.history import Call, Calls, Dot
from quorate.chaos.selftest.subjects.stores.host_calls import HostCalls
from quorate.chaos.selftest.subjects.stores.host_view import HostView
from quorate.chaos.selftest.subjects.stores.invariants import Oracle
from quorate.chaos.selftest.subjects.stores.observers import witnesses
from quorate.chaos.selftest.subjects.stores.settings import load_of, small
from quorate.chaos.virtual.faults import KINDS
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import OnDisk
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World

CONVERGE_S = 12.0
TIDY_S = 20.0
ENDING_S = 0.2
"""How long after its deadline a call may end, because of disks and paused processes."""


class StoresSubject(Subject):
    """Checks the stores' guarantees. In healing, replicas must converge and collect all deletes."""

    name = "stores"
    kinds = tuple(KINDS)

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self.load = load_of(options)
        self.calls = Calls()
        places = {host_id: HostView(machine) for host_id, machine in world.machines.items()}
        self.watch = Oracle(self.calls, places, lambda: world.now, world.find, self.load)
        self.hosts = {host_id: HostCalls(place, self.watch) for host_id, place in places.items()}
        self._ids = count(1)
        self.clients = [
            Client(f"s{number}", world, list(self.hosts.values()), self.load, self.calls, self._ids)
            for number in range(self.load.sessions)
        ]
        self._copied: dict[str, set[Dot]] = {}
        """By host: the acknowledged updates that every copy of its folder has."""
        self._deletions = StoreDeletions(world, options.seed)
        self._healing = self._heal()

    def settings(self) -> dict[str, Any]:
        return {"store_dead_after_s": self.load.dead_after_s}

    def changes(self) -> tuple[Change, ...]:
        return (*small(self.options, self.load), *witnesses(self.watch))

    def on_killed(self, machine: Machine) -> None:
        self.watch.on_killed(self.watch.places[machine.id])
        self.hosts[machine.id].on_killed()

    def on_disk(self, machine: Machine, what: OnDisk) -> None:
        place = self.watch.places[machine.id]
        if what == "copied":
            held = self.watch.held_by(machine.id)
            self._copied[machine.id] = held & self._copied.get(machine.id, held)
        elif what == "wiped":
            self.watch.on_wiped(place)
        else:
            self.watch.on_wiped(place, self._copied[machine.id])

    def begin(self) -> None:
        self._deletions.tick()
        for client in self.clients:
            client.start()

    def look(self) -> None:
        for place in self.watch.opened():
            if place.running:
                self.watch.check(place)
        now = self.world.now
        for call in self.calls.all[-200:]:
            if call.outcome == "pending" and now > call.deadline + ENDING_S:
                machine = self.world.machines[call.host]
                if machine.awake and machine.resumed_at < call.called:
                    self.watch.find(
                        f"call {call.id} ({call.kind}) is still pending after its deadline"
                    )

    def calm(self) -> None:
        self._deletions.is_active = False
        for client in self.clients:
            client.stopped = True

    # --- healing ----------------------------------------------------------------------------------

    def missing(self) -> str:
        return next(self._healing, "")

    def _heal(self) -> Iterator[str]:
        """Run the healing steps, yielding what each is waiting for."""
        world, watch = self.world, self.watch
        yield from self._until(self._differs, CONVERGE_S, "replicas differ")
        yield from self._until(
            lambda: recovery_checks.open_calls(watch), 2 * DEADLINE_S, "calls are still pending"
        )
        yield from self._until(self._differs, 2.0, "replicas differ again")
        if not checker.survived(watch):
            return
        # A forwarded request may still arrive late, until this time.
        quiet_at = world.now + world.network.weather.ghost_delay_s + DEADLINE_S
        audit = Audit(world, watch, self.hosts)
        if self.load.audit:
            audit.leave_tombstones()
        while world.now < quiet_at:
            yield "late messages"
        if self.load.audit:
            yield from self._until(self._differs, CONVERGE_S, "replicas differ before the audit")
            audit.update_all()
            yield from self._until(audit.pending, CONVERGE_S, "calls are still pending")
            yield from self._until(
                self._owners_differ, CONVERGE_S, "replicas differ after the audit"
            )
            audit.check()
        self._delete_everything()
        yield from self._until(
            lambda: recovery_checks.untidy(watch), TIDY_S, "garbage collection is incomplete"
        )

    def _until(self, missing: Callable[[], str], bound_s: float, what: str) -> Iterator[str]:
        end = self.world.now + bound_s
        while found := missing():
            if self.world.now > end:
                self.world.find(f"{what} after {bound_s:g} s without faults: {found}")
            yield found

    def _owners_differ(self) -> str:
        leader = self.world.leader()
        if leader is None or leader.host is None:
            return "nobody leads"
        members = set(leader.host.configuration.ids)
        return recovery_checks.differs(self.watch, members)

    def _differs(self) -> str:
        found = self._owners_differ()
        if found or not self.load.audit:
            return found
        for machine in self.world.running():
            if machine.host is None:
                continue
            if machine.host.runtime.stores.cut_off():
                return f"{machine.id} has not heard from the leader"
            members = set(machine.host.configuration.ids)
            for peer in self.world.running() if machine.id in members else ():
                if peer.id in members - {machine.id} and not machine.host.runtime.mesh.is_up(
                    peer.id
                ):
                    return f"{machine.id} has not reconnected to {peer.id}"
        for host in recovery_checks.owners_of_data(self.watch):
            if host.data.writer.clock_error is not None:
                return f"{host.id} has not noticed that its clock is accepted again"
        return recovery_checks.strays(self.watch)

    def _delete_everything(self) -> None:
        now = self.world.now
        for place, store, key in list(recovery_checks.keys_left(self.watch)):
            call = Call(
                next(self._ids),
                "the end",
                place.id,
                "delete",
                "eventual",
                store,
                key,
                now,
                now + DEADLINE_S,
            )
            self.calls.begin(call)
            self.hosts[place.id].begin(call, None, lambda call, _: self.calls.end(call))

    # --- the verdict ------------------------------------------------------------------------------

    def judge(self) -> list[str]:
        return checker.evaluate(self.watch)

    def _count_situations(self) -> None:
        for call in self.calls.all:
            if call.reason.startswith("Partitioned"):
                self.world.reached("write paused by a partition")
            if call.outcome != "ok":
                continue
            if call.degraded and call.writes:
                self.world.reached("strong write degraded")
            if not call.on_owner and call.kind == "update":
                self.world.reached("update on a non-owner")
            if not call.on_owner and call.kind == "operate":
                self.world.reached("CRDT update on a non-owner")

    def counts(self) -> dict[str, int]:
        self._count_situations()
        acked = sum(made.acked for made in self.calls.made.values())
        reads = sum(call.kind == "get" and call.outcome == "ok" for call in self.calls.all)
        return {
            "answered": sum(call.outcome == "ok" for call in self.calls.all),
            "calls": len(self.calls.all),
            "acked_updates": acked,
            "reads": reads,
            "rings": self.watch.ring.epoch - 1,
        }
