"""A flush completes in slices, and a read between slices sees all changes."""

from pathlib import Path

import pytest

from quorate.consistency.replica.definitions import ReplicaConfig
from quorate.core.values import codec
from tests.consistency.replica.replica_tools import ReplicaCluster
from tests.consistency.replica.support import Opened, found_in

KEYS = 2 * ReplicaConfig().flush_slice_keys + 50


def in_a_flush(folder: Path) -> tuple[Opened, list[Exception | None]]:
    """A replica whose flush has settled its first slice."""
    opened = Opened(folder)
    for number in range(KEYS):
        opened.replica.put("s", f"k{number}", codec.encode_value(number))
    opened.owner.run_until(lambda: opened.hooks.seq >= opened.replica.head)
    outcomes: list[Exception | None] = []
    opened.replica.flush(outcomes.append)
    assert not outcomes
    return opened, outcomes


def test_the_tree_is_in_step_while_a_flush_runs(tmp_path: Path) -> None:
    """An exchange compares it and then believes that it has all that the other side has."""
    opened, outcomes = in_a_flush(tmp_path)
    opened.replica.settle()
    found = opened.replica.tree("s").level(0)[0]
    opened.owner.run_until(lambda: bool(outcomes))
    opened.replica.settle()
    assert outcomes == [None] and opened.replica.tree("s").level(0)[0] == found
    opened.close()


def test_a_host_that_stops_in_a_flush_keeps_what_the_flush_had_not_come_to(tmp_path: Path) -> None:
    opened, _ = in_a_flush(tmp_path)
    opened.replica.close_cleanly()
    opened.close()
    assert found_in(tmp_path) == {f"k{number}": number for number in range(KEYS)}


def test_the_pause_between_two_commits_grows_with_their_size():
    def commits_in_a_second(size_bytes):
        town = ReplicaCluster("a")
        a, update = town.places["a"], None
        for _ in range(5000):
            if update is None or a.notes.durable >= update.seq:
                update = a.put("k", bytes(size_bytes))
            town.pass_time(0.0002)
        return a.replica.writer.written

    assert 100 < commits_in_a_second(100_000) <= 126
    assert commits_in_a_second(10_000) > 200


@pytest.mark.parametrize(
    ("flush_keys", "waited_for", "paused"),
    [(50_000, False, True), (50_000, True, False), (1000, False, False)],
)
def test_a_flush_leaves_the_loop_to_other_work_unless_it_is_urgent(flush_keys, waited_for, paused):
    config = ReplicaConfig(flush_keys=flush_keys)
    town = ReplicaCluster("a", config=config)
    replica = town["a"].replica
    for number in range(3000):
        town["a"].put(f"k{number}", number)
    while replica.key_states.unsettled_keys == 3000:
        town.pass_time(config.flush_pause_s / 2)
    if waited_for:
        replica.flush(lambda error: None)
    town.pass_time(2 * config.flush_pause_s)
    assert (replica.key_states.unsettled_keys > 2500) == replica.busy == paused
    town.pass_time(1)
    assert replica.flusher.flushed_group and not replica.key_states.unsettled_keys
