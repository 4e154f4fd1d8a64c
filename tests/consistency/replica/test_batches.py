"""The fast paths of a batch give the same messages and states as the general ones."""

from contextlib import suppress
from random import Random

import pytest

from quorate.chaos.selftest.mutants.stores import applies_one_by_one
from quorate.consistency.crdt.counters import PnCounter
from quorate.consistency.replica import local_writes
from quorate.consistency.replica.definitions import ReplicaConfig, StoreDef
from quorate.consistency.replica.merge import StateMerger
from quorate.core.errors import WrongType
from tests.consistency.replica.replica_tools import ReplicaCluster

pytestmark = pytest.mark.slow


def history(seed: int) -> list[object]:
    """Run random updates with conflicts, deletions and collections, and return all outcomes."""
    rng, changes = Random(seed), []
    stores = (StoreDef("s"), StoreDef("t", "siblings"))
    config = ReplicaConfig(flush_s=0.3, cache_keys_max=rng.choice((2, 100)))
    town = ReplicaCluster("a", "b", "c", definitions=stores, config=config)
    for place in town.places.values():
        place.replica.merger.on_change = tell = lambda *change: changes.append(change)
        place.replica.merger.observer = lambda store, tell=tell: tell
    for _ in range(300):
        place, store, key = town[rng.choice("abc")], rng.choice("sst"), rng.choice("klm")
        op, amount = rng.choice(("increment", "increment", "decrement")), rng.randrange(5)
        with suppress(WrongType):
            if (dice := rng.random()) < 0.4:
                place.put(key, amount or None, store)
            elif dice < 0.9:
                for _ in range(rng.choice((1, 1, 3))):
                    place.replica.operate(store, key + "+", "pn_counter", op, [amount])
            else:
                place.put(key + "+", None, store)
        town.pass_time(rng.choice((0, 0, 0, 0.001, 0.05, 0.6)))
    town.pass_time(2)
    states = [
        (place.replica.export(store, key), place.replica.conflicts(store))
        for place in town.places.values()
        for store in "st"
        for key in ("k", "l", "m", "k+", "l+", "m+")
    ]
    assert len(town.digests()) == len(town.digests("t")) == 1
    return [states, changes, town.sent]


def general_history(seed: int) -> list[object]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(StateMerger, "apply_all", applies_one_by_one)
        patch.setattr(PnCounter, "operate_briefly", lambda *args: None)
        patch.setattr(PnCounter, "merge_wire", lambda *args: None)
        return history(seed)


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", range(4))
def test_random_histories_come_to_the_same(seed: int) -> None:
    assert history(seed) == general_history(seed)


def test_a_delta_that_is_not_subsumed_must_be_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = general_history(0)
    monkeypatch.setattr(local_writes, "_both", lambda earlier, later: earlier)
    with pytest.raises(AssertionError):
        assert history(0) == expected
