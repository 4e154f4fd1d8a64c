"""An idle client sends no pulses while its host sends heartbeats, and still notices every loss.

The rules are checked in virtual time. The tests with real sockets wait for events, not for times.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import aiohttp
import pytest

import quorate
from quorate.hosts.client import frames
from quorate.hosts.client.connection import IDLE_PULSE_S, PULSE_S, ClusterLink
from quorate.hosts.client.dial import Address, Connection, Dialler
from quorate.hosts.client.values import pack
from quorate.hosts.server.rpc import endpoint
from quorate.hosts.server.rpc.heartbeats import HEARTBEAT_S
from tests.core.group.virtual import run_virtual
from tests.hosts.client.cluster_support import PATIENT, hosts, ports, scenario, until

pytestmark = pytest.mark.processes


class FakeHost:
    """The client's end of a WebSocket to a host that answers every call like a pulse."""

    def __init__(self) -> None:
        self.hears = self.beats = self.serves = True
        self.pulses = self.revision = 0
        self._replies: asyncio.Queue[bytes] = asyncio.Queue()

    def _reply(self, kind: int, id_: int, value: object) -> None:
        reply = frames.Reply(kind, id_, self.revision, 0, pack(value, ""))
        self._replies.put_nowait(frames.write([reply]))

    async def beat(self) -> None:
        while True:
            await pass_time(HEARTBEAT_S)
            if self.beats:
                self._reply(frames.HEARTBEAT, 0, None)

    async def send_bytes(self, data: bytes) -> None:
        if self.hears:
            for request in frames.read_requests(data):
                self.pulses += 1
                self._reply(frames.ANSWER, request.id, ("a", "c", self.serves))

    async def receive(self) -> Any:
        return SimpleNamespace(type=aiohttp.WSMsgType.BINARY, data=await self._replies.get())

    async def close(self) -> None: ...


async def pass_time(seconds: float) -> None:
    await asyncio.wait([asyncio.get_running_loop().create_future()], timeout=seconds)


@asynccontextmanager
async def linked(
    silence_s: float = 3.0,
) -> AsyncIterator[tuple[Any, ClusterLink, asyncio.Task[Any]]]:
    """Yield the host, the link, and a task that ends when the client gives up the host."""
    host: Any = FakeHost()
    dialler = Dialler("127.0.0.1:1", None, None, silence_s, False)
    dialler.group = "g"
    dialler.replace_if_lost = AsyncMock(return_value=None)  # there is no other host
    link, connection = ClusterLink(dialler, 60), Connection(Address("a", 1, False), host)
    connection.serves = True
    connection.calls = frozenset(("pulse", "ready"))
    link._become_connected(connection)
    link.spawn(host.beat())
    try:
        yield host, link, link.spawn(link._use(connection))
    finally:
        await link.close()


@pytest.mark.parametrize("beats", [True, False], ids=["heartbeats", "no heartbeats"])
@pytest.mark.runner(run=run_virtual)
async def test_an_idle_client_sends_few_pulses(beats: bool) -> None:
    assert endpoint.SILENT_S > 3 * IDLE_PULSE_S
    async with linked(PULSE_S) as (host, link, used):
        host.beats = beats
        await pass_time(4 * IDLE_PULSE_S + 1)
        assert host.pulses == 4 if beats else host.pulses > 100
        host.revision = 7
        await pass_time(PULSE_S + 0.01)
        assert link.revision == 7
        assert not used.done()


@pytest.mark.parametrize("silence_s", [0.5, 3.0])
@pytest.mark.parametrize("after_s", [0.1, 2.0, 2.26, 7.0])
@pytest.mark.parametrize("one_way", [False, True])
@pytest.mark.runner(run=run_virtual)
async def test_silence_is_noticed_in_time(silence_s: float, after_s: float, one_way: bool) -> None:
    """Heartbeats that still arrive do not hide that the host no longer receives calls."""

    async with linked(silence_s) as (host, link, used):
        await pass_time(after_s)
        host.hears, host.beats = False, one_way
        if one_way:
            link.send(link.make("ready", 60), ())
        await pass_time(silence_s - 0.01)
        assert not used.done()
        await pass_time(PULSE_S + 0.02)
        assert used.done()


@pytest.mark.runner(run=run_virtual)
async def test_the_holder_of_a_short_lease_notices_a_one_way_fault_without_a_call() -> None:
    async with linked(3.0) as (host, link, used):
        link.holds_lease_under = lambda ttl_s: ttl_s > 5
        await pass_time(7)
        host.hears = False
        await pass_time(3.0 + PULSE_S + 0.01)
        assert used.done()


@scenario
async def test_the_link_knows_the_leases_of_its_client() -> None:
    async with hosts() as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        link: Any = client._parts.link
        async with client.lock("held"):
            assert [link.holds_lease_under(ttl_s) for ttl_s in (120, 121)] == [False, True]


@pytest.mark.runner(run=run_virtual)
async def test_a_host_that_cannot_serve_is_noticed_within_one_pulse() -> None:
    async with linked() as (host, link, _):
        await pass_time(5)
        host.beats = host.serves = False
        await pass_time(PULSE_S + 0.01)
        assert link.connection is not None and not link.connection.serves


@scenario
async def test_an_idle_client_learns_that_its_host_has_no_majority() -> None:
    async with hosts(3) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        link: Any = client._parts.link
        await until(lambda: link.connection.heartbeat_at > float("-inf"))
        for name in set(cluster.hosts) - {link.connection.host_id}:
            await cluster.stop_host(name)
        await until(lambda: not link.connection.serves)
