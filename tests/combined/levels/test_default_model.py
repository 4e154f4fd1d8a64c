"""With no level named, a store is a dict under crashes, lost disks and network partitions."""

import asyncio
import random
from contextlib import suppress

import pytest

from quorate import CompareFailed, Unavailable
from quorate.consistency.store import stores as host_stores
from quorate.consistency.strong_plane import StrongPlane
from tests.combined.levels.support import KEYS, SEEDS, uneven_cluster
from tests.consistency.store.sides import pass_time, weak_defaults
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

ROUNDS = 4
CALLS = 10
TIMEOUT = {"timeout": 2}


class Model:
    """The values that each key may have. A write with an unknown outcome may apply at any time."""

    def __init__(self):
        self.values = dict.fromkeys(KEYS)
        self.doubtful = {key: set() for key in KEYS}
        self.events = []
        self.additions = []
        self.acknowledged = 0

    def saw(self, key, value):
        assert value == self.values[key] or value in self.doubtful[key]
        self.values[key] = value

    async def write(self, key, value, call):
        self.doubtful[key].add(value)
        result = await call
        self.values[key] = value
        self.acknowledged += 1
        if value is not None:
            self.doubtful[key].discard(value)
        return result

    async def put(self, store, key, number):
        await self.write(key, number, store.put(key, number, **TIMEOUT))

    async def delete(self, store, key, number):
        had_value, was_sure = self.values[key] is not None, not self.doubtful[key]
        may_repeat = None in self.doubtful[key]
        receipt = await self.write(key, None, store.delete(key, **TIMEOUT))
        assert bool(receipt) == had_value or not was_sure
        if not may_repeat:
            self.doubtful[key].discard(None)

    async def claim(self, store, key, number):
        is_free, was_sure = self.values[key] is None, not self.doubtful[key]
        try:
            await self.write(key, number, store.cas(key, number, version=0, **TIMEOUT))
        except CompareFailed:
            self.doubtful[key].discard(number)
            assert not (is_free and was_sure)
        else:
            assert is_free or not was_sure

    async def get(self, store, key, number):
        self.saw(key, await store.get(key, **TIMEOUT))

    async def keys(self, store, key, number):
        is_listed = key in await store.keys("k", **TIMEOUT)
        assert self.doubtful[key] or is_listed == (self.values[key] is not None)

    async def append(self, store, key, number):
        await store.events("log").append(number, **TIMEOUT)
        self.events.append(number)

    async def add(self, store, key, number):
        await store.update("list", lambda items: [*items, number], default=[], **TIMEOUT)
        self.additions.append(number)

    async def check_end(self, store):
        for key in KEYS:
            self.saw(key, await store.get(key))
        items = await store.get("list", default=[])
        assert len(items) == len({*items}) and {*self.additions} <= {*items}
        events = [event.value for event in await store.events("log").read()]
        assert [number for number in events if number in self.events] == self.events


OPERATIONS = ("put", "put", "delete", "claim", "get", "get", "keys", "append")


async def call(model, operation, host, key, number):
    with suppress(Unavailable):
        await getattr(model, operation)(host.store("s"), key, number)


async def compare_with_dict(size, seed):
    rng, model = random.Random(f"{size}/{seed}"), Model()
    numbers = iter(range(1, 1_000_000))
    async with uneven_cluster(size, rng) as cluster:
        network = cluster.world.network

        async def make_calls():
            for _ in range(CALLS):
                hosts = rng.choices(list(cluster.hosts.values()), k=3)
                hosts += hosts[1:] * 2  # several updates of one host share a commit
                operations = rng.choice(OPERATIONS), *["add"] * 6
                await asyncio.gather(
                    *(
                        call(model, operation, host, rng.choice(KEYS), next(numbers))
                        for operation, host in zip(operations, hosts, strict=True)
                    )
                )

        for fault in rng.sample(("crash", "partition", "lost disk", "lost disk"), ROUNDS):
            victim = rng.choice(sorted(cluster.hosts))
            calls = asyncio.create_task(make_calls())
            await pass_time(rng.uniform(0, 0.2))
            if fault != "crash":
                network.block_all(network.of(victim), rng.choice((0, 1)))
            await (pass_time(0) if fault == "crash" else calls)
            if fault != "partition":
                await cluster.kill(victim)
            await calls
            if fault == "lost disk":
                cluster.world.machines[victim].disk.wipe(rng)
            network.heal()
            if fault != "partition":
                await cluster.restart(victim)
            await pass_time(8)
        for host in cluster.hosts.values():
            await model.check_end(host.store("s"))
    assert model.acknowledged and model.additions


@pytest.mark.parametrize("seed", SEEDS[: max(1, len(SEEDS) - 2)])
@pytest.mark.parametrize("size", [3, 5])
def test_a_default_store_loses_no_acknowledged_write(size, seed):
    run_scenario(compare_with_dict(size, seed))


async def link_without_compare(plane, store, key, stamp, before, value, timeout_s):
    return await plane.propose(store, key, value, stamp, -1, timeout_s)


@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        pytest.param(host_stores, "Defaults", weak_defaults, id="a weak default"),
        pytest.param(StrongPlane, "link", link_without_compare, id="an update without a compare"),
    ],
)
def test_the_model_finds_an_injected_bug(owner, name, bug, monkeypatch):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(AssertionError):
        for seed in range(10):
            run_scenario(compare_with_dict(3, seed))
