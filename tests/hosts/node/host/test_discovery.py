"""Hosts that know one name and no peer: real sockets, and a resolver that the test controls."""

import socket
from contextlib import AsyncExitStack

import pytest

import quorate
from quorate.core.wire.port_allocator import free_addresses
from tests.certificates import dev_certificates
from tests.hosts.client.cluster_support import scenario, until
from tests.scenarios import FAST

pytestmark = pytest.mark.sockets


@pytest.fixture
def name(monkeypatch):
    """The last numbers of the addresses of hosts.test."""
    numbers, real = [], socket.getaddrinfo

    def resolve(host, *args, **more):
        if host != "hosts.test":
            return real(host, *args, **more)
        if not numbers:
            raise socket.gaierror("no such name")
        return [row for number in numbers for row in real(f"127.0.0.{number}", *args, **more)]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    return numbers


@scenario
async def test_hosts_found_grow_and_all_move_by_one_name(tmp_path, name):
    port = free_addresses(1)[0].split(":")[1]
    keys = dev_certificates(tmp_path / "keys", "abcd")

    async def start(host, number):
        tls = quorate.TlsFiles(*map(str, (keys[host].cert, keys[host].key, keys[host].ca)))
        where = {"listen": f"127.0.0.{number}:{port}", "peers": f"dns:hosts.test:{port}"}
        made = quorate.Host(host, data=tmp_path / host, tls=tls, timeout_s=60, **where, **FAST)
        await made.start()
        stack.push_async_callback(made.stop, hand_over=False)
        return made

    async def waits(host, words):
        await until(lambda: words in (host.runtime.bootstrap.waits_for(None) or ""))

    async with AsyncExitStack() as stack:
        a, b, _ = [await start(*one) for one in zip("abc", (2, 3, 4), strict=True)]
        await waits(a, "does not resolve")
        name[:] = 2, 3
        await waits(a, "leads to a and b: ")
        name[:] = 2, 3, 4, 5  # a silent host may hold the data
        await waits(a, f"a, b and c (127.0.0.5:{port}")
        name.pop()
        await b.ready(60)
        await b.kv.put("k", 1, retry=50)
        name.append(5)
        d = await start("d", 5)
        await waits(d, "a, b, c and d")
        await a.members.add("d", d.address, timeout=60, retry=50)
    async with AsyncExitStack() as stack:
        name[:] = 6, 7, 8, 9
        *_, d = [await start(*one) for one in zip("abcd", name, strict=True)]
        await d.ready(60)
        assert await d.kv.get("k") == 1


@pytest.mark.parametrize("peers", ["hosts.test:7400", "dns:hosts.test", "dns:x:0", "", None])
def test_a_discovery_name_needs_a_host_and_a_port(tmp_path, peers):
    with pytest.raises(quorate.ConfigError):
        quorate.Host("a", data=tmp_path, peers=peers)
