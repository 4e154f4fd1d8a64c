"""Derives a host's partition state from the state of its connections, without I/O.

A change counts once it has lasted for `settle_s`; a shorter outage is just a reconnect. A peer's
return counts earlier if another peer is lost meanwhile. A peer is reachable when messages flow in
both directions. A dead peer cannot be distinguished from an unreachable one.
"""

from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

State = Literal["whole", "majority_side", "minority", "isolated"]
Kind = Literal["partitioned", "healed"]
HEARD_S = 3.0
"""A peer that is silent for this long counts as unheard. A working link has a ping every second."""


class Links(NamedTuple):
    """Whether this host can send to (`to`) and receive from (`back`) each other member."""

    to: Mapping[str, bool]
    back: Mapping[str, bool]
    voters: tuple[str, ...]
    """The voters of the group, including this host if it is one."""


class PartitionStatus(NamedTuple):
    """A host's connectivity to the other members."""

    host: str
    state: State
    reaches_quorum: bool
    """Whether this host reaches a majority of the voters, counting itself if it is one."""
    reachable: tuple[str, ...]
    unreachable: tuple[str, ...]
    one_way: dict[str, str]
    """Unreachable peers for which one direction works: "to" if this host can only send to the peer,
    and "from" if it can only receive.
    """
    since: float
    """When the current state began, as Unix time in seconds."""

    def to_json(self) -> dict[str, Any]:
        """Return the status as JSON-compatible values."""
        return {
            **self._asdict(),
            "reachable": list(self.reachable),
            "unreachable": list(self.unreachable),
        }


class PartitionEvent(NamedTuple):
    """A lasting change in connectivity. A host numbers its events consecutively."""

    number: int
    kind: Kind
    peers: tuple[str, ...]
    """The peers that became unreachable or reachable."""
    at: float
    """When the change was first seen, as Unix time in seconds. It is reported `settle_s` later."""
    lasted_s: float
    """For "healed", how long the first of these peers to be lost was unreachable."""
    status: PartitionStatus

    def to_json(self) -> dict[str, Any]:
        """Return the event as JSON-compatible values."""
        return {**self._asdict(), "peers": list(self.peers), "status": self.status.to_json()}


class PartitionView:
    """Turns repeated observations of the connections into events for lasting changes."""

    def __init__(self, host_id: str, *, settle_s: float, wall: float) -> None:
        self._host = host_id
        self._settle_s = settle_s
        self._number = 0
        self._away: dict[str, tuple[float, float]] = {}
        """The (monotonic, wall) time since which each peer has been unreachable."""
        self._changing: dict[str, tuple[float, float]] = {}
        """The (monotonic, wall) time at which each unconfirmed change was first seen."""
        self._since = wall
        self._links = Links({}, {}, ())
        self._last_state: State = "whole"

    @property
    def is_calm(self) -> bool:
        """Whether all peers are reachable and no change is pending."""
        return not self._away and not self._changing

    def observe(self, links: Links, now: float, wall: float) -> list[PartitionEvent]:
        """Record an observation, and return at most one event of each kind."""
        self._links = links
        members = set(links.to)
        for gone in (self._away.keys() | self._changing.keys()) - members:
            self._away.pop(gone, None)  # it is no longer a member
            self._changing.pop(gone, None)
        lost: dict[str, tuple[float, float]] = {}
        found: dict[str, tuple[float, float]] = {}
        for peer in sorted(members):
            reached = links.to[peer] and links.back.get(peer, False)
            if reached == (peer not in self._away):
                self._changing.pop(peer, None)
                continue
            first = self._changing.setdefault(peer, (now, wall))
            if now - first[0] >= self._settle_s:
                (found if reached else lost)[peer] = first
        if lost:  # count the peers that have just returned, or a rolling restart seems to lose two
            returning = sorted(self._changing.keys() & self._away.keys())
            found = {peer: self._changing[peer] for peer in returning}
        # Apply both changes first, so that no event shows a state that never existed.
        away_since = [self._away.pop(peer)[0] for peer in found]
        self._away.update(lost)
        events: list[PartitionEvent] = []
        if found:
            events.append(self._event("healed", found, now - min(away_since), wall))
        if lost:
            events.append(self._event("partitioned", lost, 0.0, wall))
        for peer in (*lost, *found):
            del self._changing[peer]
        self._note_state(wall)
        return events

    def _event(
        self, kind: Kind, peers: dict[str, tuple[float, float]], lasted_s: float, wall: float
    ) -> PartitionEvent:
        self._note_state(wall)
        self._number += 1
        at = min(first[1] for first in peers.values())
        status = self.status()
        return PartitionEvent(self._number, kind, tuple(peers), at, lasted_s, status)

    def _note_state(self, wall: float) -> None:
        state = self._state()
        if state != self._last_state:
            self._last_state = state
            self._since = wall

    def _state(self) -> State:
        if not self._away:
            return "whole"
        if len(self._away) == len(self._links.to):
            return "majority_side" if self._links.voters == (self._host,) else "isolated"
        return "majority_side" if self._reaches_quorum() else "minority"

    def _reaches_quorum(self) -> bool:
        voters = self._links.voters
        reached = sum(voter == self._host or voter not in self._away for voter in voters)
        return reached > len(voters) // 2

    def status(self) -> PartitionStatus:
        """Return the confirmed state, ignoring pending changes."""
        links = self._links
        one_way = {
            peer: "to" if links.to[peer] else "from"
            for peer in sorted(self._away)
            if links.to.get(peer, False) != links.back.get(peer, False)
        }
        return PartitionStatus(
            self._host,
            self._state(),
            self._reaches_quorum(),
            tuple(sorted(links.to.keys() - self._away.keys())),
            tuple(sorted(self._away)),
            one_way,
            self._since,
        )


def is_heard(link: Mapping[str, Any]) -> bool:
    """Return whether the peer was heard recently. A vanished machine's connection stays open."""
    return bool(link.get("inbound")) and (link.get("last_heard_s") or 0) < HEARD_S


def links_of(
    reachability: Mapping[str, Mapping[str, object]], members: list[str], voters: tuple[str, ...]
) -> Links:
    """Convert the result of `Mesh.reachability` for the other members."""
    links = {member: reachability.get(member, {}) for member in members}
    to = {member: bool(link.get("connected")) for member, link in links.items()}
    back = {
        member: bool(link.get("inbound")) if to[member] else is_heard(link)
        for member, link in links.items()
    }
    return Links(to, back, voters)
