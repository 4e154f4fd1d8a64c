"""Counts the agents, reserved resources and spread groups on each host.

Counts are kept by lease, because a host that returns under a new lease starts empty. Each choice is
counted immediately, so a burst of starts is spread over the hosts.
"""

from collections import Counter
from collections.abc import Mapping

from quorate.hosts.agents.placement.requirements import Requirements


class Counts:
    """The placement counts, by lease."""

    __slots__ = ("agents", "groups", "reserved")

    def __init__(self, agents: Mapping[int, int] | None = None) -> None:
        self.agents: Counter[int] = Counter(agents)
        """Lease -> how many agents are placed on it."""
        self.reserved: dict[int, dict[str, float]] = {}
        """Lease -> resource -> the amount reserved. For slots, only the amount beyond one per
        agent.
        """
        self.groups: dict[str, dict[int, int]] = {}
        """Spread group -> lease -> the number of its agents."""

    def take(self, lease: int, demand: Requirements) -> None:
        """Count an agent that is placed on the lease."""
        self.agents[lease] += 1
        self.reserve(lease, demand, 1)

    def give(self, lease: int, demand: Requirements) -> None:
        """Stop counting an agent that has left the lease."""
        self.agents[lease] -= 1
        self.reserve(lease, demand, -1)

    def reserve(self, lease: int, demand: Requirements, times: int) -> None:
        """Count an agent's resources and spread group, or remove them if `times` is -1."""
        if demand.resources:
            reserved = self.reserved.setdefault(lease, {})
            for name, amount in demand.resources:
                more = (amount - 1 if name == "slots" else amount) * times
                left = reserved.get(name, 0.0) + more
                reserved[name] = 0.0 if abs(left) < 1e-9 else left
        if demand.spread:
            group = self.groups.setdefault(demand.spread, {})
            count = group.get(lease, 0) + times
            if count > 0:
                group[lease] = count
            else:
                group.pop(lease, None)
                if not group:
                    del self.groups[demand.spread]

    def used(self, lease: int, name: str) -> float:
        """Return the reserved amount of a resource."""
        reserved = self.reserved.get(lease)
        used = 0.0 if reserved is None else reserved.get(name, 0.0)
        return used + self.agents[lease] if name == "slots" else used

    def with_agent_counts(self, agents: Mapping[int, int]) -> Counts:
        """Return a copy with these numbers of agents by lease. The others keep their slots."""
        other = self.copy()
        for lease, count in self.agents.items():
            other.agents[lease] = agents.get(lease, 0)
            reserved = other.reserved.setdefault(lease, {})
            reserved["slots"] = reserved.get("slots", 0.0) + count - other.agents[lease]
        return other

    def copy(self) -> Counts:
        """Return a copy for planning."""
        other = Counts(self.agents)
        other.reserved = {lease: dict(names) for lease, names in self.reserved.items()}
        other.groups = {group: dict(leases) for group, leases in self.groups.items()}
        return other
