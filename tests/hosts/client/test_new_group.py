"""A client that outlives a restore, a recovery or a wipe notices the new group."""

import asyncio

import aiohttp
import pytest

import quorate
import quorate.sync
from quorate import Compacted, LockLost, StaleReplica
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.client.connection import ClusterLink
from quorate.hosts.node.bootstrap import bootstrap
from tests.hosts.client.cluster_support import PATIENT, scenario, until
from tests.hosts.client.support import SETTINGS, site_of

pytestmark = pytest.mark.processes

DISASTERS = ("restore", "recover", "wipe")


async def write_what_is_lost(site):
    for _ in range(50):
        await site.host.kv.put("flags/lost", True)


@pytest.mark.parametrize("disaster", [*DISASTERS, "roll back"])
@scenario
async def test_nothing_that_a_client_holds_misleads_it(tmp_path, disaster):
    async with (
        site_of(tmp_path, disaster) as site,
        quorate.connect(site.admin, **PATIENT) as client,
    ):
        held, lease = asyncio.Event(), await client.leases.grant(120)

        async def hold(claim):
            async with claim:
                held.set()
                await asyncio.Event().wait()

        holders = []
        for claim in (client.lock("ledger"), client.election("boss").campaign("old")):
            held.clear()
            holders.append(asyncio.create_task(hold(claim)))
            await held.wait()
        await site.checkpoint()
        await write_what_is_lost(site)
        flags, session = await client.kv.follow("flags/"), client.session()
        await client.store("carts", consistency="eventual").put("ann", "lost", session=session)
        numbers = client.kv.sequence("ids", block=10)
        given = [await numbers.next() for _ in range(15)]
        await client.limit("api", 1000, per=0.1).take(1)
        messages = client.topic("orders").watch()
        watches = [client.kv.watch("new/"), client.registry.watch(), client.agents.watch()]
        waiting = [asyncio.ensure_future(anext(watch)) for watch in (watches[0], messages)]
        leaders = client.election("other").watch()
        await anext(leaders)

        await site.strike()
        await site.host.kv.put("flags/new", True)
        await site.host.topic("orders").publish("new", 1, consistency="strong")

        for waits in (*waiting, *map(anext, watches)):
            with pytest.raises(Compacted, match="restored, recovered or wiped"):
                await waits
        assert (await anext(messages)).subject == "new"
        await until(lambda: flags.copy() == {"flags/new": True})
        flags.close()
        for holder in holders:
            with pytest.raises(LockLost, match="restored, recovered or wiped"):
                await holder
        assert "restored, recovered or wiped" in lease.lost
        with pytest.raises(StaleReplica, match="has been reset"):
            await client.store("carts", consistency="eventual").get(
                "ann", level="session", session=session
            )
        assert (
            await client.store("carts", consistency="eventual").get(
                "ann", level="session", session=session
            )
            is None
        )
        assert await numbers.next() > given[-1]
        assert await site.host.kv.sequence("ids").next() > await numbers.next()
        await client.limit("api").take(1000)
        async with client.election("other").campaign("new"):
            assert (await anext(leaders)).value == "new"
        fresh = client.kv.watch("new/")
        await site.host.kv.put("new/1", 1)
        assert (await anext(fresh)).key == "new/1"
        assert client.statistics()["group_changes_total"] == 1


@pytest.mark.parametrize("disaster", ["restore", "wipe"])
@scenario
async def test_a_kept_name_returns_in_the_new_group(tmp_path, disaster):
    async with (
        site_of(tmp_path, disaster) as site,
        quorate.connect(site.admin, **PATIENT) as client,
    ):
        await client.registry.keep_registered("early", 1)
        await site.checkpoint()
        await client.registry.keep_registered("late", 2)
        await site.strike()
        members = await site.host.registry.follow()
        await until(lambda: members == {"early": 1, "late": 2})
        await until(lambda: client.statistics()["leases"]["held"] == 2)
        members.close()


@scenario
async def test_injected_bug_a_client_that_ignores_the_group_keeps_its_lease(tmp_path, monkeypatch):
    monkeypatch.setattr(ClusterLink, "_change_group", lambda self, found: None)
    async with (
        site_of(tmp_path, "restore") as site,
        quorate.connect(site.admin, **PATIENT) as client,
    ):
        lease = await client.leases.grant(120)
        await site.checkpoint()
        await site.strike()
        await client.ready(60)
        assert not lease.lost


