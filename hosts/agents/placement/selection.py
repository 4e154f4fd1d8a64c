"""Chooses the host for an agent.

The choice is a pure function of the agent's name and demand, the host views and the counts. Its
hash is the same on every host and in every release, and the order of the hosts does not matter.

Hard requirements determine the eligible hosts. Hints narrow them down, as long as a host remains.
The agent's ranking then picks the first host that is below its share:

* The ranking is weighted rendezvous hashing: Thaler and Ravishankar, "Using name-based mappings to
  increase hit rates" (1998), with the weights of Schindelhauer and Schomaker, "Weighted distributed
  hash tables" (2005). The host with the largest ln(u) / weight wins, where u in (0, 1) is a hash of
  the name and the host.
* The share is that of consistent hashing with bounded loads: Mirrokni, Thorup and Zadimoghaddam
  (2016). No host gets more than `BOUND` times its weighted part of all agents, including the new
  one. The shares add up to more than the total, so some host always has room.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from functools import partial
from math import log
from typing import Final

from quorate.core.errors import ClusterAtCapacity
from quorate.hosts.agents.placement.counts import Counts
from quorate.hosts.agents.placement.host_views import HostView, point
from quorate.hosts.agents.placement.requirements import MEMORY_MB, SLOTS, Requirements, Shape

BOUND: Final = 1.25
EXPLAINED_HOSTS_MAX: Final = 12
HOST_LABEL: Final = "host"
"""The label that holds every host's ID. Requiring it pins an agent, unlike the `host` hint."""
_MEASURED: Final = (MEMORY_MB, "cpu", SLOTS)
"""Resources that count as unlimited on a host that does not declare them."""

_MASK: Final = (1 << 64) - 1
_UNIT: Final = 2.0**-53

Where = Callable[[str], str]
"""Returns the host of an agent, or "" if it has none."""


def nowhere(name: str) -> str:
    return ""


class PoolHost:
    """A host with the precomputed values that a choice needs."""

    __slots__ = ("id", "inverse", "lease", "seed", "view", "weight")

    def __init__(self, view: HostView) -> None:
        self.view = view
        self.id = view.id
        self.lease = view.lease
        self.seed = point(view.id)
        self.weight = view.weight
        self.inverse = 1.0 / self.weight


class HostPool:
    """The hosts to choose from. A new pool is built whenever one of them changes."""

    __slots__ = ("_able", "_slotted", "by_id", "hosts", "views")

    def __init__(self, views: Iterable[HostView]) -> None:
        self.hosts = sorted(map(PoolHost, views), key=lambda host: host.id)
        self.by_id = {host.id: host for host in self.hosts}
        self.views = [host.view for host in self.hosts]
        self._able: dict[Shape, list[PoolHost]] = {}
        self._slotted = any(SLOTS in view.capacity for view in self.views)

    def without_load(self, hosts: Collection[str]) -> HostPool:
        """Return a copy of the pool in which the load of these hosts is unknown."""
        return HostPool(
            replace(view, load=None) if view.id in hosts else view for view in self.views
        )

    def able(self, demand: Requirements) -> list[PoolHost]:
        """Return the hosts that could run the agent, ignoring their free capacity."""
        shape = demand.shape
        found = self._able.get(shape)
        if found is None:
            found = [one for one in self.hosts if not _unable(one.view, demand)]
            if len(self._able) > 4096:
                self._able.clear()
            self._able[shape] = found
        return found

    def fitting(self, demand: Requirements, counts: Counts) -> list[PoolHost]:
        """Return the hosts that can run the agent and have enough free capacity."""
        able = self.able(demand)
        if demand.resources or self._slotted:
            return [one for one in able if not short_of(one.view, demand, counts)]
        return able

    def find(
        self,
        name: str,
        demand: Requirements,
        counts: Counts,
        *,
        where: Where = nowhere,
        without: Collection[str] = (),
    ) -> HostView | None:
        """Choose the host for an agent, or None. The caller must count it with `counts.take`.

        `where` locates other agents, for hints. `without` lists hosts to exclude.
        """
        fitting = self.fitting(demand, counts)
        if without:
            fitting = [one for one in fitting if one.id not in without]
        if not fitting:
            return None
        if demand.host or demand.near or demand.avoid or demand.spread:
            fitting = _narrowed(fitting, demand, counts, where)
        if len(fitting) == 1:
            return fitting[0].view
        return _first(point(name), fitting, counts).view


