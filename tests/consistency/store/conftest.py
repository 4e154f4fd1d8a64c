"""A shared three-host cluster in virtual time, and helpers for tests that inject faults."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Iterator
from functools import partial
from typing import Any

import pytest

from quorate import Cluster, Host
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.store.keyspace import Keyspace
from quorate.core.values import codec
from quorate.core.wire.port_allocator import free_addresses
from tests.scenarios import FAST, SCENARIO_S


class StoreCluster:
    """A running cluster and its event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, cluster: Cluster) -> None:
        self.loop = loop
        self.cluster = cluster
        self._names = 0

    def run(self, scenario: Coroutine[Any, Any, Any]) -> Any:
        """Run a scenario once the cluster, which was paused during other tests, has a leader."""

        async def awake() -> Any:
            await self.cluster.ready()
            return await scenario

        return self.loop.run_until_complete(asyncio.wait_for(awake(), SCENARIO_S))

    @property
    def hosts(self) -> tuple[Host, ...]:
        return tuple(self.cluster.hosts.values())

    def name(self) -> str:
        """An unused store."""
        self._names += 1
        return f"store-{self._names}"


@pytest.fixture(scope="session")
def harness() -> Iterator[StoreCluster]:
    cluster = VirtualCluster(3, dict(FAST), seed=0)
    loop = cluster.loop
    loop.run_until_complete(asyncio.wait_for(cluster.start(), SCENARIO_S))
    try:
        yield StoreCluster(loop, cluster)
    finally:
        loop.run_until_complete(asyncio.wait_for(cluster.stop(), SCENARIO_S))
        loop.run_until_complete(loop.shutdown_asyncgens())
        loop.close()


async def until(host: Host, condition: Callable[[], Any], timeout_s: float = 10.0) -> Any:
    """Wait until `condition()` is true on a host. It is evaluated again after each change there."""
    plane = host.runtime.stores.request_handler.plane
    end = plane.clock.monotonic() + timeout_s
    while not (found := condition()):
        now = plane.clock.monotonic()
        assert now < end, "it never came"
        await plane.notification.wait(min(end, now + 0.05))
    return found


async def everywhere(hosts: Iterable[Host], store: str, key: str, value: Any) -> None:
    """Wait until a local read shows this on every host."""
    wanted = None if value is None else codec.encode_value(value)
    for host in hosts:
        parts = host.runtime.stores.request_handler.store(store)._parts  # pyright: ignore[reportPrivateUsage]
        await until(host, partial(shows, parts.core, key, wanted))


def shows(core: Keyspace, key: str, wanted: bytes | None) -> bool:
    return core.view(key).value == wanted


def cut(host: Host, others: Iterable[Host]) -> None:
    """Partition in both directions, by redirecting the hosts to addresses where nothing listens."""
    nowhere = free_addresses(1)[0]
    for other in others:
        host.runtime.mesh.set_override(other.id, nowhere)
        other.runtime.mesh.set_override(host.id, nowhere)


def heal(host: Host, others: Iterable[Host]) -> None:
    for other in others:
        host.runtime.mesh.set_override(other.id, None)
        other.runtime.mesh.set_override(host.id, None)
