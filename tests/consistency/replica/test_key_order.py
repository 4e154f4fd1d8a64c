"""Listing keys in order costs only one page, and deleted keys are collected as fast as they
appear.
"""

import random

import pytest

from quorate.bench.guard.count import WorkCounter
from quorate.consistency.replica import tombstone_collector
from quorate.consistency.replica.definitions import ReplicaConfig, StoreDef
from tests.consistency.replica.replica_tools import Place, ReplicaCluster, value_of

TOGETHER = "quorate.test"
STORES = ("s", TOGETHER)


def town_of(*hosts: str, **config: object) -> ReplicaCluster:
    definitions = tuple(StoreDef(name) for name in STORES)
    return ReplicaCluster(*hosts, definitions=definitions, config=ReplicaConfig(**config))  # type: ignore[arg-type]


def listed(place: Place, store: str, prefix: str = "", size: int = 3) -> list[str]:
    """All living keys, page by page."""
    while not place.replica.put_in_order(store, prefix, keys_max=5):
        place.town.pass_time(0.01)
    found: list[str] = []
    after = ""
    while page := place.replica.keys_under(store, prefix, after, size):
        for key in page:
            if value_of(place.replica.read(store, key)) is None:
                place.replica.nothing_alive(store, key)
            else:
                found.append(key)
        after = page[-1]
    return found


@pytest.mark.parametrize("store", STORES)
def test_the_order_is_that_of_the_names_whatever_happens(store: str) -> None:
    """Written, deleted, back again, flushed, collected, forgotten from memory, after a crash."""
    for seed in range(2):
        rng, alive = random.Random(seed), dict[str, int]()
        town = town_of("a", "b", flush_s=0.3, cache_keys_max=4)
        place = town["a"]
        for step in range(120):
            key = f"{rng.choice('xyz')}/{rng.randrange(12)}"
            if rng.random() < 0.6:
                alive[key] = step
                town[rng.choice("ab")].put(key, step, store)
            else:
                alive.pop(key, None)
                place.put(key, None, store)
            town.pass_time(rng.choice((0.01, 0.01, 0.6)))
            if step % 100 == 60:
                place.crash()
                place.start()
                town.pass_time(1)
            if step % 5 == 0:
                prefix = rng.choice(("x/", "y/", "z/", "z/1"))
                wanted = sorted(name for name in alive if name.startswith(prefix))
                assert listed(place, store, prefix) == wanted, (seed, step)
        assert listed(place, store) == sorted(alive)


def steps_of_a_page(store: str, keys: int, others: int) -> int:
    """Count the steps to read a page of ten among `keys` keys, plus `others` that have just
    changed.
    """
    town = town_of("a", flush_s=1.0)
    place = town["a"]
    for number in range(keys):
        place.put(f"k/{number:06}", number, store)
    town.pass_time(3)
    while not place.replica.put_in_order(store, "k/"):
        pass
    for number in range(others):
        place.put(f"other/{number}", number, store)
    with WorkCounter() as steps:
        page = place.replica.keys_under(store, "k/", "k/000003", 10)
    assert page == [f"k/{number:06}" for number in range(4, 14)]
    return steps.steps


@pytest.mark.parametrize("store", STORES)
def test_a_page_costs_a_page(store: str) -> None:
    steps_of_a_page(store, 150, 0)  # newer Pythons trace only part of the first call
    few, many = steps_of_a_page(store, 150, 0), steps_of_a_page(store, 2000, 300)
    assert many < 1.5 * few, (few, many)


KEYS_A_SECOND = 400
MOST_KEPT = 5 * KEYS_A_SECOND
"""Those of the last seconds: from one flush, and one look at what is everywhere, to the next."""


def kept_tombstones() -> int:
    """How many there are after some time of writing and deleting."""
    town = town_of("a", "b", flush_s=1.0, know_s=1.0)
    for second in range(10):
        for number in range(KEYS_A_SECOND):
            town["a"].put(f"{second}/{number}", 1)
            town["a"].put(f"{second}/{number}", None)
        town.pass_time(1)
    return sum(1 for _ in town["a"].replica.keys("s"))


def test_deleted_keys_go_as_fast_as_they_come() -> None:
    assert kept_tombstones() <= MOST_KEPT


def test_a_collector_with_a_fixed_pace_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Injected bug: a pass handles only one slice."""
    monkeypatch.setattr(tombstone_collector, "VAIN_KEYS_MAX", 0)
    assert kept_tombstones() > MOST_KEPT
