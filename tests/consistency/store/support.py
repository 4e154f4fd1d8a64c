"""Code that is shared by the tests of this folder."""

from quorate import Host
from tests.consistency.store.conftest import until


def owners(host: Host, store: str, key: str) -> tuple[str, ...]:
    return host.runtime.stores.replica.owners(store, key)


async def settled(hosts: list[Host], count: int) -> None:
    """Wait until all hosts use a stable ring of this size."""
    for host in hosts:
        await until(host, lambda h=host: ring_is(h, count))


def ring_is(host: Host, count: int) -> bool:
    ring = host.runtime.stores.replica.ring
    return ring is not None and len(ring.hosts) == count and ring.before is None


def key_not_of(host: Host, store: str) -> str:
    """A key that the host does not own."""
    return next(k for k in map(str, range(1000)) if host.id not in owners(host, store, k))
