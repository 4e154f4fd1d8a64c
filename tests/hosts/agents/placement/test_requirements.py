"""The arguments of `start`: mistakes are reported at once, and plain values round-trip."""

from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.values import codec
from quorate.hosts.agents.placement.requirements import Requirements, demand
from tests.hosts.agents.placement.scenes import demands

pytestmark = pytest.mark.slow

MISTAKES: list[tuple[dict[str, Any], str]] = [
    ({"hints": {"naer": "x"}}, "did you mean 'near'"),
    ({"hints": {"zone": "x"}}, "valid names are host, near, avoid, spread"),
    ({"hints": {"near": 7}}, "must be a name"),
    ({"hints": {"near": ""}}, "must be a name"),
    ({"hints": {"avoid": [3]}}, "must be a name"),
    ({"hints": ["near"]}, "must be a map"),
    ({"resources": {"memory_mb": -1}}, "must be 0 or more"),
    ({"resources": {"memory_mb": "much"}}, "must be a number"),
    ({"resources": {"memory_mb": True}}, "must be a number"),
    ({"resources": {"cpu": float("nan")}}, "must be 0 or more"),
    ({"resources": {"cpu": float("inf")}}, "must be 0 or more"),
    ({"resources": {"": 1}}, "not a name"),
    ({"resources": [1]}, "must be a map"),
    ({"needs": {"gpu": 1}}, "must be a string of at most"),
    ({"needs": {5: "a"}}, "not a name"),
    ({"needs": "gpu"}, "must be a map"),
]


@pytest.mark.parametrize(("given", "said"), MISTAKES)
def test_invalid_requirements_are_refused_at_once(given: dict[str, Any], said: str) -> None:
    with pytest.raises(UsageError, match=said):
        demand("shop", **given)


@pytest.mark.parametrize(
    "given",
    [
        {"resources": {f"r{at}": 1 for at in range(17)}},
        {"needs": {f"l{at}": "x" for at in range(17)}},
        {"hints": {"avoid": [f"h{at}" for at in range(65)]}},
    ],
)
def test_there_is_an_end_to_wishes(given: dict[str, Any]) -> None:
    with pytest.raises(LimitExceeded):
        demand("shop", **given)


def test_agents_and_hosts_are_given_by_name_or_as_they_are() -> None:
    proxy, machine = SimpleNamespace(name="friend"), SimpleNamespace(id="h1")
    made = demand("shop", hints={"near": proxy, "host": machine, "avoid": ["h2", proxy]})
    assert (made.near, made.host, made.avoid) == ("friend", "h1", ("friend", "h2"))


def test_one_name_to_avoid_needs_no_list() -> None:
    assert demand("shop", hints={"avoid": "h1"}).avoid == ("h1",)


def test_the_quota_of_the_class_holds_unless_the_agent_has_its_own() -> None:
    assert demand("shop", memory_mb=100).resources == (("memory_mb", 100),)
    own = demand("shop", memory_mb=100, resources={"memory_mb": 300})
    assert own.resources == (("memory_mb", 300),)
    none = demand("shop", memory_mb=100, resources={"memory_mb": 0})
    assert none.resources == ()


def test_one_slot_is_what_every_agent_takes_and_is_not_written_down() -> None:
    assert demand("shop", resources={"slots": 1}).resources == ()
    assert demand("shop", resources={"slots": 0}).resources == (("slots", 0),)


@given(demands())
def test_requirements_are_stored_in_the_spec(what: Requirements) -> None:
    travelled = codec.decode_value(codec.encode_value(what.to_plain()))
    assert Requirements.from_plain(travelled) == what


def test_fields_of_a_newer_version_are_ignored() -> None:
    plain = {"kind": "shop", "version": 1, "hints": {"near": "x", "moon": "full"}, "tide": 3}
    assert Requirements.from_plain(plain) == demand("shop", hints={"near": "x"})


@pytest.mark.parametrize("plain", [7, ["shop"], {"kind": 3}, {"kind": "a", "version": "new"}])
def test_malformed_stored_requirements_are_refused(plain: Any) -> None:
    with pytest.raises(UsageError):
        Requirements.from_plain(plain)
