"""Hosts and clients connect despite a slow or failing name server, or a silent address."""

import asyncio
import socket

import pytest

import quorate
from quorate.core.wire import dialler
from quorate.core.wire.dialler import FRESH_ANSWER_S, Resolver
from tests.core.group.virtual import run_virtual
from tests.hosts.client.cluster_support import PATIENT, hosts, ports, scenario
from tests.hosts.client.test_heartbeats import pass_time

pytestmark = pytest.mark.sockets


@pytest.mark.runner(run=run_virtual)
async def test_the_last_good_addresses_bridge_slow_and_failed_lookups():
    answers = [(6, "1"), (6, "2"), (0, socket.EAI_AGAIN), (0, "3"), (0, socket.EAI_NONAME)]

    async def look_up(name):
        delay_s, answer = answers.pop(0)
        await pass_time(delay_s)
        if isinstance(answer, int):
            raise socket.gaierror(answer, "no answer")
        return [answer]

    resolver = Resolver(look_up)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(resolver.resolve("a"), 5)
    assert "lookup of 'a' is slow" in resolver.timeout_hint("a")
    await pass_time(2)
    assert not resolver.timeout_hint("a")
    for _ in range(3):
        assert await asyncio.wait_for(resolver.resolve("a"), 2 * FRESH_ANSWER_S) == ["1"]
    await pass_time(6)
    assert [await resolver.resolve("a") for _ in range(2)] == [["2"], ["3"]]
    with pytest.raises(OSError, match="'a' does not resolve"):
        await resolver.resolve("a")


@pytest.mark.parametrize("address", ["a.test:1", "dns:a.test:1"])
@scenario
async def test_the_error_of_a_client_names_a_slow_lookup(address):
    loop = asyncio.get_running_loop()
    loop.getaddrinfo = lambda *_, **__: loop.create_future()
    with pytest.raises(quorate.NotCommitted, match=r"lookup of 'a\.test' is slow"):
        await quorate.connect(address, timeout=0.1, silence=0.5).start()


@scenario
async def test_a_silent_address_does_not_hide_the_next(monkeypatch):
    loop, ips = asyncio.get_running_loop(), ["127.0.0.2", "127.0.0.1"]
    connect = loop.sock_connect

    async def getaddrinfo(*_, **__):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, 0)) for ip in ips]

    async def drop_first(sock, address):
        await (loop.create_future() if address[0] == ips[0] else connect(sock, address))

    async with hosts() as cluster:
        port = int(ports(cluster).rpartition(":")[2])
        loop.getaddrinfo, loop.sock_connect = getaddrinfo, drop_first
        (await dialler.open_socket(ips, port)).close()
        async with quorate.connect(f"localhost:{port}", **PATIENT):
            pass
        monkeypatch.setattr(dialler, "NEXT_ADDRESS_S", None)  # the bug: one address at a time
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(dialler.open_socket(ips, port), 0.5)
