"""An exchange does a bounded amount of work in each turn of the loop, and in all about as much as
there is data. Work is counted, not timed."""

from collections import Counter
from itertools import product

import pytest

from quorate.consistency.merkle import hashing, responder, transfer, tree
from quorate.consistency.merkle.tree import BucketTree
from quorate.consistency.replica.definitions import StoreDef
from quorate.consistency.replica.key_states import StoreStates
from tests.consistency.merkle.support import Split

pytestmark = pytest.mark.slow

TURN_MAX = {"scans": 1100, "bytes": 6 << 20, "loads": 3000, "settled": 1100, "hashes": 25_000}
SHAPES = {
    "few keys": (1, 300, 10),
    "many keys": (1, 4000, 10),
    "large values": (1, 60, 300_000),
    "many stores": (20, 150, 10),
}
"""Stores, keys in each, bytes in each value."""


def count_work(monkeypatch):
    work = Counter()

    def counted(owner, name, cost):
        plain = getattr(owner, name)

        def wrapper(*args):
            result = plain(*args)
            work.update(cost(result, *args))
            return result

        monkeypatch.setattr(owner, name, wrapper)

    counted(StoreStates, "bucket", lambda rows, *_: {"scans": 1, "bytes": rows.size_bytes})
    counted(StoreStates, "load", lambda *_: {"loads": 1})
    counted(StoreStates, "settle", lambda _, __, keys, *___: {"settled": len(keys)})
    counted(tree, "_node", lambda *_: {"hashes": 1})
    return work


def exchange(monkeypatch, shape, writers):
    """Return the most work of one turn, and all work. `a` asks; `writers` have written the keys."""
    stores, keys, size = SHAPES[shape]
    names = [f"s{number}" for number in range(stores)]
    split = Split(tuple(StoreDef(name) for name in names))
    town = split.town
    town.part("a", "b")
    for host in writers:
        for name in names:
            for number in range(keys):
                town[host].put(f"k{number}", host.encode() * size, name)
                if number * size % 900_000 == 0:
                    town.pass_time(0.01)
        town.pass_time(0.05)
    work, most, total, reports = count_work(monkeypatch), Counter(), Counter(), []

    def end_of_turn():
        total.update(work)
        most.update(work - most)
        work.clear()
        return bool(reports)

    assert split.exchanges["a"].start("b", names, range(256), reports.append)
    town.queue.run_until(town.queue.now + 100, end_of_turn)
    assert reports[0].complete
    for host in "ab":
        town[host].replica.settle()
    for name in names:
        assert (
            town["a"].replica.tree(name).level(0)[0]
            == town["b"].replica.tree(name).level(0)[0]
            != 0
        )
    return most, total


def over_the_limit(most):
    return {name for name, limit in TURN_MAX.items() if most[name] > limit}


@pytest.mark.heavy_combinations
@pytest.mark.parametrize(
    ("shape", "writers"),
    [*product(SHAPES, "ab"), ("few keys", "ab"), ("large values", "ab")],
)
def test_each_turn_is_short_and_the_total_follows_the_data(shape, writers, monkeypatch):
    most, total = exchange(monkeypatch, shape, writers)
    stores, keys, _ = SHAPES[shape]
    assert not over_the_limit(most), most
    passes = 16 if writers == "ab" else 3
    assert total["scans"] <= passes * stores * keys, total
    assert total["loads"] <= 20 * stores * keys, total


def scan_empty_buckets(patch):
    patch.setattr(BucketTree, "bucket", lambda *_: 1)
    patch.setattr(BucketTree, "used_buckets", lambda _, p: range(p * 256, p * 256 + 256))


def unlimited(name, *modules):
    return lambda patch: [patch.setattr(module, name, 1 << 40) for module in modules]


@pytest.mark.parametrize(
    ("bug", "shape", "writers", "kind"),
    [
        (scan_empty_buckets, "few keys", "a", "scans"),
        (unlimited("STATES_MAX_KEYS", transfer), "many keys", "a", "loads"),
        (unlimited("SCANNED_BYTES_MAX", transfer, responder), "large values", "ab", "bytes"),
        (unlimited("SETTLED_MAX_KEYS", hashing), "many keys", "b", "settled"),
        (unlimited("HASHED_MAX_PAGES", hashing), "many stores", "b", "hashes"),
    ],
)
def test_an_injected_bug_makes_a_turn_long(bug, shape, writers, kind, monkeypatch):
    bug(monkeypatch)
    assert kind in over_the_limit(exchange(monkeypatch, shape, writers)[0])