@scenario
async def test_a_restart_is_not_a_new_group(tmp_path):
    async with site_of(tmp_path, "wipe") as site, quorate.connect(site.admin, **PATIENT) as client:
        lease, watch = await client.leases.grant(120), client.kv.watch("k")
        await site.start()
        await site.host.kv.put("k", 1)
        assert (await anext(watch)).value == 1 and not lease.lost


@scenario
async def test_a_client_skips_a_lost_host_that_turns_up(tmp_path):
    async with site_of(tmp_path, "recover") as site:
        await site.checkpoint()
        await site.strike()
        b = await site.cluster.restart("b", admin="127.0.0.1:0")
        async with quorate.connect(f"{site.admin},{b.admin_address}", **PATIENT) as client:
            await site.cluster.stop_host("a")
            await until(lambda: "another group" in client._parts.link.last_error)
            await site.start(peers={}, listen=site.cluster.peers["a"])
            await client.kv.put("k", 1)
            assert client.statistics()["group_changes_total"] == 0


@pytest.mark.parametrize("remedy", ["return", "found"])
@scenario
async def test_a_client_skips_a_first_host_that_has_lost_its_folder(tmp_path, monkeypatch, remedy):
    """The other member has no admin API, and is down while the first host starts again."""
    monkeypatch.setattr(bootstrap, "LISTEN_S", 0)
    listen, admin, other = free_addresses(3)

    def first(folder, **settings):
        place = {"data": tmp_path / folder, "listen": listen, "admin": admin}
        return quorate.Host("a", **place, **SETTINGS, **settings)

    def second():
        return quorate.Host("b", data=tmp_path / "b", listen=other, join=listen, **SETTINGS)

    async with first("a") as a, quorate.connect(admin, **PATIENT) as client:
        link = client._parts.link
        async with second() as b:
            await b.ready(60)
            await client.kv.put("k", "old")
            await until(lambda: link.connection.has_peers)
            await b.kill()
            await a.kill()
        async with first("empty") as alone:
            await until(lambda: "alone in a new cluster" in link.last_error)
            with pytest.raises(quorate.NotCommitted, match="--found"):
                await client.kv.put("k", "lost", timeout=0.2)
            assert await alone.kv.get("k") is None
        if remedy == "found":
            async with first("empty", found=True):
                assert await client.kv.get("k") is None
        else:
            async with first("a"), second():
                assert await client.kv.get("k") == "old"
        assert client.statistics()["group_changes_total"] == (remedy == "found")


@scenario
async def test_a_sync_client_notices_too(tmp_path):
    async with site_of(tmp_path, "wipe") as site:
        client = quorate.sync.connect(site.admin, **PATIENT)
        await asyncio.to_thread(client.__enter__)
        try:
            await write_what_is_lost(site)
            flags = await asyncio.to_thread(client.kv.follow, "flags/")
            watch = await asyncio.to_thread(client.kv.watch, "new/")
            await site.strike()
            with pytest.raises(Compacted):
                await asyncio.to_thread(next, watch)
            await until(lambda: not flags.copy())
        finally:
            await asyncio.to_thread(client.__exit__, None, None, None)


@pytest.mark.parametrize("disaster", DISASTERS)
@scenario
async def test_http_watches_that_resume_skip_nothing_silently(tmp_path, disaster):
    async def first_event(path, last_id):
        url, headers = f"http://{site.admin}/v1/{path}", {"Last-Event-ID": last_id}
        async with aiohttp.ClientSession() as http, http.get(url, headers=headers) as answer:
            async for line in answer.content:
                if line.startswith(b"event: ") and b"begin" not in line:
                    return line.split()[1].decode(), (await answer.content.readline()).decode()
        raise AssertionError("the stream ended without an event")

    async with site_of(tmp_path, disaster) as site:
        await site.checkpoint()
        await write_what_is_lost(site)
        revision, cursor = (
            site.host.runtime.group.machine.revision,
            site.host.topic("t").watch().cursor,
        )
        await site.strike()
        await site.host.topic("t").publish("new", 1, consistency="strong")
        kind, data = await first_event("watch", f"{revision}.1")
        assert kind == "problem" and "410" in data
        kind, data = await first_event("topics/t/watch", cursor)
        assert kind == ("problem" if disaster == "wipe" else "message")
