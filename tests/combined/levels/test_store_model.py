"""One caller on one host sees a dict through a strong store, whatever levels its writes have."""

import random

import pytest

from quorate import CompareFailed
from quorate.consistency.store import adoption
from quorate.consistency.store.forwarded_writes import ForwardedWrites
from tests.combined.levels.support import (
    KEYS,
    LEVELS,
    SEEDS,
    draw_delays,
    restart,
    uneven_cluster,
)
from tests.consistency.store.sides import pass_time
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

CALLS = 120


class Caller:
    """Makes random calls, and compares each result with a dict."""

    def __init__(self, rng):
        self.rng = rng
        self.store = None
        self.model = {}
        self.versions = {}
        """By key: a version that was read, and whether it is still current."""

    def wrote(self, key, value):
        if value is None:
            self.model.pop(key, None)
        else:
            self.model[key] = value
        if key in self.versions:
            self.versions[key] = self.versions[key][0], False

    def writer(self):
        """Return a view of the store and the options of a write."""
        choice = self.rng.choice([*LEVELS, *LEVELS, "default", "shared", "persistent"])
        if choice in LEVELS:
            return self.store, {"consistency": choice}
        return getattr(self.store, choice, self.store), {}

    async def put(self, key, number):
        view, options = self.writer()
        await view.put(key, [number], **options)
        self.wrote(key, [number])

    async def delete(self, key, number):
        view, options = self.writer()
        is_deleted = bool(await view.delete(key, **options))
        if view is self.store and options.get("consistency", "strong") == "strong":
            assert is_deleted == (key in self.model)
        self.wrote(key, None)

    async def update(self, key, number):
        view, options = self.writer()
        await view.update(key, lambda items: [*items, number], default=[], **options)
        self.wrote(key, [*self.model.get(key, []), number])

    async def get(self, key, number):
        assert await self.store.get(key) == self.model.get(key)

    async def get_entry(self, key, number):
        entry = await self.store.get_entry(key)
        assert entry.value == self.model.get(key)
        if entry.exists:
            self.versions[key] = entry.version.seq, True

    async def keys(self, key, number):
        assert list(await self.store.keys()) == sorted(self.model)

    async def claim(self, key, number):
        await self._cas(key, number, 0, key not in self.model)

    async def cas(self, key, number):
        if self.rng.random() < 0.5:
            await self.get_entry(key, number)
        if key in self.versions:
            await self._cas(key, number, *self.versions[key])

    async def _cas(self, key, number, version, is_current):
        try:
            await self.store.cas(key, [number], version=version)
        except CompareFailed:
            assert not is_current
        else:
            assert is_current
            self.wrote(key, [number])


OPERATIONS = ("put", "put", "delete", "update", "update", "get", "get", "keys", "claim", "cas")


async def compare_with_dict(size, seed):
    rng = random.Random(f"{size}/{seed}")
    replicas = rng.choice((2, 3, 3))

    def open_store(host):
        host.store("s", replicas=replicas)
        return host.store("s")

    async with uneven_cluster(size, rng) as cluster:
        caller = Caller(rng)
        home = rng.choice(sorted(cluster.hosts))
        caller.store = open_store(cluster.hosts[home])
        for number in range(CALLS):
            await getattr(caller, rng.choice(OPERATIONS))(rng.choice(KEYS), number)
            chance = rng.random()
            if chance < 0.015:
                await restart(cluster, rng.choice(sorted(cluster.hosts)))
                await pass_time(2)
                caller.store = open_store(cluster.hosts[home])
            elif chance < 0.06:
                draw_delays(cluster, rng)
            elif chance < 0.09:
                await pass_time(rng.choice((0.1, 3)))
        await pass_time(1)
        for host in cluster.hosts.values():
            values = {key: await open_store(host).get(key) for key in KEYS}
            assert values == {key: caller.model.get(key) for key in KEYS}


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("size", [1, 3, 5])
def test_a_strong_store_behaves_like_a_dict(size, seed):
    run_scenario(compare_with_dict(size, seed))


@pytest.mark.parametrize(
    ("owner", "name", "bug", "size", "first_seed"),
    [
        pytest.param(
            adoption, "newer_write", lambda *args: None, 1, 0, id="weak writes are ignored"
        ),
        pytest.param(
            ForwardedWrites, "add", lambda *args: None, 5, 5, id="own writes are forgotten"
        ),
    ],
)
def test_the_model_finds_an_injected_bug(owner, name, bug, size, first_seed, monkeypatch):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(AssertionError):
        for seed in range(first_seed, 20):
            run_scenario(compare_with_dict(size, seed))
