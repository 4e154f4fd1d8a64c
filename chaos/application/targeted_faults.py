"""Faults that wait for a call of the application, and strike at the worst moment for it.

Faults at random times almost never hit a window of a millisecond. For example, a host sends an
eventual write to its replicas just before it acknowledges the write, so a random kill loses
nothing. Every fault here is one that a real cluster can suffer; only its timing is chosen.
"""

import asyncio
import contextvars
import random
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from quorate.chaos.application.call_observer import Call, Role
from quorate.chaos.patches import Change
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.faults import cut
from quorate.chaos.virtual.links import VirtualLinks
from quorate.core.errors import QuorateError
from quorate.core.wire.limits import Lane
from quorate.hosts.agents.model.turn import current_turn

STALL_S = 0.5
"""How long replication stalls at most before the kill, if no acknowledgement is observed."""
BRIEF_S = (0.2, 0.6)
"""The length of a fault that a call with the default timeout outlasts."""
RUN_KILLS_MAX = 2
"""Aimed kills of one run. More could make a correct run fail with `TooManyCrashes`."""


class Targeter:
    """The aimed faults of one cluster.

    Each fault is offered the calls as they begin and end, and returns whether it has struck.
    """

    def __init__(self, cluster: VirtualCluster) -> None:
        self._cluster, self._world, self._nemesis = cluster, cluster.world, cluster.nemesis
        self._spared = cluster.nemesis.spared[0]
        self._stalled_until: dict[str, float] = {}
        self._awaited: list[Callable[[Call], object]] = []
        self._have_moved: set[random.Random] = set()
        self._killed_runs: list[str] = []
        self.moving: asyncio.Future[None] | None = None

    def changes(self) -> list[Change]:
        """Return the patch that stalls replication, as a full send queue does."""
        send = VirtualLinks.send

        def stalling(
            links: VirtualLinks, peer: str, message: Any, lane: Lane = Lane.NORMAL
        ) -> bool:
            stalled = self._world.now < self._stalled_until.get(links.host_id, 0.0)
            if stalled and lane is Lane.BULK and message.get("type") == "st":
                return False
            return send(links, peer, message, lane)

        return [(VirtualLinks, "send", stalling)]

    def calm(self) -> None:
        """End the faults that the nemesis does not know."""
        self._stalled_until.clear()
        self._awaited.clear()

    def on_end(self, call: Call) -> None:
        """Continue the faults that wait for an acknowledgement."""
        for awaited in self._awaited[:]:
            awaited(call)

    def expose(self, call: Call, rng: random.Random) -> bool:
        """Move an agent off the test's host, which is never killed, at most once for each fault."""
        hosts = self._cluster.hosts
        links, host = self._world.network.of(self._spared), hosts.get(self._spared)
        cut_off = {end for one in links if one.fault.blocked for end in (one.source, one.target)}
        others = sorted(filter(self._may_stop, hosts.keys() - cut_off))
        if not call.agent or rng in self._have_moved:
            return False
        if not others or host is None:
            return False
        if self._place_of(call.agent) != self._spared:
            return False
        self._have_moved.add(rng)
        target, loop = rng.choice(others), self._cluster.loop
        self._nemesis.note(f"move {call.agent} to {target}, away from the test's host")

        async def move() -> None:
            with suppress(QuorateError):
                await host.agents.move(call.agent, target)

        # The task belongs to no host and to no turn.
        self.moving = asyncio.Task(move(), loop=loop, context=contextvars.Context())
        return True

    # --- the faults -------------------------------------------------------------------------------

    def kill_after_write(self, call: Call, rng: random.Random) -> bool:
        """Stall a host's replication, and kill the host when it has acknowledged a write."""
        if call.outcome or not self._may_stop(call.host):
            return False
        self._stall(call.host, STALL_S)

        def kill() -> None:
            if acknowledged in self._awaited:
                self._awaited.remove(acknowledged)
                self._kill(call.host, rng, "after it acknowledged a write", self._failover_s())

        def acknowledged(ended: Call) -> None:
            if (ended.role == "ask" and ended.agent == call.agent) if call.agent else ended is call:
                self._soon(rng, kill)

        self._awaited.append(acknowledged)
        self._nemesis.later(STALL_S, STALL_S, rng, kill)
        return True

    def kill_at_work(self, call: Call, rng: random.Random) -> bool:
        """Kill a host when a job handler, a step's function or a step has ended there."""
        is_spared = call.run and self._killed_runs.count(call.run) >= RUN_KILLS_MAX
        if not call.outcome or is_spared or not self._may_stop(call.host):
            return False
        self._killed_runs.append(call.run)
        self._soon(rng, lambda: self._kill(call.host, rng, f"after {call.text}", (0.5, 3.0)))
        return True

    def lose_reply(self, call: Call, rng: random.Random) -> bool:
        """Let a request leave its host, and cut the links on which the reply would arrive."""
        network, leader = self._world.network, self._world.leader()
        if call.outcome or not call.host or leader is None:
            return False
        # The fault is kept for a later call if this one is local or would fail anyway.
        place = self._place_of(call.agent) if call.role == "ask" else ""
        if call.role == "ask" and place in ("", call.host):
            return False
        ends = {call.host, leader.id, place}
        for link in network.links.values():
            if link.fault.blocked and {link.source, link.target} <= ends:
                return False
        links = [link for link in network.of(call.host) if link.target == call.host]

        def reset() -> None:
            for link in links:
                network.cut(link, notice_s=0.0)

        def lose() -> None:
            cut(self._nemesis, rng, links, f"one way to {call.host}", BRIEF_S)
            self._nemesis.later(0.1, 0.15, rng, reset)

        def in_turn(ended: Call) -> None:
            if ended.is_in_turn and ended.agent == call.agent and (turn := current_turn.get()):
                self._awaited.remove(in_turn)
                turn.on_closed.append(lambda: self._soon(rng, lose))

        if call.role == "ask" and leader.id == call.host:
            self._awaited.append(in_turn)  # the turn needs these links for its commit
        else:
            lose()
        return True

    def stall_replication(self, call: Call, rng: random.Random) -> bool:
        """Delay the replication of a write, so that the other hosts read stale values."""
        if call.outcome:
            return False
        self._stall(call.host, rng.uniform(0.5, 2.0))
        return True

    def isolate_briefly(self, call: Call, rng: random.Random) -> bool:
        """Isolate a host for less time than a call waits."""
        host_id = self._bystander(call, rng)
        if host_id:
            links = self._world.network.of(host_id)
            cut(self._nemesis, rng, links, f"isolate {host_id}", BRIEF_S)
        return bool(host_id)

    def kill_briefly(self, call: Call, rng: random.Random) -> bool:
        """Kill a host, and restart it in less time than a call waits."""
        host_id = self._bystander(call, rng)
        if host_id:
            self._soon(rng, lambda: self._kill(host_id, rng, "", BRIEF_S))
        return bool(host_id)

    # --- their parts ------------------------------------------------------------------------------

    def _soon(self, rng: random.Random, act: Callable[[], object]) -> None:
        """Act when the current callback has returned, before any task that it has woken."""
        self._nemesis.later(0.0, 0.0, rng, act)

    def _may_stop(self, host_id: str) -> bool:
        return self._nemesis.may_stop(host_id) and host_id in self._cluster.hosts

    def _place_of(self, agent: str) -> str:
        """Return the ID of the host on which the agent is active, or ""."""
        for host_id, host in self._cluster.hosts.items():
            if host.state == "running" and agent in host.runtime.agents.live:
                return host_id
        return ""

    def _bystander(self, call: Call, rng: random.Random) -> str:
        """Choose a host whose loss does not leave the outcome of `call` unknown."""
        hosts, leader = self._cluster.hosts, self._world.leader()
        choices = [one for one in sorted(hosts) if self._may_stop(one)]
        choices = [one for one in choices if hosts[one].state == "running" and one != call.host]
        if not call.outcome or call.is_in_turn:  # a caller is waiting
            busy = [one for one in choices if hosts[one].runtime.agents.live]
            busy += choices if call.role == "ask" else [leader.id] if leader else []
            choices = [one for one in choices if one not in busy]
        return rng.choice(choices) if choices else ""

    def _failover_s(self) -> tuple[float, float]:
        """Return a downtime in which a host's agents move, even if a new leader is needed."""
        settings = [host.settings for host in self._cluster.hosts.values()]
        least_s = 2 * max((one.agent_lease_s + one.election_max_s for one in settings), default=0)
        return least_s, least_s + 1.0

    def _kill(self, host_id: str, rng: random.Random, why: str, for_s: tuple[float, float]) -> None:
        nemesis, machine = self._nemesis, self._world.machines[host_id]
        if machine.incarnation is not None and nemesis.may_stop(host_id):
            nemesis.note(f"kill {host_id} {why}".strip())
            nemesis.crash(machine, *for_s, rng)

    def _stall(self, host_id: str, seconds: float) -> None:
        self._nemesis.note(f"stall the replication from {host_id} for {seconds:.1f} s")
        self._stalled_until[host_id] = self._world.now + seconds


Aimed = Callable[[Targeter, Call, random.Random], bool]


class Trigger(NamedTuple):
    """An aimed fault, the kind that a test must ask for to get it, and the calls that it meets."""

    strike: Aimed
    needs: str
    roles: tuple[Role, ...]
    exposes: tuple[Role, ...] = ()
    """At these calls, it first moves the agent off the test's host."""


AIMED = {
    "kill_after_write": Trigger(Targeter.kill_after_write, "kill", ("write",), ("start", "write")),
    "kill_at_work": Trigger(Targeter.kill_at_work, "kill", ("work",), ("work",)),
    "lose_reply": Trigger(Targeter.lose_reply, "one_way", ("ask", "other"), ("ask",)),
    "stall_replication": Trigger(Targeter.stall_replication, "slow", ("write",)),
}
EARLY = ("kill_after_write", "kill_at_work", "stall_replication")
"""These may strike at a test's first calls, because they leave no caller without an answer."""
OPENING: dict[str, Aimed] = {"isolate": Targeter.isolate_briefly, "kill": Targeter.kill_briefly}
"""The mild forms of these kinds, for the first call of a `run`. The mildest comes first."""
