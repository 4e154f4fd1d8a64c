"""A member returns the agent state that the requester lacks, including that of a large set."""

from typing import Any

import pytest

from quorate.consistency.replica.definitions import StoreDef
from quorate.core.values import codec
from quorate.hosts.agents.state import recovery_rpc
from quorate.hosts.agents.state.keys import STORE
from tests.consistency.replica.replica_tools import ReplicaCluster

SCOPE = "agent/1"
ELEMENTS = [f"element {number} " + "x" * 100 for number in range(100)]


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recovery_rpc, "PAGE_BYTES_MAX", 2_000)


def add(town: ReplicaCluster, elements: list[str]) -> None:
    for element in elements:
        town["a"].replica.operate(STORE, f"{SCOPE}/tags", "or_set", "add", [element])


def transfer_pages(town: ReplicaCluster) -> list[int]:
    """Ask host a for what host b lacks, and join it there: the bytes of each page."""
    a, b = town["a"].replica, town["b"].replica
    after: str | None = ""
    sizes: list[int] = []
    vector = dict(b.applied)
    while after is not None:
        rows, after, _ = recovery_rpc.page(a, SCOPE, after, vector, bytes_max=2_000)
        sizes.append(len(codec.dumps(rows)))
        entries: list[list[Any]] = [[STORE, key, wire] for key, wire in rows]
        b.absorb(entries, lambda _: None)
    town.pass_time(0.1)
    return sizes


def test_a_large_set_is_sent_in_pages_of_only_new_elements() -> None:
    town = ReplicaCluster("a", "b", definitions=(StoreDef(STORE),))
    town.pass_time(0.1)
    town.part("a", "b")
    add(town, ELEMENTS)
    town["a"].put(f"{SCOPE}/zero", 0, store=STORE)
    town.pass_time(0.1)
    sizes = transfer_pages(town)
    assert len(sizes) > 4 and max(sizes) < 2_600
    assert set(town["b"].get(f"{SCOPE}/tags", STORE)) == {*ELEMENTS}
    assert town["b"].get(f"{SCOPE}/zero", STORE) == 0
    town.heal()
    town.pass_time(1)
    town.part("a", "b")
    add(town, ["the last one"])
    town.pass_time(0.1)
    sizes = transfer_pages(town)
    assert len(sizes) == 1 and sizes[0] < 400
    assert "the last one" in town["b"].get(f"{SCOPE}/tags", STORE)
