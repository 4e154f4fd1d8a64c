"""Turns the events of a host's components into log messages.

It reports changes as this host sees them, and never polls. The event kinds are a stable interface
for log filters, and `docs/reference/monitoring.md#logs` lists them.
"""

import math
import re
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import QuorateError
from quorate.core.raft.members import Configuration, Member
from quorate.core.version import VERSION
from quorate.hosts.api.partition_view import HEARD_S
from quorate.hosts.node.logs.host_log import HostLog
from quorate.hosts.workers.departure import Departure, Phase

if TYPE_CHECKING:
    from quorate.core.coordination.leases import Leases
    from quorate.hosts.agents.health.watchdog import LoopStall
    from quorate.hosts.api.partition_view import PartitionEvent
    from quorate.hosts.node.engine.engine import AgentEngine
    from quorate.hosts.node.partition.partition import Partition
    from quorate.hosts.node.stores.stores import Stores

MEASURE: Final = re.compile(r"\b\d[\d.,]* ?(?:m?s|bytes|[KMG]i?B|%)(?!\w)")
"""Matches the measurements that differ between two reports of the same problem."""
ROLES: Final = {
    "voter": "a voter",
    "learner": "a learner",
    "staging": "a non-voting member that is catching up",
}
ONE_WAY: Final = {"to": "; nothing is received from it", "from": "; it still reaches this host"}