def no_room(
    name: str, demand: Requirements, pool: HostPool, counts: Counts, without: Collection[str] = ()
) -> ClusterAtCapacity:
    """Return the error for an agent that fits nowhere. It states what each host lacks."""
    what = f"agent {name!r} ({demand.kind!r} version {demand.version})" if demand.kind else name
    reasons = explain(pool, demand, counts, without)
    return ClusterAtCapacity(f"no host has room for {what}: {reasons}")


# --- requirements ---------------------------------------------------------------------------------


def _unable(view: HostView, demand: Requirements) -> str:
    """Return why the host is not eligible, or "" if it is."""
    if view.draining:
        return "draining"
    if not view.reachable:
        return "not reachable"
    if demand.kind:
        version = view.classes.get(demand.kind, 0)
        if not version:
            return f"has no class {demand.kind!r}"
        if version < demand.version:
            return f"has version {version} of class {demand.kind!r}"
    for label, value in demand.needs:
        found = view.labels.get(label, view.id if label == HOST_LABEL else None)
        if found is None:
            return f"has no label {label!r}"
        if found != value:
            return f"has label {label}={found}"
    return ""


def short_of(view: HostView, demand: Requirements, counts: Counts) -> str:
    """Return which resource the host lacks for this agent, or "" if it has enough."""
    capacity = view.capacity
    asked = demand.resources
    if SLOTS in capacity and not any(name == SLOTS for name, _ in asked):
        asked = (*asked, (SLOTS, 1.0))
    for name, amount in asked:
        total = capacity.get(name)
        if total is None:
            if name not in _MEASURED:
                return f"has no {name}"
            continue
        left = total - counts.used(view.lease, name)
        if amount > left + 1e-9:
            return f"has {max(0.0, left):g} of {total:g} {name} left"
    return ""


def explain(
    pool: HostPool, demand: Requirements, counts: Counts, without: Collection[str] = ()
) -> str:
    """Describe what each host lacks."""
    if not pool.hosts:
        return "no host runs agents"
    reasons: list[str] = []
    for one in pool.hosts:
        reason = _unable(one.view, demand) or short_of(one.view, demand, counts)
        if not reason and one.id in without:
            reason = "is the agent's current host"
        reasons.append(f"{one.id} {reason or 'has room'}")
    if len(reasons) > EXPLAINED_HOSTS_MAX:
        more = len(reasons) - EXPLAINED_HOSTS_MAX
        reasons = [*reasons[:EXPLAINED_HOSTS_MAX], f"and {more} more"]
    asked = ", ".join(f"{amount:g} {name}" for name, amount in demand.resources)
    return (f"it needs {asked}; " if asked else "") + ", ".join(reasons)


# --- hints ----------------------------------------------------------------------------------------


def _narrowed(
    fitting: list[PoolHost], demand: Requirements, counts: Counts, where: Where
) -> list[PoolHost]:
    """Return the hosts that satisfy the hints, applied in the order of `requirements.HINTS`.

    A hint that would leave no host is dropped. Requirements outrank hints, and hints outrank
    shares.
    """
    for host in (demand.host, demand.near and where(demand.near)):
        if host and (kept := [one for one in fitting if one.id == host]):
            return kept
    if demand.avoid:
        avoided = {*demand.avoid, *map(where, demand.avoid)}
        fitting = [one for one in fitting if one.id not in avoided] or fitting
    if demand.spread and len(fitting) > 1:
        group = counts.groups.get(demand.spread)
        if group is not None:
            fewest = min(group.get(one.lease, 0) for one in fitting)
            fitting = [one for one in fitting if group.get(one.lease, 0) == fewest]
    return fitting


# --- the ranking ----------------------------------------------------------------------------------


def _first(name: int, fitting: list[PoolHost], counts: Counts) -> PoolHost:
    """Return the highest-ranked host that is below its bound."""
    agents = counts.agents
    total = 1
    weight = 0.0
    for one in fitting:
        total += agents[one.lease]
        weight += one.weight
    share = BOUND * total / weight
    below_bound = (one for one in fitting if agents[one.lease] < share * one.weight)
    return max(below_bound, key=partial(rank, name), default=fitting[0])


def rank(name_point: int, host: PoolHost) -> float:
    """Return a host's score for the `point` of a name. Scores are negative; the highest wins.

    The mixing function is the finaliser of SplitMix64 (Steele, Lea and Flood, 2014).
    """
    mixed = name_point ^ host.seed
    mixed = ((mixed ^ mixed >> 30) * 0xBF58476D1CE4E5B9) & _MASK
    mixed = ((mixed ^ mixed >> 27) * 0x94D049BB133111EB) & _MASK
    return log(((mixed ^ mixed >> 31) >> 11) * _UNIT + 2.0**-54) * host.inverse
