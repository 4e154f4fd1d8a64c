"""A simulated operator, who changes the cluster's membership by the documented rules.

The operator makes one change at a time. A host's disk is erased only after the leader's committed
configuration excludes the host, and only once none of its old messages can be in flight. The host
then joins as a new member. When the faults end, all hosts are made voters again.
"""

import random
from collections.abc import Callable, Coroutine
from typing import Any

from quorate.chaos.virtual.faults import cut
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Kind, Nemesis
from quorate.chaos.virtual.world import World
from quorate.core.errors import QuorateError

SETTLE_S = 3.0
"""The delay between stopping a host and re-adding it under the same ID."""
ASK_S = 2.0
LEAVE_S = 4.0
CHANGES = ("change_members", "lonely_changes", "transfer", "compact")
"""The kinds of fault that the operator performs."""


class Operator:
    """Performs membership changes. `kinds` maps names in the fault schedule to its actions."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._busy_until = 0.0
        self._asked_until = self._transfer_until = 0.0
        self._has_changed = False
        self.kinds: dict[str, Kind] = {word: getattr(self, word) for word in (*CHANGES, "leave")}

    # --- requests ---------------------------------------------------------------------------------

    def _ask(
        self, machine: Machine, what: str, call: Callable[[Any], Coroutine[Any, Any, Any]]
    ) -> None:
        """Make an admin call on a host, and record its outcome in the transcript."""
        note = self._world.transcript.note
        note("operator: asks", machine.id, "to", what)
        if what.startswith("remove"):
            self._asked_until = max(self._asked_until, self._world.now + ASK_S)

        async def ask() -> None:
            try:
                await call(machine.host)
            except QuorateError as error:
                note("operator:", what, type(error).__name__, error)
            else:
                note("operator:", what, "done")

        machine.spawn(ask())

    def _members(self) -> tuple[Machine, dict[str, str]] | None:
        """Return the leader and the committed role of each member, or None if not yet known."""
        leader = self._world.leader()
        if leader is None or not leader.awake:
            return None
        host: Any = leader.host
        node = host.runtime.raft.node
        if not node.is_leader or node.commit_index < max(
            node.configuration_index, node.leadership.term_start
        ):
            return None
        return leader, {member.id: member.role for member in node.configuration.members}

    # --- scheduled actions ------------------------------------------------------------------------

    def change_members(self, nemesis: Nemesis, rng: random.Random) -> None:
        """Remove a voter, re-add a host, or promote a learner."""
        known = self._members()
        if known is None or self._world.now < self._busy_until:
            return
        self._has_changed = True
        leader, roles = known
        out = [host_id for host_id in self._world.machines if host_id not in roles]
        voters = [host_id for host_id, role in roles.items() if role == "voter"]
        learners = [host_id for host_id, role in roles.items() if role == "learner"]
        roll = rng.random()
        if out and roll < 0.7:
            self._take_in(nemesis, out[0], "learner" if rng.random() < 0.3 else "voter")
        elif learners and roll < 0.85:
            self._promote(leader, learners[0])
        elif len(voters) > 2:
            gone = rng.choice(voters)
            self._ask(
                leader, f"remove {gone}", lambda host: host.members.remove(gone, timeout=ASK_S)
            )

    def leave(self, nemesis: Nemesis, rng: random.Random) -> None:
        """Have a host hand over its keys and leave the cluster."""
        known, machine = self._members(), nemesis.victim(rng)
        if known is None or machine is None or self._world.now < self._busy_until:
            return
        staying = [one for one, role in known[1].items() if role == "voter" and one != machine.id]
        if machine.id in known[1] and len(staying) >= 2:
            self._has_changed = True
            self._busy_until = self._asked_until = self._world.now + LEAVE_S

            async def leave(host: Any) -> None:
                await host.leave(timeout=LEAVE_S)
                self._world.reached("host left after handing over")

            self._ask(machine, "leave", leave)

    def lonely_changes(self, nemesis: Nemesis, rng: random.Random) -> None:
        """Isolate the leader, then tell it to remove the other members one by one."""
        known = self._members()
        if known is None:
            return
        self._has_changed = True
        leader, roles = known
        cut(nemesis, rng, self._world.network.of(leader.id), f"isolate {leader.id}")
        for step, other in enumerate(one for one in roles if one != leader.id):

            def remove(other: str = other) -> None:
                if leader.running and leader.awake:
                    self._ask(
                        leader,
                        f"remove {other}",
                        lambda host: host.members.remove(other, force=True, timeout=ASK_S),
                    )

            self._world.queue.after(0.05 * (step + 1), remove)

    def transfer(self, _: Nemesis, rng: random.Random) -> None:
        """Transfer the leadership."""
        leader = self._world.leader()
        if leader is not None and leader.awake:
            to = rng.choice([None, *(one for one in self._world.machines if one != leader.id)])
            self._transfer_until = self._world.now + ASK_S
            self._ask(
                leader,
                f"hand over to {to}",
                lambda host: host.transfer_leadership(to, timeout=ASK_S),
            )

    def compact(self, _: Nemesis, rng: random.Random) -> None:
        """Compact the log on a random subset of the hosts."""
        for machine in self._world.running():
            host: Any = machine.host
            if machine.incarnation is not None and host.state == "running" and rng.random() < 0.5:
                machine.incarnation.run(host.runtime.raft.compact)

    # --- re-adding hosts --------------------------------------------------------------------------

    def _promote(self, leader: Machine, learner: str) -> None:
        self._ask(
            leader, f"promote {learner}", lambda host: host.members.promote(learner, timeout=ASK_S)
        )

    def _take_in(self, nemesis: Nemesis, host_id: str, role: str = "voter") -> None:
        """Stop a host. If it is still not a member after a delay, erase, restart and add it."""
        machine = self._world.machines[host_id]
        self._busy_until = self._world.now + SETTLE_S + 1.0
        nemesis.kill(machine)
        nemesis.out.add(host_id)

        def again() -> None:
            nemesis.out.discard(host_id)
            known = self._members()
            if known is None or host_id in known[1]:
                nemesis.start(machine)
                return
            nemesis.wipe(machine)
            machine.settings |= {"join": True, "peers": {}}
            nemesis.start(machine)
            self._ask(
                known[0],
                f"add {host_id} as {role}",
                lambda host: host.members.add(host_id, f"{host_id}:1", role=role, timeout=ASK_S),
            )

        self._world.queue.after(SETTLE_S, again)

    def missing(self, nemesis: Nemesis) -> str:
        """Take one step towards making all hosts voters. Return what is missing, or ""."""
        if self._world.now < self._transfer_until:
            return "a transfer may still cause an election"
        if not self._has_changed:
            return ""
        known = self._members()
        if known is None:
            return "there is no leader that knows the membership"
        leader, roles = known
        missing = [host_id for host_id in self._world.machines if roles.get(host_id) != "voter"]
        if not missing:
            return "a removal may still succeed" if self._world.now < self._asked_until else ""
        if self._world.now >= self._busy_until:
            if missing[0] not in roles:
                self._take_in(nemesis, missing[0])
            elif roles[missing[0]] == "learner":
                self._busy_until = self._world.now + 0.5
                self._promote(leader, missing[0])
        return f"{'+'.join(missing)} does not vote"
