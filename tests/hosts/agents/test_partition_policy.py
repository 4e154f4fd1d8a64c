"""How agents behave on the minority side of a network partition."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from quorate.hosts.agents.api.agents import PARTITIONS
from quorate.hosts.agents.partition import policy as policies

HOSTS = st.sets(st.sampled_from("abcdefg"), min_size=1)


def test_the_table_of_policies() -> None:
    table = {p: (policies.goes_on(p), policies.may_write(p)) for p in PARTITIONS}
    assert table == {
        "pause_minority": (False, False),
        "degraded": (True, False),
        "split_brain": (True, True),
    }


def test_an_agent_may_have_a_policy_of_its_own() -> None:
    assert policies.policy_of("", "degraded") == "degraded"
    assert policies.policy_of("split_brain", "degraded") == "split_brain"


@given(st.text(min_size=1), st.sampled_from("abcdefg"), HOSTS)
def test_all_hosts_of_a_part_agree_on_one(name: str, bound_to: str, part: set[str]) -> None:
    chosen = policies.stand_in(name, bound_to, part)
    assert chosen in part
    assert chosen == policies.stand_in(name, bound_to, sorted(part, reverse=True))
    if bound_to in part:
        assert chosen == bound_to


def test_there_is_no_stand_in_if_no_host_qualifies() -> None:
    assert policies.stand_in("cart", "a", []) is None
