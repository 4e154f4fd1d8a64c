"""Request IDs in the group and in stores, on whole hosts in virtual time.

The tests cover kills, partitions and failovers between attempts, groups in which only some hosts
support request IDs, and expiry after an hour.
"""

import asyncio
import random
from contextlib import suppress
from typing import Any

import pytest

from quorate import OutcomeUnknown, QuorateError, Refused, Unavailable, WrongType
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.store import request_ids
from quorate.consistency.store.request_ids import RequestIds
from quorate.core.coordination.txn import Then, get, put
from quorate.core.group import request_id_expiry
from quorate.core.group.idempotency import key_of
from tests.chaos.virtual.support import FAST, run, run_seeded


@pytest.mark.runner(3, run=run_seeded, seed=1, **FAST)
async def test_one_id_is_one_write_on_all_hosts(cluster: VirtualCluster, /) -> None:
    a, b, c = (host.kv for host in cluster.hosts.values())
    first = await a.put("k", 1, request_id="r-1")
    assert await b.put("k", 1, request_id="r-1") == first
    assert await c.get("k") == 1
    again = Then(put("k", 3), get("k"))
    done = await a.txn(again, request_id="r-1")
    assert done == await c.txn(again, request_id="r-1") and done.results[1].version == 2
    for kv in (a, b):
        with pytest.raises(Refused, match="compare"):
            await kv.cas("k", 4, version=1, request_id="r-2")
        deleted = await kv.delete_prefix("k", request_id="r-3")
        assert deleted.deleted == 1
    counts = [await kv.increment("n", 5, request_id="r-1") for kv in (a, b, c)]
    assert counts == [5, 5, 5] and await a.increment("n", retry=2) == 6
    for kv in (b, c):
        await kv.update("u", only_once, default=0, request_id="r-1")
    many = await asyncio.gather(*(kv.increment("m") for kv in (a, b, c) for _ in range(3)))
    assert sorted(many) == list(range(1, 10))
    with pytest.raises(WrongType):
        await a.increment("k", "1")  # pyright: ignore[reportArgumentType]
    names = [host.registry for host in cluster.hosts.values()]
    bound = await names[0].register("n", 1, request_id="r-1")
    assert await names[1].register("n", 1, request_id="r-1") == bound, "and not NameTaken"


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", range(3))
def test_a_request_that_is_retried_until_answered_happens_once(seed: int) -> None:
    cluster = VirtualCluster(3, dict(FAST), seed=seed, nemesis="kills,cuts", per_s=1.0)
    rng = random.Random(seed)

    async def request(number: int) -> None:
        """Uses any host, a short timeout, and always the same ID."""
        while True:
            kv = rng.choice(list(cluster.hosts.values())).kv
            try:
                await kv.put("k", number, request_id=f"r-{number}", timeout=0.3, retry=2)
            except OutcomeUnknown as error:
                assert error.request_id == f"r-{number}"
            except Unavailable:
                pass
            else:
                return

    async def scenario() -> None:
        kv = next(iter(cluster.hosts.values())).kv
        await kv.put("k", -1, request_id="first", retry=10)
        cluster.nemesis.begin()
        for number in range(60):
            await request(number)
        cluster.nemesis.calm()
        await cluster.complete()
        record = await kv.get_record("k", timeout=30)
        assert record is not None and record.version == 61

    run(cluster, scenario())


def test_an_id_is_known_for_an_hour_and_no_longer_than_two(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_id_expiry, "CHECK_S", 0.5)
    monkeypatch.setattr(request_id_expiry, "KEPT_S", 5.0)
    cluster = VirtualCluster(1, dict(FAST), seed=3)

    async def scenario() -> None:
        kv = cluster.hosts["a"].kv
        first = await kv.put("k", 1, request_id="r-1")
        await asyncio.sleep(4.5)
        assert await kv.put("k", 1, request_id="r-1") == first
        await asyncio.sleep(7)
        assert cluster.hosts["a"].runtime.group.machine.requests_size_bytes == 0
        assert await kv.put("k", 3, request_id="r-1") != first

    run(cluster, scenario())


# --- stores ---------------------------------------------------------------------------------------


