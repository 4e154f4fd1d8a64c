"""How agents behave on the minority side of a network partition."""

from hypothesis import given
from hypothesis import strategies as st

from quorate.hosts.agents.partition import policy as policies

HOSTS = st.sets(st.sampled_from("abcdefg"), min_size=1)


@given(st.text(min_size=1), st.sampled_from("abcdefg"), HOSTS)
def test_all_hosts_of_a_part_agree_on_one(name: str, bound_to: str, part: set[str]) -> None:
    chosen = policies.stand_in(name, bound_to, part)
    assert chosen in part
    assert chosen == policies.stand_in(name, bound_to, sorted(part, reverse=True))
    if bound_to in part:
        assert chosen == bound_to


def test_there_is_no_stand_in_if_no_host_qualifies() -> None:
    assert policies.stand_in("cart", "a", []) is None
