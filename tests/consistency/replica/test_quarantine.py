"""A value that a host cannot decode is not lost, and affects neither its links nor other values.

Two hosts of a later version know a type of value that host c does not.
"""

from collections.abc import Iterator

import pytest

from quorate.consistency.crdt.base import BY_CODE, BY_KIND
from quorate.consistency.crdt.sets import OrSet
from quorate.core.errors import Unreadable, UsageError
from tests.consistency.replica.replica_tools import ReplicaCluster

KIND, CODE = "later_set", 4711


class LaterSet(OrSet):
    """As a later version may have it."""

    kind = KIND
    code = CODE


def known(*, to_all: bool) -> None:
    """Whether the current reader knows the type. All hosts share one process."""
    for table, name in ((BY_KIND, KIND), (BY_CODE, CODE)):
        if to_all:
            table[name] = LaterSet  # type: ignore[index]
        else:
            table.pop(name, None)  # type: ignore[call-overload]


known(to_all=False)  # a class is known from its definition on, to every test of this process


@pytest.fixture(autouse=True)
def _forgotten() -> Iterator[None]:
    known(to_all=False)
    yield
    known(to_all=False)


def add(town: ReplicaCluster, host: str, item: str) -> None:
    known(to_all=True)
    town[host].replica.operate("s", "new", KIND, "add", [item])
    known(to_all=False)


def test_an_update_of_a_later_version_is_quarantined_reported_on_both_sides_and_read_later() -> (
    None
):
    town = ReplicaCluster("a", "b")
    town.pass_time(0.1)
    town["a"].put("before", 1)
    add(town, "a", "x")
    town["a"].put("after", 2)
    town.pass_time(1.0)
    assert (town["b"].get("before"), town["b"].get("new"), town["b"].get("after")) == (1, None, 2)
    assert town["b"].replica.applied[town["a"].replica.actor] == 3
    for host in "ab":
        (text,) = town[host].notes.problems
        assert "store 's', key 'new'" in text
        assert "no CRDT has the code 4711" in text

    add(town, "a", "y")
    town["b"].crash()
    town["b"].start()
    town.pass_time(5.0)
    assert town["b"].get("new") is None, "it still does not know"
    assert "key 'new'" in town["b"].notes.problems[0]
    with pytest.raises(Unreadable, match="quarantined"):
        town["b"].replica.quarantine.check("s", "new")

    town["a"].crash()  # and never comes back: what b acknowledged is all there is
    town["b"].crash()
    known(to_all=True)
    town["b"].start()
    assert town["b"].get("new") == ["x", "y"]
    town.pass_time(5.0)
    assert town["b"].replica.quarantine.rows == {}
    town["b"].crash()
    town["b"].start()
    assert town["b"].get("new") == ["x", "y"]


def test_an_exchange_quarantines_only_the_unreadable_state() -> None:
    town = ReplicaCluster("a", "b")
    town.pass_time(0.1)
    town.part("a", "b")
    known(to_all=True)
    for number in range(20):
        town["a"].replica.operate("s", "new", KIND, "add", [number])
    town["a"].put("beside", 1)
    done: list[int] = []
    for round_ in range(20):
        town["a"].replica.operate("s", "new", KIND, "remove", [round_])
        rows = [["s", key, town["a"].replica.export("s", key)] for key in ("new", "beside")]
        known(to_all=False)
        town["b"].replica.absorb(rows, lambda result: done.append(result.changed))
        known(to_all=True)
    town.pass_time(1.0)
    assert done == [1] + 19 * [0]
    assert town["b"].get("beside") == 1
    assert len(town["b"].replica.quarantine.rows["s", "new"]) == 8, "the newest hold the older ones"
    town["b"].crash()
    town["b"].start()
    assert town["b"].get("new") == []
    assert town["b"].replica.read("s", "new") is not None


def test_a_quarantined_state_is_never_reported_as_collected() -> None:
    """After it had collected a tombstone, a host takes what is not there for deleted."""
    town = ReplicaCluster("a", "b")
    town.pass_time(0.1)
    add(town, "a", "x")
    town["a"].put("old", 1)
    town.pass_time(0.1)
    town["a"].put("old", None)
    town.pass_time(60.0)
    assert town["b"].replica.merger.collected, "a tombstone was collected"
    known(to_all=True)
    state = town["a"].replica.read("s", "new")
    assert state is not None
    assert not town["b"].replica.merger.is_dead("s", "new", state)


def test_a_malformed_state_is_refused() -> None:
    town = ReplicaCluster("a", "b")
    with pytest.raises(UsageError):
        town["b"].replica.absorb([["s", "k"]], lambda result: None)
