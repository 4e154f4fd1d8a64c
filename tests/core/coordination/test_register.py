"""`register` and `unregister` without a lease, on hosts with default settings, in virtual time."""

import asyncio
from random import Random

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.coordination.name_keeper import NameKeeper
from tests.core.coordination.test_discovery import (
    binding,
    freeze,
    on_three,
    outage,
    remove_any_holder,
    value,
)
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


@on_three
async def test_names_share_a_lease_and_return_after_a_pause(cluster, a, b, c):
    names = [f"{kind}/{number}" for kind in "xy" for number in range(120)]
    first = await asyncio.gather(*(b.registry.register(name, name) for name in names))
    await b.registry.register("leased", 1, lease=await b.leases.grant(10))
    await a.registry.update_meta("x/0", "changed")
    await pause(1)
    await freeze(cluster, "b", 15)
    await pause(3)
    second = await a.registry.list(level="linearizable")
    assert {one.name: one.value for one in second} == {name: name for name in names}
    assert len({one.lease for one in first}) == len({one.lease for one in second}) == 1
    assert second[0].meta == "changed" and second[0].epoch > first[0].epoch
    assert (await b.registry.update_meta("x/0", 2, epoch=first[0].epoch)).meta == 2
    assert await b.registry.unregister("x/0", epoch=first[0].epoch)


@on_three
async def test_an_outage_of_the_cluster_leaves_the_binding_untouched(cluster, a, b, c):
    first = await a.registry.register("svc", 1)
    await outage(cluster, "bc", 15)
    await pause(15)
    assert await binding(a) == first


@on_three
async def test_a_process_does_not_take_its_own_name_for_a_predecessors(cluster, a, b, c):
    await a.registry.keep_registered("kept", 1)
    await a.registry.register("plain", 1)
    with pytest.raises(quorate.NameTaken):
        await a.registry.register("kept", 2)
    assert (await a.registry.register("kept", 2, on_conflict="use_existing")).value == 1
    with pytest.raises(quorate.NameTaken):
        await a.registry.keep_registered("plain", 2, timeout=1)
    assert await a.registry.unregister("kept") and await a.registry.unregister("plain")
    await pause(2)
    assert await b.registry.list(level="linearizable") == []


@on_three
async def test_a_successor_keeps_the_name(cluster, a, b, c):
    first = await b.registry.register("svc", "b")
    frozen = asyncio.ensure_future(freeze(cluster, "b", 16))
    await pause(15)
    successor = await a.registry.register("svc", "a")
    await frozen
    for _ in range(2):  # before and after the former holder has noticed
        assert not await b.registry.unregister("svc")
        await pause(3)
    with pytest.raises(quorate.NotFound):
        await b.registry.unregister("svc", epoch=first.epoch)
    assert await binding(c) == successor


@on_three
async def test_only_an_earlier_process_of_the_host_is_replaced(cluster, a, b, c):
    await c.registry.register("svc", 1)
    await c.registry.register("other", 1)
    await cluster.kill("c")
    c = await cluster.restart("c")
    await c.ready(30)
    async with asyncio.timeout(1):
        with pytest.raises(quorate.NameTaken):
            await a.registry.register("svc", 2)
        assert (await c.registry.register("svc", 3)).outcome == "replaced"
        assert (await c.registry.register("other", 3, on_conflict="use_existing")).value == 3
        with pytest.raises(quorate.NameTaken):
            await c.registry.register("svc", 4)
    await pause(15)
    assert [await value(a), await value(a, "other")] == [3, 3]


@on_three
async def test_a_name_that_was_removed_on_purpose_stays_removed(cluster, a, b, c):
    for name in ("own", "operator", "epoch", "replaced", "repeated"):
        await b.registry.register(name, "b", request_id="first")
    assert await b.registry.unregister("own") and await b.registry.unregister("repeated")
    await b.registry.register("repeated", "b", request_id="first")
    assert await b.request("names.unregister", name="operator") == {"removed": True}
    assert await a.registry.unregister("epoch", epoch=(await binding(a, "epoch")).epoch)
    await a.registry.register("replaced", "a", on_conflict="replace", lease=0)
    assert await c.registry.unregister("replaced")
    await pause(1)
    await freeze(cluster, "b", 15)
    await pause(3)
    assert await a.registry.count(level="linearizable") == 0


@on_three
async def test_a_failed_unregister_takes_effect_later(cluster, a, b, c):
    await a.registry.register("svc", 1)
    await a.registry.register("other", 1)
    down = asyncio.ensure_future(outage(cluster, "bc", 8))
    await pause(1)
    with pytest.raises(quorate.Unavailable):
        await a.registry.unregister("svc")
    await down
    await pause(5)
    assert [await value(a), await value(a, "other")] == [None, 1]


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
async def test_the_registry_behaves_as_a_dict_of_owners(count):
    rng, owners = Random(count), {}
    async with VirtualCluster.local(count) as cluster:
        for step in range(150):
            host, name = cluster.hosts[rng.choice([*cluster.hosts])], rng.choice(["a", "ab", "c"])
            if step % 50 == 49:
                await freeze(cluster, host.id, 14)
                await pause(5)
            elif rng.random() < 0.5:
                is_own = owners.get(name) == host.id
                assert await host.registry.unregister(name) == is_own
                if is_own:
                    del owners[name]
            elif name in owners and rng.random() < 0.5:
                with pytest.raises(quorate.NameTaken):
                    await host.registry.register(name, host.id)
            else:
                await host.registry.register(name, host.id, on_conflict="replace")
                owners[name] = host.id
            listed = await host.registry.list(level="linearizable")
            assert {one.name: one.value for one in listed} == owners


async def _always_bind(keeper, kept, lease, bind=NameKeeper._bind):
    kept.binding = kept.binding._replace(lease=0)
    return await bind(keeper, kept, lease)


BUGS = [
    ("add", lambda *_, **__: None, test_names_share_a_lease_and_return_after_a_pause),
    ("belongs_to_a_process", lambda *_: pause(0), test_a_successor_keeps_the_name),
    ("remove_predecessor", remove_any_holder, test_only_an_earlier_process_of_the_host_is_replaced),
    ("_bind", _always_bind, test_a_name_that_was_removed_on_purpose_stays_removed),
    ("remove_later", lambda *_: None, test_a_failed_unregister_takes_effect_later),
]


@pytest.mark.parametrize(("method", "bug", "test"), BUGS, ids=[bug[0] for bug in BUGS])
def test_an_injected_bug_is_caught(monkeypatch, method, bug, test):
    monkeypatch.setattr(NameKeeper, method, bug)
    with pytest.raises((AssertionError, pytest.fail.Exception)):
        test()
