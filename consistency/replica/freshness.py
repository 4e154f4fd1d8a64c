"""Measures a replica's staleness by probing the members for their latest sequence numbers.

If a member is probed at local monotonic time T, its reply covers every update that it had accepted
by T. Once this host has those updates, it is as fresh as T with respect to that member. For a lost
data folder, the hosts that have its updates reply in its place. Other hosts' clocks and heartbeats
are not used.
"""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import count

from quorate.consistency.replica.states import Vector
from quorate.consistency.versions.vectors import covers
from quorate.core.structures.dicts import drop_oldest

PROBES_WAITING_MAX = 64


@dataclass(slots=True)
class Member:
    """What is known of one member's updates."""

    fresh_at: float = float("-inf")
    """This host has every update that the member had accepted by this time."""
    heads: Vector = field(default_factory=dict)
    heads_at: float = float("-inf")
    waiting: deque[tuple[float, Vector]] = field(default_factory=deque)


_UNHEARD = Member()


class Freshness:
    """The probe results of one replica. `seen` is its vector of updates in memory."""

    def __init__(self, seen: Vector, now: Callable[[], float]) -> None:
        self._seen = seen
        self._now = now
        self._members: dict[str, Member] = {}
        self._asked: dict[int, float] = {}
        self._numbers = count(1)
        self.last_probe_at = float("-inf")

    def ask(self) -> int:
        """Start a probe of all members, and return its number."""
        number = next(self._numbers)
        self._asked[number] = self.last_probe_at = self._now()
        drop_oldest(self._asked, PROBES_WAITING_MAX)
        return number

    def on_heads(self, host: str, number: int, heads: Vector) -> None:
        """Record a member's reply to probe `number`."""
        if (asked_at := self._asked.get(number)) is None:
            return
        member = self._members.setdefault(host, Member())
        if asked_at >= member.heads_at:
            member.heads = heads
            member.heads_at = asked_at
        if len(member.waiting) < PROBES_WAITING_MAX:
            member.waiting.append((asked_at, heads))
        self._refresh(member)

    def on_seen(self) -> None:
        """Recheck the pending replies after more updates have arrived."""
        for member in self._members.values():
            if member.waiting:
                self._refresh(member)

    def _refresh(self, member: Member) -> None:
        done = [(at, heads) for at, heads in member.waiting if covers(self._seen, heads)]
        for row in done:
            member.waiting.remove(row)
            member.fresh_at = max(member.fresh_at, row[0])

    def fresh_at(self, hosts: Iterable[str]) -> float:
        """Return the monotonic time up to which this host has all updates of `hosts`, or -inf."""
        times = (self._members.get(host, _UNHEARD).fresh_at for host in hosts)
        return min(times, default=self._now())

    def lag(self, hosts: Iterable[str], since: float) -> int | None:
        """Count the updates of `hosts` that this host lacks.

        Returns None unless all of them have answered a probe sent at or after `since`.
        """
        if (furthest := self.heads(hosts, since)) is None:
            return None
        return sum(max(0, seq - self._seen.get(actor, 0)) for actor, seq in furthest.items())

    def heads(self, hosts: Iterable[str], since: float) -> Vector | None:
        """Return how far the updates of `hosts` go; None unless all answered after `since`."""
        furthest: Vector = {}
        for host in hosts:
            member = self._members.get(host)
            if member is None or member.heads_at < since:
                return None
            for actor, seq in member.heads.items():
                furthest[actor] = max(seq, furthest.get(actor, 0))
        return furthest

    def forget(self, host: str) -> None:
        """Forget a host that has left the cluster."""
        self._members.pop(host, None)
