"""Discovery through clients, the blocking API and HTTP, against real hosts."""

from urllib.parse import quote

import aiohttp
import pytest

import quorate
import quorate.sync
from tests.hosts.client.cluster_support import (
    PATIENT,
    TOKEN,
    Line,
    connected,
    hosts,
    ports,
    scenario,
    until,
)
from tests.scenarios import FAST

pytestmark = pytest.mark.sockets


@scenario
async def test_a_client_keeps_its_name_when_it_changes_hosts():
    async with hosts(3) as cluster, Line(cluster.hosts["a"]) as line:
        _, b, c = cluster.hosts.values()
        observed = await c.registry.follow()
        addresses = f"{line.address},{b.admin_address}"
        async with quorate.connect(addresses, discover=False, **PATIENT) as client:
            members = await client.registry.follow()
            first = await client.registry.keep_registered("svc", "client:1")
            await line.cut()
            await client.ready(60)
            assert await client.registry.whereis("svc", level="linearizable") == first
            await c.registry.unregister("svc")
            await c.registry.register("marker", 1)
            for view in (members, observed):
                await until(lambda view=view: view == {"svc": "client:1", "marker": 1})
        assert await c.registry.whereis("svc", level="linearizable") is None


@scenario
async def test_a_client_takes_a_name_only_from_its_own_identity():
    async with (
        hosts() as cluster,
        Line(cluster.hosts["a"]) as line,
        quorate.connect(line.address, discover=False, **PATIENT) as crashed,
        quorate.connect(ports(cluster), **PATIENT) as client,
    ):
        await crashed.registry.keep_registered("named", "same", holder="pod-1")
        anonymous = await crashed.registry.keep_registered("anonymous", "same")
        await line.cut()
        for name, holder in (("named", "pod-2"), ("named", None), ("anonymous", None)):
            with pytest.raises((quorate.NameTaken, quorate.Timeout)):
                await client.registry.keep_registered(name, "same", holder=holder, timeout=0.2)
        assert await client.registry.whereis("anonymous") == anonymous
        assert (
            await client.registry.keep_registered("named", "new", holder="pod-1")
        ).value == "new"


@scenario
async def test_a_client_replaces_a_revoked_lease_before_its_next_renewal():
    async with connected(ttl=3600) as (host, client):
        first = await client.registry.keep_registered("svc", 1)
        changes = host.registry.watch()
        await host.request("leases.revoke", lease=str(first.lease))
        assert [(await anext(changes)).kind for _ in range(2)] == ["removed", "registered"]


@scenario
async def test_a_killed_host_releases_nothing():
    async with hosts(3, session_lease_s=120) as cluster:
        first = await cluster.hosts["b"].registry.keep_registered("svc", "b:1")
        await cluster.kill("b")
        assert await cluster.hosts["a"].registry.whereis("svc", level="linearizable") == first


def test_the_blocking_api_keeps_and_follows_names(tmp_path):
    settings = {"admin": "127.0.0.1:0", "timeout_s": 60, "session_lease_s": 120, **FAST}
    with quorate.sync.Host.open(tmp_path / "a", **settings) as host:
        host.registry.keep_registered("svc/host", 1)
        with quorate.sync.connect(host.admin_address, **PATIENT) as client:
            changes = host.registry.watch("svc/")
            binding = client.registry.keep_registered("svc/client", 2)
            assert not host.registry.unregister("svc/client")
            host.registry.unregister("svc/client", epoch=binding.epoch)
            kinds = [changes.next(60).kind for _ in range(3)]
            assert kinds == ["registered", "removed", "registered"]
            assert client.registry.follow("svc/", type=int) == {"svc/host": 1, "svc/client": 2}
        assert host.registry.follow("svc/") == {"svc/host": 1}
        assert host.registry.unregister("svc/host")
        assert host.registry.count() == 0


@scenario
async def test_a_service_registers_and_renews_over_http():
    name = "billing/<b>ü 1?"
    tokens = {"application": TOKEN, "read": "a-token-for-the-readers"}
    async with hosts(admin_tokens=tokens) as cluster, aiohttp.ClientSession() as http:
        host, path = cluster.hosts["a"], f"names/{quote(name)}"

        async def send(method, path, token=TOKEN, key=None, **body):
            headers = {"Authorization": f"Bearer {token}"} | (
                {"Idempotency-Key": key} if key else {}
            )
            url = f"http://{host.admin_address}/v1/{path}"
            async with http.request(method, url, json=body or None, headers=headers) as response:
                return response.status, await response.json()

        async def status(*args, **body):
            return (await send(*args, **body))[0]

        members = await host.registry.follow("billing/")
        lease = (await send("POST", "leases", ttl=600))[1]["lease"]
        body = {"value": "10.0.0.4:9000", "meta": {"zone": "a"}, "lease": lease}
        assert await status("PUT", path, tokens["read"], **body) == 403
        code, first = await send("PUT", path, key="k", **body)
        assert (code, first) == (200, {"name": name, "epoch": first["epoch"], **body})
        assert await send("PUT", path, key="k", **body) == (200, first)
        assert await send("PUT", path, on_conflict="use_existing", **body) == (200, first)
        assert await status("PUT", path, **body) == 409
        for wrong in ({"value": 1}, {"value": 1, "lease": "x"}, {"value": 1, "lease": "9" * 19}):
            assert await status("PUT", "names/other", **wrong) in (400, 413)
        assert await status("POST", f"leases/{lease}/keepalive") == 200
        await until(lambda: members == {name: "10.0.0.4:9000"})

        assert await status("DELETE", f"{path}?epoch={first['epoch'] + 1}") == 404
        assert await send("DELETE", path) == (200, {"removed": True})
        assert await status("PUT", path, **body) == 200
        assert await status("DELETE", f"leases/{lease}") == 200
        await until(lambda: not members)
        assert await status("POST", f"leases/{lease}/keepalive") == 404
        assert await status("PUT", path, **body) == 410
