"""Whether a host is safe to stop, and what a graceful stop does about the only copy of a key."""

import asyncio

import pytest

import quorate
from quorate.consistency.merkle.exchange import Exchange, ExchangeConfig
from quorate.hosts.node.membership import members
from tests.hosts.node.host.support import on_cluster
from tests.hosts.runs.hosts import pause

pytestmark = [pytest.mark.sockets, pytest.mark.runner(5, run=on_cluster)]

KEYS = [f"key:{number}" for number in range(40)]
SHORT_S = 0.9
"""Too short for `members.add` to wait until the keys have moved."""


async def reasons(host, host_id):
    answer = await host.ok_to_stop(host_id)
    assert bool(answer) == (not answer.problems)
    return [problem.kind for problem in answer.problems]


async def fill(host, **options):
    store = host.store("notes", consistency="eventual", **options)
    for key in KEYS:
        await store.put(key, key)
    return store


def warnings(host):
    return [text for text in host.runtime.stores.problems if "is stopping although" in text]


async def grow(cluster, **options):
    for name in "bc":
        host = cluster.hosts[name] = cluster.make(name, join=True)
        await host.start()
        await cluster.hosts["a"].members.add(name, host.address, **options)


@pytest.mark.parametrize(("count", "spare"), [(1, 0), (3, 1), (5, 2)])
@pytest.mark.runner(run=on_cluster, forward=["count"])
async def test_a_majority_must_remain(cluster, /, count, spare):
    host = cluster.hosts["a"]
    for other in list(cluster.hosts)[1 : spare + 1]:
        assert await reasons(host, "a") == await reasons(host, other) == []
        await cluster.kill(other)
        await pause(3)
    assert await reasons(host, "a") == ["no_quorum"]
    with pytest.raises(quorate.NotFound):
        await host.ok_to_stop("nobody")


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.runner(run=on_cluster, forward=["count"])
async def test_a_rolling_restart_under_load_ignores_other_warnings(cluster, /, count):
    async def write(store):
        while True:
            await store.put("busy", 1)
            await pause(0.01)

    host = cluster.hosts["a"]
    await host.queue("unserved").put(1)
    load = asyncio.create_task(write(await fill(host)))
    for other in list(cluster.hosts)[1:]:
        for _ in range(10):
            if answer := await host.ok_to_stop(other):
                break
            await pause(0.5)
        assert answer, answer
        assert await reasons(cluster.hosts[other], "a") == []
        stopped = cluster.hosts[other]
        await cluster.stop_host(other)
        assert not warnings(stopped)
        await cluster.restart(other)
    load.cancel()
    await asyncio.wait([load])
    await pause(70)
    assert not await host.health()
    assert await reasons(host, "b") == []


@pytest.mark.parametrize(("replicas", "expected"), [(2, ["only_copy"]), (3, [])])
async def test_the_copies_of_keys_count(cluster, /, replicas, expected):
    await fill(cluster.hosts["e"], replicas=replicas)
    await cluster.kill("e")
    await pause(3)
    assert await reasons(cluster.hosts["a"], "b") == expected
    assert await reasons(cluster.hosts["a"], "e") == ["unknown"]


@pytest.mark.runner(3, run=on_cluster)
async def test_updates_that_only_one_host_has_count_and_its_stop_warns(cluster, /, monkeypatch):
    host = cluster.hosts["b"]
    store = await fill(host)
    send = host.runtime.mesh.send
    monkeypatch.setattr(
        host.runtime.mesh,
        "send",
        lambda peer, message, *lane: (
            message.get("k") not in ("push", "ae") and send(peer, message, *lane)
        ),
    )
    await store.put("last", 1, consistency="eventual")
    assert await reasons(cluster.hosts["a"], "b") == ["updates_pending"]
    assert await reasons(host, "b") == ["updates_pending"]
    await cluster.stop_host("b")
    assert "'notes'" in warnings(host)[0]


@pytest.mark.runner(1, run=on_cluster)
async def test_the_first_host_passes_its_keys_to_new_members_before_it_stops(cluster, /):
    first = cluster.hosts["a"]
    await fill(first)
    await grow(cluster, timeout=SHORT_S)
    answer = await first.ok_to_stop(timeout=0.05)
    assert "keys_moving" in [problem.kind for problem in answer.problems]
    await cluster.stop_host("a")
    store = cluster.hosts["c"].store("notes", consistency="eventual")
    assert [await store.get(key) for key in KEYS] == KEYS
    assert not warnings(first)


class Tally(quorate.Agent):
    consistency = "strong"

    async def add(self):
        await self.state.put("count", count := await self.state.get("count", default=0) + 1)
        return count


async def crash_after_growing(cluster):
    first = cluster.hosts["a"]
    first.agents.register(Tally)
    await first.agents.get(Tally, "tally").add()
    await fill(first)
    await grow(cluster)
    await cluster.kill("a")
    survivor = cluster.hosts["c"]
    survivor.agents.register(Tally)
    assert await survivor.agents.get(Tally, "tally").options(retry=10, timeout=30).add() == 2
    assert [await survivor.store("notes", consistency="eventual").get(key) for key in KEYS] == KEYS


def test_the_first_host_may_crash_as_soon_as_two_voters_are_added():
    on_cluster(crash_after_growing, 1)


