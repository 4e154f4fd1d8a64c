"""The conditions for healing: replicas converge, calls end, and deleted keys are collected.

Each check returns a description of what is still missing, or "".
"""

from collections.abc import Iterator
from functools import lru_cache
from itertools import combinations

from quorate.chaos.selftest.subjects.stores.host_view import HostView
from quorate.chaos.selftest.subjects.stores.invariants import Oracle
from quorate.consistency.replica.states import RegisterState
from quorate.consistency.ring.placement import PARTITIONS, Placement

LOG_RECORDS_KEPT_MAX = 8
_placement = lru_cache(maxsize=1)(Placement)


def owners_of_data(watch: Oracle) -> list[HostView]:
    """The hosts of the ring."""
    return [watch.places[host_id] for host_id in watch.ring.hosts]


def differs(watch: Oracle, members: set[str]) -> str:
    """Describe why the owners have not converged, or return ""."""
    ring = watch.ring
    if ring.before is not None:
        return f"ring {ring.epoch} is still moving keys"
    if set(ring.hosts) != members:
        return f"ring {ring.epoch} has {' '.join(ring.hosts)}, not the members"
    hosts = owners_of_data(watch)
    for host in hosts:
        if not host.running:
            return f"{host.id} is not running"
        if host.data.ring is None or host.data.ring.epoch != ring.epoch:
            return f"{host.id} does not know ring {ring.epoch}"
        host.data.settle()
    for host in watch.opened():
        for peer in hosts:
            if host.running and host is not peer and host.data.unpushed(peer.id):
                return f"{host.id} has updates that {peer.id} lacks"
    placement = _placement(ring)
    for store in watch.stores:
        for one, other in combinations(hosts, 2):
            if len(hosts) <= store.replicas:
                shared = frozenset(range(PARTITIONS))
            else:
                shared = placement.shared(one.id, other.id, store.replicas)
            mine = one.data.tree(store.name).root_of(shared)
            if mine != other.data.tree(store.name).root_of(shared):
                found = _difference(store.name, one, other)
                if found:
                    return found
    return ""


def _difference(store: str, one: HostView, other: HostView) -> str:
    """Describe the first key whose visible state differs between two owners.

    Contexts of collected updates may differ until the next repair, which clients cannot observe.
    """
    keys = {*one.data.keys(store), *other.data.keys(store)}
    for key in sorted(keys):
        if not {one.id, other.id} <= set(one.data.owners(store, key)):
            continue
        if _alive(one, store, key) != _alive(other, store, key):
            mine, theirs = one.data.export(store, key), other.data.export(store, key)
            return f"{store}/{key} is {mine} on {one.id} and {theirs} on {other.id}"
    return ""


def _alive(host: HostView, store: str, key: str) -> object:
    """Return the live contents of a key."""
    state = host.data.read(store, key)
    if state is None or state.is_dead:
        return None
    return state.entries if isinstance(state, RegisterState) else state.crdt.essence()


def strays(watch: Oracle) -> str:
    """Name a key that a non-owner still holds. The owners may not have it yet."""
    for host in owners_of_data(watch):
        for store in watch.stores:
            for key in host.data.keys(store.name):
                if not host.data.owns(store.name, key):
                    return f"{host.id} has not handed over {store.name}/{key}"
    return ""


def open_calls(watch: Oracle) -> str:
    """Name a call that has not ended, or return ""."""
    pending = [call for call in watch.calls.all if call.outcome == "pending"]
    return f"call {pending[0].id} ({pending[0].kind}) is open" if pending else ""


def keys_left(watch: Oracle) -> Iterator[tuple[HostView, str, str]]:
    """Yield (owner, store, key) for every remaining key."""
    hosts = owners_of_data(watch)
    for store in watch.stores:
        keys = {key for host in hosts for key in host.data.keys(store.name)}
        for number, key in enumerate(sorted(keys)):
            owners = hosts[0].data.owners(store.name, key)
            yield watch.places[owners[number % len(owners)]], store.name, key


def untidy(watch: Oracle) -> str:
    """Name a key or log that should have been collected or trimmed, or return ""."""
    living = {host.data.actor for host in watch.opened() if host.running}
    for host in owners_of_data(watch):
        for store in watch.stores:
            for key in host.data.keys(store.name):
                if host.data.merger.pinned(store.name, key):
                    continue  # it hides a strong value
                if living >= watch.seen(host.data, store.name, key).keys():
                    state = host.data.export(store.name, key)
                    return f"{host.id} still has {store.name}/{key}: {state}"
        held = len(host.log.scan("log"))
        if held > LOG_RECORDS_KEPT_MAX:
            return f"{host.id} still has {held} log records"
    return ""
