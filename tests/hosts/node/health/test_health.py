"""Each problem is reported with its host while it lasts, and no longer."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group.agent_commands import Bindings
from quorate.hosts.api.health import evaluate
from quorate.hosts.api.partition_view import links_of
from quorate.hosts.node.health import collect
from quorate.hosts.node.health import report as census
from quorate.hosts.node.health.overview import overview_of
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario


@asynccontextmanager
async def led_by_a():
    async with VirtualCluster.local(3, **FAST) as cluster:
        assert (await cluster.hosts["c"].health()).ok
        await cluster.hosts["a"].transfer_leadership("a")
        await pause(1)
        yield cluster, *cluster.hosts.values()


async def surveyed():
    async with led_by_a() as (_, a, _, _):
        return await a.survey.find(5, details=False)


async def seen(host):
    return [(one.kind, *one.hosts) for one in (await host.health()).problems]


async def cut(cluster, *pairs):
    network = cluster.world.network
    for source, target in pairs:
        network.block(network.links[source, target], 0.1)
    await pause(2)


async def test_hosts_die_and_come_back():
    async with led_by_a() as (cluster, a, b, c):
        well = "The cluster is healthy: all 3 hosts answer, and host a is the leader."
        assert await b.health() == (True, well, [])
        await cluster.kill(c)
        await pause(6)
        health = await b.health()
        assert not health and health.level == "warning"
        assert health.text == "The cluster works, but host c is down or cut off."
        [(text, remedy)] = health.problems
        assert "losing one more voter" in text and "`quorate member remove c`" in remedy
        await cluster.kill(b)
        await pause(6)
        assert await seen(a) == [("no_quorum", "a"), ("down", "b"), ("down", "c")]
        health = await a.health()
        assert health.level == "critical" and "1 of 3 voters" in health.text
        assert "member remove" not in str(health), "it cannot be done without a quorum"
        with pytest.raises(quorate.Stopped):
            await b.health()
        for name in "bc":
            await cluster.restart(name)
        await pause(3)
        assert await a.health()


async def test_a_cut_link_is_no_dead_host_from_wherever_it_is_seen():
    async with led_by_a() as (cluster, a, b, c):
        await cut(cluster, "cb")
        for host in (a, b, c):
            assert await seen(host) == [("cut", "c", "b")]
        await cut(cluster, "ca")
        assert await seen(a) == [("cut_off", "c")]
        await cut(cluster, "ac", "bc")
        assert await seen(a) == [("down", "c")]
        assert "as seen from host c" in (await c.health()).text
        cluster.world.network.heal()
        await cut(cluster, "bc", "cb")
        assert "b and c cannot reach each other" in (await c.health()).text


async def test_a_silent_host_does_not_make_it_late():
    async with led_by_a() as (_, a, b, c):
        c.runtime.group.requests.handle(collect.HEALTH_REPORT, lambda *_: None)
        async with asyncio.timeout(1):
            health = await a.health(timeout=1)
        assert [one.kind for one in health.problems] == ["silent"]

        b.survey.admin_certificates = lambda: 1 / 0
        assert ("silent", "b") in await seen(a)
        assert b.status()["ready"], "a report that fails does its host no harm"


async def test_disks_fill_and_fail():
    async with led_by_a() as (cluster, a, _, c):
        disks = {name: one.disk.model for name, one in cluster.world.machines.items()}

        async def write():
            with suppress(quorate.Unavailable):
                await a.kv.put("k", 1, timeout=1)
            await pause(2)

        disks["c"].full = True
        await write()
        assert await seen(a) == [("disk_full", "c")]
        disks["b"].full = True
        await write()
        assert await seen(a) == [
            ("no_space", "b", "c"),
            ("no_quorum", "a"),
            ("disk_full", "b"),
            ("disk_full", "c"),
        ]
        assert "Bring back" not in str(await a.health())
        assert "recover" not in str(await a.health())
        disks["b"].full = disks["c"].full = False
        await write()
        await pause(3)  # a stalled host must keep up for this long
        assert await a.health()
        disks["c"].failing = True
        await write()
        assert await seen(c) == [("out_of_service", "c")]
        shown = overview_of(await c.survey.find(5, details=True), ())["hosts"]
        assert [one["states"] for one in shown[1:]] == [["unknown"], ["out of service"]]


async def test_a_host_that_waits_to_join_says_so():
    async with VirtualCluster.local(1, **FAST) as cluster:
        new = await cluster.restart("b", join=True, listen="b:1")
        assert await seen(new) == [("no_member",)]


def test_health_warns_of_problems_in_a_hosts_report():
    found = run_scenario(surveyed())
    usual = found.reports["b"]
    ends = {"ending": ["own"], "own_ends_at": usual["at"] + 3 * 86_400}
    for change, said in (
        ({"disk": {"free_bytes": 1 << 30, "size_bytes": 1 << 40}}, "only 1024 MiB left"),
        ({"disk": {"free_bytes": 1 << 30, "size_bytes": 1 << 32}}, "is healthy"),
        ({"disk": {"free_bytes": 9 << 30, "size_bytes": 1 << 40}}, "only 9216 MiB left"),
        ({"disk": {"free_bytes": 1 << 30, "size_bytes": 1 << 32, "copy_bytes": 1 << 30}}, "left"),
        ({"commit_index": usual["applied_index"] + 2000}, "b is 2,000 entries behind"),
        ({"store_peers": {"a": {"connected": True, "behind_updates": 10**5}}}, "updates behind"),
        ({"clock_ahead_s": -600}, "10 minutes behind that of a"),
        ({"certificates": ends}, "certificate of host b expires in 3 days"),
        ({"admin_certificates": {"problem": "torn"}}, "admin API of b are not used"),
    ):
        found.reports["b"] = usual | change
        assert said in evaluate(found)["text"]


def test_the_open_connection_of_a_machine_that_vanished_is_no_sign_of_life():
    found = run_scenario(surveyed())
    del found.reports["c"]
    for connected, silent_s, kind in ((True, 4, "silent"), (False, 6, "down")):
        for report in found.reports.values():
            link = report["links"]["c"]
            link.update(connected=connected, last_heard_s=silent_s, acknowledged_s=silent_s)
        assert [one["kind"] for one in evaluate(found)["problems"]] == [kind]
    assert links_of(found.own["links"], ["b", "c"], ()).back == {"b": True, "c": False}


class Idle(quorate.Agent):
    pass


async def test_agents_that_nobody_runs(monkeypatch):
    monkeypatch.setattr(census, "PAGE_AGENTS", 2)

    async with led_by_a() as (cluster, a, _, c):
        for name in "xyz":
            await c.agents.start(Idle, name)
        assert await a.health()
        await Bindings(c.runtime.group).update("z", c.agents.look("z").epoch, status="failed")
        await pause(1)
        assert (await a.health()).problems[0].text.endswith("too often: 'z'.")
        await c.agents.stop("z")
        await cluster.kill(c)
        await pause(10)
        assert (await a.health()).problems[1].text.startswith("2 agents cannot run: no host")