@pytest.mark.parametrize("role", ["voter", "learner"])
@pytest.mark.runner(1, run=on_cluster)
async def test_a_new_voter_counts_as_soon_as_the_call_returns(cluster, /, role):
    await grow(cluster, role=role)
    for name in "bc" if role == "learner" else "":
        await cluster.hosts["a"].members.promote(name)
    await cluster.kill("a")
    await cluster.hosts["c"].kv.put("key", 1, timeout=10)


def test_an_addition_that_does_not_wait_for_the_keys_is_caught(monkeypatch):
    monkeypatch.setattr(members, "wait_for_share", lambda *args: pause(0))
    with pytest.raises(quorate.Timeout, match="no host for agent"):
        on_cluster(crash_after_growing, 1)


async def test_an_addition_does_not_wait_for_a_blocked_move(cluster, /):
    now = asyncio.get_running_loop().time
    await fill(cluster.hosts["a"])
    await cluster.kill("c")
    await pause(3)
    joiner, began = await cluster.restart("x", join=True), now()
    await cluster.hosts["a"].members.add("x", joiner.address, timeout=60)
    assert now() - began < 2


@pytest.mark.runner(3, run=on_cluster)
async def test_the_only_owner_of_keys_warns_without_delaying_its_stop(cluster, /):
    host, now = cluster.hosts["b"], asyncio.get_running_loop().time
    await fill(host, replicas=1)
    assert await reasons(cluster.hosts["a"], "b") == ["only_copy"]
    began = now()
    await cluster.stop_host("b")
    assert now() - began < 2
    assert "'notes'" in warnings(host)[0]


async def block_a_move(cluster):
    """Add a member while an owner is dead, so that the move of keys waits for that owner."""
    await fill(cluster.hosts["a"], replicas=2)
    await pause(3)
    await cluster.kill("c")
    await pause(3)
    joiner = await cluster.restart("x", join=True)
    await cluster.hosts["a"].members.add("x", joiner.address)
    await pause(10)


@pytest.mark.parametrize("stopped", ["b", "abdex"])
async def test_a_stop_does_not_wait_for_a_blocked_move(cluster, /, stopped):
    await block_a_move(cluster)
    host, now = cluster.hosts["b"], asyncio.get_running_loop().time
    began = now()
    await asyncio.gather(*map(cluster.stop_host, stopped))
    assert now() - began < 10
    assert "down: " in warnings(host)[0]


async def test_a_dead_owner_is_the_reason_until_its_keys_have_new_copies(cluster, /):
    await block_a_move(cluster)
    while problems := (await cluster.hosts["a"].ok_to_stop("b", timeout=0.4)).problems:
        assert [problem.kind for problem in problems] == ["only_copy"]
        assert "(down: c)" in problems[0].text
        await pause(0.1)


async def test_a_kill_ends_the_wait_of_a_graceful_stop(cluster, /):
    await block_a_move(cluster)
    host, now = cluster.hosts["b"], asyncio.get_running_loop().time
    stopping = asyncio.create_task(cluster.stop_host("b"))
    await pause(0.5)
    assert not stopping.done()
    began = now()
    await host.kill()
    assert now() - began < 0.2
    await stopping


def test_a_stop_waits_while_a_long_move_advances(monkeypatch):
    start = Exchange.__init__
    slow = ExchangeConfig(rate_bytes_s=1 << 20, burst_bytes=1 << 16)
    monkeypatch.setattr(
        Exchange, "__init__", lambda self, data, **parts: start(self, data, **parts, config=slow)
    )

    async def test(cluster):
        first, now = cluster.hosts["a"], asyncio.get_running_loop().time
        for key in KEYS:
            await first.store("notes", consistency="eventual").put(key, bytes(200_000))
        await grow(cluster, timeout=SHORT_S)
        began = now()
        await cluster.stop_host("a")
        assert now() - began > 5
        assert not warnings(first)

    on_cluster(test, 1)


@pytest.mark.parametrize("then", ["restart", "remove"])
async def test_updates_of_a_dead_host_count_until_it_returns_or_is_removed(
    cluster, /, then, monkeypatch
):
    host, dying = cluster.hosts["a"], cluster.hosts["e"]
    await fill(dying)
    send = dying.runtime.mesh.send
    monkeypatch.setattr(
        dying.runtime.mesh, "send", lambda peer, *rest: peer == "b" and send(peer, *rest)
    )
    await asyncio.gather(
        *(dying.store("notes", consistency="eventual").put(key, 2, timeout=0.2) for key in KEYS),
        return_exceptions=True,
    )
    await pause(0.1)
    await cluster.kill("e")
    await pause(3)
    assert await reasons(host, "b") == ["updates_pending"]
    await (host.members.remove if then == "remove" else cluster.restart)("e")
    await pause(30)
    assert await reasons(host, "b") == []


@pytest.mark.runner(1, run=on_cluster)
async def test_the_eventual_state_of_agents_counts(cluster, /):
    class Notes(quorate.Agent):
        consistency = "eventual"

        async def write(self):
            await self.state.put("note", 1)

    host = cluster.hosts["a"]
    host.agents.register(Notes)
    await host.agents.get(Notes, "notes").write()
    assert await reasons(host, "a") == ["no_quorum", "only_copy"]
