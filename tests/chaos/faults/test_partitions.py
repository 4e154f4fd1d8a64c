"""The shapes of network partitions, and the guarantees of each."""

from random import Random

import pytest

from quorate.chaos.faults import partitions
from quorate.chaos.faults.partitions import Pair

SIZES = ["abc", "abcd", "abcde", "abcdefg"]


def hears(hosts: str, pairs: list[Pair]) -> dict[str, set[str]]:
    """Whom each host hears, itself included."""
    return {one: {other for other in hosts if (other, one) not in pairs} for one in hosts}


@pytest.mark.parametrize("hosts", SIZES)
@pytest.mark.parametrize("seed", range(5))
def test_each_partition_shape_lets_the_right_hosts_hear_each_other(hosts: str, seed: int) -> None:
    rng, majority = Random(seed), len(hosts) // 2 + 1
    halves = hears(hosts, partitions.halves(hosts, rng, "").pairs)
    assert len({frozenset(group) for group in halves.values()}) == 2
    assert {len(group) for group in halves.values()} == {len(hosts) // 2, (len(hosts) + 1) // 2}

    ring = hears(hosts, partitions.majority_ring(hosts, rng, "").pairs)
    assert {len(group) for group in ring.values()} == {majority}
    assert all(host in group for host, group in ring.items())
    assert len({frozenset(group) for group in ring.values()}) == len(hosts)

    bridge = hears(hosts, partitions.bridge(hosts, rng, "").pairs)
    assert sum(len(group) == len(hosts) for group in bridge.values()) == 1
    assert all(len(group) < len(hosts) for group in list(bridge.values()) if group != set(hosts))

    pair = partitions.non_transitive(hosts, rng, "").pairs
    assert len(pair) == 2 and pair[0] == pair[1][::-1]

    one_way = partitions.one_way(hosts, rng, "a").pairs
    assert len(one_way) == len(hosts) - 1
    assert all("a" in pair for pair in one_way)
    assert not {pair[::-1] for pair in one_way} & set(one_way)

    around = partitions.around(["a"], hosts)
    assert len(around) == 2 * (len(hosts) - 1)