class Reporter:
    """Writes the events of one host to its `HostLog`."""

    def __init__(
        self, host_id: str, host_log: HostLog, now: Callable[[], float], departure: Departure
    ) -> None:
        self._host_id = host_id
        self._now = now
        self._departure = departure
        self._host_log = host_log
        self._tell = host_log.tell
        self._leader: str | None = None
        self._started = False
        self._was_led = False
        """Until the first leader is known, absent hosts are starting and cause no warning."""
        self._members: dict[str, Member] = {}
        self._has_quorum = True
        self._full = self._is_removed = False
        self._agents_rest = False
        self.leaders_total = 0
        self._absent_until: dict[str, float] = {}
        """Until when each host that has announced a graceful stop is expected to be absent."""

    def listen_to(
        self, partition: Partition, leases: Leases, stores: Stores, agents: AgentEngine
    ) -> None:
        def on_blocked(blocked: LoopStall) -> None:
            stores.keep_problem(str(blocked))
            self._tell("loop.blocked", str(blocked), same=(blocked.agent, blocked.method))

        partition.listeners.append(self._on_partition)
        leases.on_lost = self._on_lease_lost
        stores.tell_problem = self._on_problem
        agents.tell_blocked = on_blocked
        agents.parts.lease.when_changed(self._on_agents_lease)
        agents.parts.lease.on_overrides = self._on_overrides
        agents.parts.placement.failover.on_failed_over = self._on_failed_over

    # --- the host ---------------------------------------------------------------------------------

    def on_listening(self, address: str) -> None:
        self._started = True
        text = f"quorate {VERSION} has started, and listens on {address}"
        self._tell("host.started", text, version=VERSION, address=address)

    def on_end(self, failure: QuorateError | None) -> None:
        if failure is not None:
            self._tell("host.failed", f"this host stopped itself: {failure}", "error")
        elif self._started:
            self._tell("host.stopped", "this host has stopped")
        self._host_log.close()

    def _on_overrides(self, stored: dict[str, Any]) -> None:
        text = f"these settings from the API take precedence on this host: {stored or 'none'}"
        self._tell("host.overrides", text, settings=sorted(stored))

    def _on_problem(self, text: str) -> None:
        self._tell("problem", text, "warning", same=MEASURE.sub("", text))

    # --- the group --------------------------------------------------------------------------------

    def on_leader(self, leader: str | None, term: int) -> None:
        former, self._leader = self._leader, leader
        if leader is not None:
            self._was_led = True
            self.leaders_total += 1
            text = f"{self._name(leader)} is the leader in term {term}"
            self._tell("leader.elected", text, leader=leader, term=term)
        elif former is not None:
            text = f"no leader is known; the last leader was {self._name(former)}"
            self._tell("leader.lost", text, leader=former, term=term)

    def on_configuration(self, configuration: Configuration) -> None:
        were = self._members
        now = {member.id: member for member in configuration.members}
        if not were:  # a joining host first replays old membership changes
            if self._host_id in now:
                self._members = now
                self._tell("members.known", f"the members are {listed(now)}", members=list(now))
            return
        self._members = now
        for id_, member in now.items():
            who, role, at = self._name(id_), ROLES[member.role], member.address
            about: dict[str, Any] = {"peer": id_, "role": member.role, "address": at}
            if id_ not in were:
                self._tell("members.added", f"{who} at {at} was added as {role}", **about)
            elif (were[id_].role, were[id_].address) != (member.role, at):
                self._tell("members.changed", f"{who} at {at} is now {role}", **about)
        for id_ in sorted(were.keys() - now.keys()):
            self._tell("members.removed", f"{self._name(id_)} is no longer a member", peer=id_)

    def on_removed(self, is_removed: bool) -> None:
        if is_removed and not self._is_removed:
            text = "this host was removed from the cluster: stop it, or add it again"
            self._tell(
                "host.removed", text, "info" if self._departure.expects_removal else "warning"
            )
        self._is_removed = is_removed

    def on_notice(self, text: str, *, storage_full: bool) -> None:
        was_full, self._full = self._full, storage_full
        if storage_full == was_full:
            self._tell("group.notice", text, "warning")
        elif storage_full:
            self._tell("disk.full", text, "warning")
        else:
            self._tell("disk.freed", text)

    def on_stalled(self, why: str) -> None:
        if why:
            text = f"this host gives up its agents and clients, because {why}"
            self._tell("host.stalled", text, "warning")
        else:
            self._tell("host.recovered", "this host keeps up again, and takes work")

    def on_switched(self, version: int) -> None:
        text = f"the cluster now uses command version {version}; a release without it cannot join"
        self._tell("version.switched", text, version=version)

    def on_snapshot_installed(self, index: int) -> None:
        text = f"this host was far behind, and has caught up from a snapshot of entry {index}"
        self._tell("snapshot.installed", text, index=index)

    def on_snapshot_made(self, index: int, size_bytes: int) -> None:
        text = f"a snapshot of entry {index} was made, {size_bytes} bytes"
        self._tell("snapshot.made", text, index=index, size_bytes=size_bytes)

    def on_peer_stopping(self, peer: str) -> None:
        self._absent_until[peer] = math.inf

    def on_peer_up(self, peer: str) -> None:
        if self._absent_until.get(peer) == math.inf:  # its link to this host may follow later
            self._absent_until[peer] = self._now() + HEARD_S

    def _on_partition(self, event: PartitionEvent) -> None:
        # The others may be stopping too, or reject this host.
        if self._departure.phase >= Phase.HANDING_OVER or self._is_removed:
            return
        status = event.status
        level = "warning" if self._was_led else "info"
        for peer in event.peers:
            if event.kind == "healed":
                self._tell("hosts.up", f"host {peer} is reachable again", peer=peer)
            elif self._now() < self._absent_until.get(peer, -math.inf):
                self._tell("hosts.down", f"host {peer} is unreachable: it was stopped", peer=peer)
            else:
                how = ONE_WAY.get(status.one_way.get(peer, ""), ": it is down, or cut off")
                self._tell("hosts.down", f"host {peer} is unreachable{how}", level, peer=peer)
        had, self._has_quorum = self._has_quorum, status.reaches_quorum
        if had and not self._has_quorum:
            text = (
                f"no quorum: without {listed(status.unreachable)} this host reaches no majority, "
                "and strong reads and writes fail here"
            )
            self._tell("quorum.lost", text, level, unreachable=list(status.unreachable))
        elif self._has_quorum and not had:
            self._tell("quorum.back", "the quorum is back: this host reaches a majority")

    # --- leases and agents ------------------------------------------------------------------------

    def _on_lease_lost(self, lease: int, why: str) -> None:
        text = f"lease {lease} is lost, along with its locks, names and keys: {why}"
        level = "info" if self._is_removed and self._departure.expects_removal else "warning"
        self._tell("lease.lost", text, level, lease=str(lease))

    def _on_agents_lease(self, state: str) -> None:
        rested, self._agents_rest = self._agents_rest, state != "held"
        if state == "lost":
            text = "the lease of this host's agents is lost: they will be placed again"
            self._tell("agents.lost", text, "warning")
        elif state == "doubtful":
            self._tell(
                "agents.paused",
                "agents on this host are paused until a leader confirms their lease",
            )
        elif rested:
            self._tell("agents.resumed", "agents on this host have resumed")

    def _on_failed_over(self, former: str, to: Mapping[str, int]) -> None:
        count = sum(to.values())
        who = f"1 agent of host {former}" if count == 1 else f"{count} agents of host {former}"
        where = listed(f"{to[host]} on {host}" for host in sorted(to))
        self._tell("failover", f"{who} failed over: {where}", peer=former, to=dict(to))

    def _name(self, host_id: str) -> str:
        return "this host" if host_id == self._host_id else f"host {host_id}"


def listed(words: Iterable[str]) -> str:
    """Join words as in "a, b and c"."""
    all_ = list(words)
    return " and ".join(filter(None, (", ".join(all_[:-1]), *all_[-1:])))
