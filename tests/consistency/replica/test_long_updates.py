"""Updates too long for one message are logged and pushed in parts, and applied atomically."""

from dataclasses import replace
from typing import Any

import pytest

from quorate.consistency.replica.definitions import ReplicaConfig
from quorate.core.values import codec
from tests.consistency.replica.replica_tools import ReplicaCluster

SMALL = ReplicaConfig(
    batch_bytes_max=2_000, part_bytes=500, push_bytes_max=600, push_window_bytes=1_500
)
TEXT = [f"word {number} " + "x" * 100 for number in range(60)]


def insert(town: ReplicaCluster, host: str, items: list[str], key: str = "text") -> Any:
    return town[host].replica.operate("s", key, "sequence", "insert", [0, items])


def pushed_bytes(town: ReplicaCluster, source: str, target: str) -> int:
    return sum(
        len(body)
        for s, t, parts in town.sent
        if (s, t, parts["k"]) == (source, target, "push")
        for body in parts["b"]
    )


def test_a_long_insert_travels_in_short_messages_and_appears_at_once() -> None:
    town = ReplicaCluster("a", "b", "c", config=SMALL)
    town.pass_time(0.1)
    update = insert(town, "a", TEXT)
    town["a"].put("next", 1)
    seen: list[list[str]] = []
    for _ in range(2_000):
        town.pass_time(0.0005)
        seen.append(town["b"].get("text") or [])
        if town["c"].get("next"):
            break
    assert town["b"].get("text") == town["c"].get("text") == TEXT
    assert {len(items) for items in seen} == {0, len(TEXT)}
    longest = max(len(codec.dumps(parts)) for _, _, parts in town.sent)
    assert longest < 1_200 < len(codec.dumps(TEXT))
    town.pass_time(1)
    assert town["a"].notes.held == {"b": update.seq + 1, "c": update.seq + 1}
    assert len(town.digests()) == 1


def test_chunks_received_before_a_link_broke_are_not_resent() -> None:
    town = ReplicaCluster("a", "b", config=SMALL)
    town.pass_time(0.1)
    insert(town, "a", TEXT)
    town.pass_time(0.0001)
    whole = town["a"].replica.log.own_bytes
    while pushed_bytes(town, "a", "b") < 0.7 * whole:
        town.pass_time(0.0005)
    town.pass_time(0.0012)
    town.part("a", "b")
    assert pushed_bytes(town, "a", "b") < whole and town["b"].get("text") is None
    town.pass_time(5)
    town.heal()
    town.pass_time(1)
    assert town["b"].get("text") == TEXT
    assert pushed_bytes(town, "a", "b") < whole + 2 * SMALL.push_window_bytes


@pytest.mark.parametrize("crashes", ["a", "b"])
def test_a_crash_in_the_middle_costs_a_new_beginning_and_nothing_else(crashes: str) -> None:
    town = ReplicaCluster("a", "b", config=SMALL)
    town.pass_time(0.1)
    insert(town, "a", TEXT)
    while pushed_bytes(town, "a", "b") < 3_000:
        town.pass_time(0.0005)
    town[crashes].crash()
    assert crashes == "b" or town["b"].get("text") is None
    town.pass_time(1)
    town[crashes].start()
    town.pass_time(1)
    assert town["a"].get("text") == town["b"].get("text") == TEXT


def test_many_parts_are_shown_as_they_come_when_they_would_take_too_much_memory() -> None:
    """This is how a host of an older version, which does not support parts, behaves."""
    town = ReplicaCluster("a", "b", config=replace(SMALL, parts_bytes_max=1_500))
    town.pass_time(0.1)
    insert(town, "a", TEXT)
    lengths: set[int] = set()
    for _ in range(400):
        town.pass_time(0.0005)
        lengths.add(len(town["b"].get("text") or []))
    assert town["b"].get("text") == TEXT and len(lengths) > 2


def test_updates_of_one_turn_are_one_batch_however_long_they_are() -> None:
    town = ReplicaCluster("a", "b", config=SMALL)
    town.pass_time(0.1)
    replica = town["a"].replica
    replica.admit(3, 10_000)
    for key in ("one", "two"):
        insert(town, "a", TEXT, key)
    town["a"].put("mark", 1)
    town.pass_time(0.1)
    assert town["b"].get("one") == town["b"].get("two") == TEXT
    bodies = [body for _, _, parts in town.sent if parts["k"] == "push" for body in parts["b"]]
    assert len(bodies) == 1


def test_a_record_of_an_older_log_that_no_message_holds_is_a_gap() -> None:
    """What an earlier version logged whole goes by comparing states, and holds nothing up."""
    old = ReplicaConfig(push_longest_bytes=3_000)
    town = ReplicaCluster("a", "b", config=old)
    town.pass_time(0.1)
    insert(town, "a", TEXT)
    town.pass_time(0.1)
    a, b = town["a"].replica, town["b"].replica
    assert town["b"].notes.gaps and a.unpushed("b")
    done: list[int] = []
    b.absorb([["s", "text", a.export("s", "text")]], lambda _: done.append(1))
    b.advance({a.actor: a.durable}, lambda: done.append(2))
    town["a"].put("next", 1)
    town.pass_time(3)
    assert town["b"].get("next") == 1 and not a.unpushed("b")
