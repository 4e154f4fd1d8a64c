"""Calls on a host that does not own the key, while owners are silent but their links are up."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from quorate import NotCommitted, OutcomeUnknown, StaleReplica
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.replica.redo_log import STALL_MEMORY_S
from quorate.consistency.store.owner_timeouts import FAILURE_MEMORY_S, PING, RECENT_S, OwnerTimeouts
from tests.consistency.store.support import key_not_of, owners, settled
from tests.scenarios import FAST, run_scenario

NOTICE_S = 6.0
"""How long a link takes to notice that its packets are dropped."""


class Scene:
    """Host a, and a key that three other hosts own. `owners` is in the order that a asks them."""

    def __init__(self, cluster: VirtualCluster, **options: Any) -> None:
        self.cluster, self.a = cluster, cluster.hosts["a"]
        self.store = self.a.store("s", consistency="eventual", **options)
        self.key, self.owners = "", list[str]()

    async def prepare(self) -> None:
        await self.store.put("warm", 1)
        await settled(list(self.cluster.hosts.values()), 5)
        self.key = key_not_of(self.a, "s")
        self.owners = self.a.runtime.stores.request_handler.plane.nearest(
            owners(self.a, "s", self.key)
        )

    def block(self, peers: list[str], *, requests_arrive: bool = False) -> None:
        network = self.cluster.world.network
        for peer in peers:
            network.block(network.links[peer, "a"], NOTICE_S)
            if not requests_arrive:
                network.block(network.links["a", peer], NOTICE_S)

    def heal(self) -> None:
        self.cluster.world.network.heal()


def play(scenario: Callable[[Scene], Awaitable[None]], **options: Any) -> None:
    async def whole() -> None:
        async with VirtualCluster.local(5, **FAST) as cluster:
            scene = Scene(cluster, **options)
            await scene.prepare()
            await scenario(scene)
            scene.heal()

    run_scenario(whole())


pytestmark = [pytest.mark.slow, pytest.mark.runner(run=play)]


@pytest.mark.parametrize("level", ["local", "session"])
@pytest.mark.parametrize("silent", [1, 2])
async def test_a_read_moves_on_and_later_reads_avoid_the_silent(
    s: Scene, /, level: Any, silent: int
) -> None:
    await s.store.put(s.key, 1, wait_for=3)
    s.block(s.owners[:silent])
    async with s.a.session() as session:
        for limit_s in (0.4, 0.04):
            async with asyncio.timeout(limit_s):
                entry = await s.store.get_entry(s.key, level=level, session=session)
            assert (entry.value, entry.host) == (1, s.owners[silent])
    s.heal()
    for _ in range(2):
        await asyncio.sleep(0.3)  # tidy-ok: virtual time
        entry = await s.store.get_entry(s.key)
    assert entry.host == s.owners[0]


async def test_an_update_fetches_from_an_owner_that_answers(s: Scene, /) -> None:
    await s.store.put(s.key, 1, wait_for=3)
    s.block(s.owners[:2])
    await s.store.update(s.key, lambda n: n + 1, timeout=0.5)
    assert await s.store.get(s.key, timeout=0.5) == 2


async def write_past_silent_owners(s: Scene, *, requests_arrive: bool = False) -> None:
    await s.store.put(s.key, 1, wait_for=3)
    s.block(s.owners[:2], requests_arrive=requests_arrive)
    await asyncio.sleep(RECENT_S + 0.01)  # tidy-ok: virtual time
    for limit_s in (0.4, 0.1):
        assert (await s.store.put(s.key, 2, timeout=limit_s)).replicas == (s.owners[2],)


@pytest.mark.parametrize("requests_arrive", [False, True])
def test_a_write_goes_to_an_owner_that_answers(requests_arrive: bool) -> None:
    play(lambda s: write_past_silent_owners(s, requests_arrive=requests_arrive))


@pytest.mark.parametrize("reads", [False, True])
async def test_a_write_avoids_an_owner_whose_disk_has_stalled(s: Scene, /, reads: bool) -> None:
    disk = s.cluster.world.machines[s.owners[0]].disk.model
    disk.hung = True
    await s.cluster.hosts[s.owners[1]].store("s", consistency="eventual").put(s.key, 1)
    for _ in range(12):
        if reads:
            await s.store.get(s.key)
        await asyncio.sleep(0.1)  # tidy-ok: virtual time
    assert (await s.store.put(s.key, 2, timeout=0.5)).replicas == (s.owners[1],)
    disk.hung = False
    for wait_s, owner in ((2, s.owners[1]), (STALL_MEMORY_S, s.owners[0])):
        await asyncio.sleep(wait_s)  # tidy-ok: virtual time
        await s.store.get(s.key)
        await asyncio.sleep(0.1)  # tidy-ok: virtual time
        assert (await s.store.put(s.key, 3)).replicas == (owner,)


async def test_writes_avoid_an_owner_whose_answers_arrive_late(s: Scene, /) -> None:
    for link in s.cluster.world.network.of(s.owners[0]):
        link.fault.slow_s = 1.0
    await asyncio.sleep(RECENT_S + 0.01)  # tidy-ok: virtual time
    for value in range(30):
        assert (await s.store.put(s.key, value, timeout=0.5)).replicas[0] in s.owners[1:]
        await asyncio.sleep(0.2)  # tidy-ok: virtual time


async def test_an_owner_whose_link_broke_is_avoided_for_a_while_unless_it_is_needed(
    s: Scene, /
) -> None:
    network = s.cluster.world.network
    network.cut(network.links["a", s.owners[0]], notice_s=0.0)
    await asyncio.sleep(1)  # tidy-ok: virtual time
    assert (await s.store.put(s.key, 1)).replicas == (s.owners[1],)
    s.block(s.owners[1:])
    await asyncio.sleep(RECENT_S + 0.01)  # tidy-ok: virtual time
    assert (await s.store.put(s.key, 2, timeout=0.4)).replicas == (s.owners[0],)
    s.heal()
    await asyncio.sleep(FAILURE_MEMORY_S)  # tidy-ok: virtual time
    assert (await s.store.put(s.key, 3)).replicas == (s.owners[0],)


async def test_a_write_prefers_a_slow_link_to_a_stalled_disk(s: Scene, /) -> None:
    disk = s.cluster.world.machines[s.owners[0]].disk.model
    disk.hung = True
    await s.cluster.hosts[s.owners[1]].store("s", consistency="eventual").put(s.key, 1)
    for peer in s.owners[1:]:
        s.cluster.world.network.links[peer, "a"].fault.slow_s = 0.5
    await asyncio.sleep(1.5)  # tidy-ok: virtual time
    assert (await s.store.put(s.key, 2)).replicas[0] in s.owners[1:]
    disk.hung = False


async def test_a_write_succeeds_when_the_disks_of_all_owners_are_slow(s: Scene, /) -> None:
    for owner in s.owners:
        disk = s.cluster.world.machines[owner].disk.model
        disk.latency_min_s = disk.latency_max_s = 0.4
    for value in range(6):
        assert (await s.store.put(s.key, value)).replicas[0] in s.owners


def test_trusting_the_link_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(OwnerTimeouts, "is_answering", lambda self, peer: True)
    with pytest.raises(OutcomeUnknown):
        play(write_past_silent_owners)


async def test_a_write_in_flight_is_not_sent_to_a_second_owner(s: Scene, /) -> None:
    counter = s.store.pn_counter(s.key)
    await counter.increment()
    s.block(s.owners[:1], requests_arrive=True)
    in_flight = asyncio.create_task(counter.increment(timeout=3))
    await asyncio.sleep(0.05)  # tidy-ok: virtual time
    assert (await counter.increment(timeout=0.3)).replicas == (s.owners[1],)
    with pytest.raises(OutcomeUnknown):
        await in_flight
    assert await counter.value() == 3


@pytest.mark.parametrize("counter", [False, True])
async def test_a_write_is_stored_here_when_all_owners_are_silent(
    s: Scene, /, counter: bool
) -> None:
    s.block(s.owners)
    await asyncio.sleep(RECENT_S + 0.01)  # tidy-ok: virtual time
    for limit_s in (1.3, 0.1):
        async with asyncio.timeout(limit_s):
            write = s.store.pn_counter(s.key).increment() if counter else s.store.put(s.key, 2)
            assert (await write).replicas == ("a",)
    s.heal()
    await asyncio.sleep(2)  # tidy-ok: virtual time
    there = s.cluster.hosts[s.owners[0]].store("s", consistency="eventual")
    assert await (there.pn_counter(s.key).value() if counter else there.get(s.key)) == 2


@pytest.mark.runner(run=play, resolver="siblings")
async def test_calls_that_need_an_owner_outlast_a_stall_of_all_of_them(s: Scene, /) -> None:
    await s.store.put(s.key, 1, wait_for=3)
    s.block(list(s.a.runtime.mesh.peers))  # the fifth host too, which would relay the requests
    await asyncio.sleep(RECENT_S + 0.01)  # tidy-ok: virtual time
    read = asyncio.create_task(s.store.get(s.key))
    with pytest.raises(NotCommitted, match="nothing was written"):
        await s.store.put(s.key, 3, timeout=1.5)
    write = asyncio.create_task(s.store.put(s.key, 2))
    await asyncio.sleep(0.5)  # tidy-ok: virtual time
    s.heal()
    assert await read == 1
    assert (await write).replicas[0] in s.owners


async def test_a_read_ends_when_the_links_to_all_owners_are_found_down(s: Scene, /) -> None:
    s.block(s.owners)
    async with asyncio.timeout(NOTICE_S + 0.2):
        with pytest.raises(StaleReplica, match="none of its owners"):
            await s.store.get(s.key, timeout=60)


async def test_owners_that_are_slow_or_do_not_know_pings_are_still_used(s: Scene, /) -> None:
    for peer in s.owners:
        del s.cluster.hosts[peer].runtime.group.requests._handlers[PING]  # pyright: ignore[reportPrivateUsage]
        s.cluster.world.network.links[peer, "a"].fault.slow_s = 0.6
    await asyncio.sleep(RECENT_S + 0.01)  # tidy-ok: virtual time
    assert (await s.store.put(s.key, 1, wait_for=3)).replicas[0] in s.owners
    assert await s.store.get(s.key) == 1


@pytest.mark.parametrize("replicas", [1, 2])
async def test_a_new_store_is_read_before_its_owners_have_heard_of_it(
    s: Scene, /, replicas: int
) -> None:
    """The owners apply the store's definition later than the host that declares it."""

    for host in s.cluster.hosts.values():
        for key in range(4):
            store = host.store(f"new-{host.id}-{key}", replicas=replicas, consistency="eventual")
            assert await store.get(str(key), level="local") is None


async def test_updates_are_forwarded_while_the_owners_answer_through_a_relay(
    scene: Scene, /
) -> None:
    scene.block(scene.owners, requests_arrive=True)
    await asyncio.sleep(10)  # tidy-ok: virtual time
    receipt = await scene.store.put(scene.key, 1, wait_for=2, timeout=2)
    assert len(receipt.replicas) >= 2
    scene.heal()
