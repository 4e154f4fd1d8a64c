"""Adding and replacing a member can be repeated, and a replacement runs in the safe order."""

import asyncio

import pytest

from quorate import KV, MembershipRefused, NotFound, StorageFull, Unavailable, UsageError
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.wire.relay import Relay
from tests.chaos.virtual.support import roles


def test_repeating_an_addition_is_harmless():
    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            a, b, _ = cluster.hosts.values()
            await cluster.restart("d", join=True)
            for host, asked, role in [
                (a, "learner", "learner"),
                (b, "learner", "learner"),
                (a, "voter", "voter"),
                (b, "voter", "voter"),
                (a, "learner", "voter"),
            ]:
                assert (await host.members.add("d", "d:1", role=asked)).role == role
            with pytest.raises(MembershipRefused, match="member already"):
                await a.members.add("d", "elsewhere:1")
            assert roles(a) == "abcd/"

    run(scenario())


@pytest.mark.parametrize(
    ("old", "injected", "steps"),
    [
        ("live", False, ["abc/d", "abcd/", "abd/"]),
        ("dead", False, ["abc/d", "ab/d", "abd/"]),
        ("dead", True, ["abc/d", "abcd/", "abd/"]),
    ],
)
def test_a_replacement_resumes_in_the_safe_order(old, injected, steps, monkeypatch):
    """Injected bug: a dead member is taken for a live one."""

    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            a, seen = cluster.hosts["a"], {}
            await a.transfer_leadership("a")
            monkeypatch.setattr(
                a.runtime.reporter, "on_configuration", lambda _: seen.setdefault(roles(a))
            )
            if old == "dead":
                await cluster.kill("c")
            await (await cluster.restart("d", join=True)).kill()
            del cluster.hosts["d"]
            cluster._machine("d").unplug()
            await asyncio.sleep(1)
            if injected:
                monkeypatch.setattr(Relay, "is_up", lambda *_: True)
            with pytest.raises(Unavailable) as raised:
                await a.members.replace("c", "d", "d:1", timeout=2)
            assert raised.value.outcome != "not_applied"
            assert a.configuration.is_voter("c"), "it stays until the new host answers"
            await cluster.restart("d", join=True)
            for host in (cluster.hosts["b"], a):
                reply = await host.request("members.replace", member="c", id="d", address="d:1")
                assert reply == {"id": "d", "address": "d:1", "role": "voter"}
            assert list(seen) == steps

    run(scenario())


def test_a_replacement_waits_for_the_new_host_and_needs_no_disk_space(monkeypatch):
    put = KV.put

    def refuse_marker(kv, key, *args, **options):
        if key.startswith("replaced-by/"):
            raise StorageFull("the disk is full")
        return put(kv, key, *args, **options)

    monkeypatch.setattr(KV, "put", refuse_marker)

    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            a = cluster.hosts["a"]
            await a.transfer_leadership("a")
            await cluster.kill("c")
            await (await cluster.restart("d", join=True)).kill()
            await asyncio.sleep(1)
            replacing = asyncio.ensure_future(a.members.replace("c", "d", "d:1", timeout=60))
            await asyncio.sleep(3)
            assert roles(a) == "abc/d"
            await cluster.restart("d", join=True)
            await replacing
            assert roles(a) == "abd/"

    run(scenario())


def test_a_mistaken_replacement_changes_nothing():
    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            a = cluster.hosts["a"]
            with pytest.raises(NotFound):
                await a.members.replace("x", "d", "d:1")
            with pytest.raises(UsageError, match="cannot replace itself"):
                await a.members.replace("c", "c", "c:1")
            with pytest.raises(MembershipRefused, match="member already"):
                await a.members.replace("c", "b", "d:1")
            assert roles(a) == "abc/"
            await (await cluster.restart("d", peers={}, join="a:1")).ready()
            with pytest.raises(NotFound):
                await a.members.replace("x", "d", "d:1")
            assert roles(a) == "abc/d"

    run(scenario())
