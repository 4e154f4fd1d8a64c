"""States too long for one message: in parts, resumed, and between hosts of two versions."""

from typing import Any

import pytest

from quorate.consistency.merkle.exchange import ExchangeConfig
from quorate.consistency.merkle.initiator import Report
from quorate.consistency.replica.definitions import StoreDef
from quorate.core.values import codec
from tests.consistency.merkle.support import Split

SMALL = ExchangeConfig(part_bytes=2_000)
ELEMENTS = [f"element {number} " + "x" * 100 for number in range(200)]


def fill(split: Split, host: str, elements: list[str], key: str = "tags") -> None:
    for element in elements:
        split.operate(host, key, "or_set", "add", element)


def apart(**options: Any) -> Split:
    split = Split(config=SMALL, **options)
    split.town.pass_time(0.1)
    split.town.part("a", "b")
    return split


def element_set(split: Split, host: str, key: str = "tags") -> set[str]:
    return set(split.town[host].get(key) or ())


@pytest.mark.parametrize("owner", ["a", "b"])
def test_a_large_set_is_repaired_in_short_messages(owner: str) -> None:
    split = apart()
    fill(split, owner, ELEMENTS)
    split.operate(owner, "count", "pn_counter", "increment", 5)
    reports: list[Report] = []
    assert split.exchanges["a"].start("b", ["s"], range(256), reports.append)
    lengths: set[int] = set()
    while not reports:
        split.town.pass_time(0.0005)
        lengths |= {len(element_set(split, host)) for host in "ab"}
    assert reports[0].complete, reports[0].why
    assert lengths == {0, len(ELEMENTS)}, "all of it or nothing is shown"
    assert split.network.longest < 3_500 < len(codec.dumps(ELEMENTS))
    assert len(split.town.digests()) == 1


def test_both_sides_changed_a_large_set_and_only_that_travels() -> None:
    split = apart()
    fill(split, "a", ELEMENTS)
    assert split.sync().complete
    before = split.network.bytes["ae"]
    split.operate("a", "tags", "or_set", "remove", ELEMENTS[3])
    split.operate("a", "tags", "or_set", "add", "new at a")
    split.operate("b", "tags", "or_set", "remove", ELEMENTS[150])
    split.operate("b", "tags", "or_set", "add", "new at b")
    split.operate("b", "tags", "or_set", "add", ELEMENTS[3])
    assert split.sync().complete
    expected = {*ELEMENTS, "new at a", "new at b"} - {ELEMENTS[150]}
    assert element_set(split, "a") == element_set(split, "b") == expected
    assert len(split.town.digests()) == 1
    assert split.network.bytes["ae"] - before < 4_500


@pytest.mark.parametrize("wait_s", [0.1, 5.0])
def test_an_exchange_that_broke_off_goes_on_where_it_was(wait_s: float) -> None:
    """What had come is kept for the next one, and shown if there is none for a while."""
    split = apart()
    fill(split, "b", ELEMENTS)
    reports: list[Report] = []
    assert split.exchanges["a"].start("b", ["s"], range(256), reports.append)
    whole = len(codec.dumps(ELEMENTS))
    while split.network.bytes["ae"] < 0.95 * whole:
        split.town.pass_time(0.0001)
    split.exchanges["a"].on_peer("b", False)
    assert not reports[0].complete
    assert not element_set(split, "a"), "all of it or nothing"
    split.town.pass_time(wait_s)
    assert bool(element_set(split, "a")) == (wait_s > 3)
    before = split.network.bytes["ae"]
    assert split.sync().complete
    assert element_set(split, "a") == {*ELEMENTS}
    assert split.network.bytes["ae"] - before < 0.6 * whole


def test_many_siblings_travel_by_their_writers() -> None:
    split = apart(definitions=(StoreDef("s", "siblings"),))
    split.town["a"].put("k", "a" * 1_500)
    split.town["b"].put("k", "b" * 1_500)
    assert split.sync().complete
    assert split.sync().rounds == 2
    for host in ("a", "b"):
        assert sorted(split.town[host].get("k")) == ["a" * 1_500, "b" * 1_500]
    split.town["a"].put("k", "one")
    assert split.sync().complete
    assert split.town["b"].get("k") == "one"