@pytest.mark.runner(3, run=run_seeded, seed=4, **FAST)
async def test_a_store_takes_an_id_once_at_every_level(cluster: VirtualCluster, /) -> None:
    stores = [host.store("carts", consistency="eventual") for host in cluster.hosts.values()]
    firsts: list[Any] = []
    for store in stores:
        strong = await store.put("s", 1, consistency="strong", request_id="r")
        added = await store.update(
            "u", lambda n: only_once(n), default=0, consistency="strong", request_id="r"
        )
        local = await store.put("k", 0, request_id="r")
        here = await store.update("l", lambda n: only_once(n), default=0, request_id="r")
        counted = await store.pn_counter("n").increment(5, request_id="r", retry=3, wait_for=2)
        swapped = await store.cas("c", 1, version=0, request_id="r")
        answers = (strong, added, local, here, counted, swapped)
        firsts.append([(one.version, one.term, one.index) for one in answers])
        await asyncio.sleep(1)  # the others hear of it
    assert firsts[0] == firsts[1] == firsts[2]
    values = [await stores[2].get(key) for key in "uklc"]
    assert values == [1, 0, 1, 1] and await stores[1].pn_counter("n").value() == 5
    assert await stores[0].keys() == ["c", "k", "l", "n", "s", "u"], "ids are no keys of it"


@pytest.mark.runner(3, run=run_seeded, seed=6, **FAST)
async def test_an_owner_that_has_not_heard_of_an_update_makes_it_again(
    cluster: VirtualCluster, /
) -> None:
    """The limit that the manual states, and the way round it that it names."""
    a, b, c = cluster.hosts.values()
    here, there = (host.store("carts", consistency="eventual").pn_counter("n") for host in (a, b))
    await here.increment(0, request_id="first", wait_for=3)
    for other in (b, c):
        a.runtime.mesh.set_override(other.id, "nowhere:1")
        other.runtime.mesh.set_override(a.id, "nowhere:1")
    for request_id in ("same host", "another"):
        with pytest.raises(OutcomeUnknown):
            await here.increment(1, request_id=request_id, wait_for=2, timeout=0.5)
    await there.increment(1, request_id="another")
    for other in (b, c):
        a.runtime.mesh.set_override(other.id, None)
        other.runtime.mesh.set_override(a.id, None)
    await here.increment(1, request_id="same host", wait_for=3, retry=5, timeout=20)
    await asyncio.sleep(5)
    assert [await one.value() for one in (here, there)] == [3, 3], "one, and two for the other"


def only_once(number: int) -> int:
    """What may not be asked again for an update that is made."""
    assert number == 0
    return number + 1


def count_through_kills(seed: int) -> None:
    """One host that dies between update and answer, and is asked again until it answers."""
    cluster = VirtualCluster(1, dict(FAST), seed=seed)
    rng = random.Random(seed)

    async def scenario() -> None:
        await (
            cluster.hosts["a"]
            .store("carts", consistency="eventual")
            .put("k", 1, request_id="first")
        )
        for number in range(8):
            request_id = f"r-{number}"
            counter = cluster.hosts["a"].store("carts", consistency="eventual").pn_counter("n")
            asked = asyncio.ensure_future(counter.increment(1, request_id=request_id))
            await asyncio.sleep(rng.random() * 0.01)
            await cluster.kill("a")
            await asyncio.wait([asked])
            asked.exception()
            await cluster.restart("a")
            counter = cluster.hosts["a"].store("carts", consistency="eventual").pn_counter("n")
            await counter.increment(1, request_id=request_id, retry=20, timeout=30)
        counted = (
            await cluster.hosts["a"].store("carts", consistency="eventual").pn_counter("n").value()
        )
        assert counted == 8, f"8 requests counted {counted} times"

    run(cluster, scenario())


def test_an_update_and_its_id_survive_together() -> None:
    count_through_kills(1)


def test_an_id_that_is_kept_after_its_update_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    keep = RequestIds.keep

    def late(self: RequestIds, *what: Any) -> None:
        def now() -> None:
            with suppress(QuorateError):  # the host is gone
                keep(self, *what)

        asyncio.get_running_loop().call_later(0.004, now)

    monkeypatch.setattr(RequestIds, "keep", late)
    with pytest.raises(AssertionError, match="8 requests counted"):
        for seed in range(5):
            count_through_kills(seed)


def test_ids_of_updates_are_let_go(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_ids, "SWEEP_S", 1.0)
    monkeypatch.setattr(request_ids, "STEP_KEYS", 2)
    monkeypatch.setattr(request_ids, "KEPT_MS", 5000)
    cluster = VirtualCluster(1, dict(FAST), seed=5)

    async def scenario() -> None:
        store = cluster.hosts["a"].store("carts", consistency="eventual")
        firsts = [await store.put("k", n, request_id=f"r-{n}") for n in range(5)]
        await asyncio.sleep(3)
        assert [await store.put("k", n, request_id=f"r-{n}") for n in range(5)] == firsts
        await asyncio.sleep(5)
        assert (await store.put("k", 7, request_id="r-1")).version != firsts[1].version

    run(cluster, scenario())


def test_all_releases_know_a_request_by_the_same_bytes() -> None:
    assert key_of("kv\0\0k", "r-1").hex() == "bf64f1718e7478435c4de137f01b140e"
