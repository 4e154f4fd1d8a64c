"""Overload of a client on a narrow link.

Toxiproxy limits the rate by the machine's clock, but the clock of this process stops while it waits
for a processor (`fair_time.py`). Beside other tests the link would seem faster, so these run alone.
"""

import asyncio
import os

import pytest

import quorate
from quorate.chaos.live.toxiproxy.api import Toxic
from quorate.chaos.live.toxiproxy.server import ToxiproxyServer
from tests.chaos.live.toxiproxy.support import create_proxy
from tests.combined.overload.load import counted, offer
from tests.live.test_overload import one_host
from tests.scenarios import run_real

pytestmark = [pytest.mark.timed, pytest.mark.runner(run=run_real)]


async def test_a_client_on_a_narrow_link_refuses_the_excess_and_keeps_its_lease():
    async with one_host() as cluster, ToxiproxyServer() as toxiproxy:
        upstream = cluster.hosts["a"].admin_address
        proxy = await create_proxy(toxiproxy.api, "client", upstream)
        await toxiproxy.api.add_toxic("client", Toxic("bandwidth", {"rate": 2000}))
        async with quorate.connect(proxy.listen) as client:
            lease, value = await client.leases.grant(ttl=10), os.urandom(50_000)
            burst = await offer(lambda: client.kv.put("key", value), 200, 10)
            await asyncio.sleep(3)  # tidy-ok: the time that the manual allows for recovery
            after = await offer(lambda: client.kv.put("key", value), 10, 1)
            assert cluster.hosts["a"].runtime.group.machine.lease(lease.id) is not None
            assert client.statistics()["connections_total"] == 1
            burst = counted(await burst)
            after = counted(await after)
    assert burst["ok"] >= 0.6 * 400
    assert burst["Overloaded"] >= 0.8 * (burst.total() - burst["ok"])
    assert after.keys() == {"ok"}


async def test_a_client_on_a_narrow_link_is_refused_the_excess_of_large_replies():
    async with one_host() as cluster, ToxiproxyServer() as toxiproxy:
        await cluster.hosts["a"].kv.put("key", os.urandom(200_000))
        upstream = cluster.hosts["a"].admin_address
        proxy = await create_proxy(toxiproxy.api, "client", upstream)
        narrow = Toxic("bandwidth", {"rate": 2000}, "downstream")
        await toxiproxy.api.add_toxic("client", narrow)
        async with quorate.connect(proxy.listen) as client:
            burst = await offer(lambda: client.kv.get("key"), 50, 10)
            await asyncio.sleep(3)  # tidy-ok: the time that the manual allows for recovery
            after = await offer(lambda: client.kv.get("key"), 5, 1)
            assert client.statistics()["connections_total"] == 1
            burst = counted(await burst)
            after = counted(await after)
    assert burst["ok"] >= 0.6 * 100
    assert burst["Overloaded"] >= 0.8 * (burst.total() - burst["ok"])
    assert after.keys() == {"ok"}
