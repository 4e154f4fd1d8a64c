"""Which actor a restarted replica writes under."""

from copy import deepcopy

import pytest

from quorate.consistency.replica.identity import ActorSelector
from quorate.consistency.replica.progress import ReplicationProgress
from quorate.consistency.ring.placement import Ring
from tests.consistency.replica.replica_tools import ReplicaCluster


def snapshot_of_b(town):
    """Restart b after one update, and return the images of its disk at that point."""
    town["b"].put("first", 1)
    town.pass_time()
    town["b"].crash()
    images = deepcopy(town["b"].images)
    town["b"].start()
    town.pass_time()
    return images


def roll_back_b(town, images):
    town["b"].crash()
    town["b"].images = images
    town["b"].start()
    town.pass_time()


def test_one_silent_member_is_enough_to_prevent_resuming():
    town = ReplicaCluster("a", "b", "c")
    images, actor = snapshot_of_b(town), town["b"].replica.actor
    town.part("b", "c")
    town["b"].put("only at a", 1)
    town.pass_time()
    town["b"].crash()
    town.heal()
    town.part("a", "b")
    town["b"].images = images
    town["b"].start()
    town.pass_time()
    town["b"].put("new", 2)
    town.heal()
    town.pass_time()
    assert town["b"].replica.actor != actor and town["a"].get("new") == 2
    assert sum("its own disk lost" in text for text in town["b"].notes.problems) == 1


@pytest.mark.parametrize("injected", [False, True])
def test_a_member_that_has_an_update_only_from_an_exchange_does_not_vouch(monkeypatch, injected):
    if injected:
        monkeypatch.setattr(ReplicationProgress, "saw_ahead", lambda knowledge, vector: None)
    town = ReplicaCluster("a", "b", "c")
    images, actor = snapshot_of_b(town), town["b"].replica.actor
    town.isolate("b")
    town["b"].put("key", 1)
    town["c"].replica.absorb([["s", "key", town["b"].replica.export("s", "key")]], lambda _: None)
    town.pass_time(10)
    town["c"].crash()
    town["c"].start()
    town["b"].crash()
    town.heal()
    town["b"].images = images
    town["b"].start()
    town.pass_time()
    assert (town["b"].replica.actor == actor) == injected


def test_a_member_that_the_older_copy_does_not_know_must_vouch_too():
    town = ReplicaCluster("a", "b")
    images = snapshot_of_b(town)
    town["a"].replica.on_members(["a", "b", "late"])
    town["a"].replica.on_ring(Ring.of(2, ("a", "b", "late")))
    roll_back_b(town, images)
    assert town["b"].replica.actor_selector.pending


def test_a_log_that_is_older_than_the_states_is_not_resumed(monkeypatch):
    town = ReplicaCluster("a", "b")
    images, actor = snapshot_of_b(town), town["b"].replica.actor
    town.isolate("b")
    roll_back_b(town, deepcopy(images))
    town["b"].put("under a new actor", 1)
    town.pass_time(10)
    town["b"].crash()
    town["b"].images["log"] = images["log"]
    monkeypatch.setattr(ActorSelector, "_all_vouched", lambda vouching: True)
    town["b"].start()
    assert not town["b"].replica.actor_selector.pending and town["b"].replica.actor != actor


def test_states_that_were_ahead_of_the_log_are_covered_after_a_new_actor_is_taken():
    town = ReplicaCluster("a", "b")
    town.pass_time()
    b, actor = town["b"], town["b"].replica.actor
    b.replica.log.stop()
    update = b.put("flushed, not logged", 1)
    b.replica.flush()
    town.pass_time()
    b.crash()
    town.isolate("b")
    b.start()
    b.put("new", 2)
    town.heal()
    town.pass_time()
    assert b.get("flushed, not logged") == 1
    assert all(town[name].replica.covers({actor: update.seq}) for name in "ab")
