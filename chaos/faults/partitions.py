"""The shapes of network partitions, for real and simulated links alike.

Stored seeds depend on the random draws of each shape, so those must not change.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import permutations
from random import Random
from typing import NamedTuple

Pair = tuple[str, str]
"""A link, as (sender, receiver). The sender opens the connection."""


class Partition(NamedTuple):
    """The links that a fault affects, and their description in a transcript."""

    pairs: list[Pair]
    text: str


Shape = Callable[[Sequence[str], Random, str], Partition]
"""Draws a partition of the hosts. The last argument is the fault's target, if it has one."""


def between(ones: Iterable[str], others: Collection[str]) -> list[Pair]:
    """Return the links between two groups, in both directions."""
    return [pair for a in ones for b in others for pair in ((a, b), (b, a))]


def around(side: Collection[str], hosts: Iterable[str]) -> list[Pair]:
    """Return the links between the hosts in `side` and all others, in both directions."""
    return between(side, [host for host in hosts if host not in side])


def _shuffled(hosts: Sequence[str], rng: Random) -> list[str]:
    order = list(hosts)
    rng.shuffle(order)
    return order


def _split(side: Sequence[str], hosts: Sequence[str], shape: str, detail: str = "") -> Partition:
    return Partition(around(side, hosts), f"{shape} {'+'.join(sorted(side))}{detail}")


def isolate(hosts: Sequence[str], rng: Random, target: str) -> Partition:
    """Separate the target from all other hosts."""
    return _split([target], hosts, "isolate")


def halves(hosts: Sequence[str], rng: Random, target: str) -> Partition:
    """Split the hosts into two groups. The smaller one is the largest possible minority."""
    order = _shuffled(hosts, rng)
    return _split(order[: len(order) // 2], order, "halves")


def any_split(hosts: Sequence[str], rng: Random, target: str) -> Partition:
    """Split the hosts into two groups of any size."""
    return _split(rng.sample(hosts, rng.randint(1, len(hosts) - 1)), hosts, "halves")


def bridge(hosts: Sequence[str], rng: Random, target: str) -> Partition:
    """Split the hosts into two groups, except for one host that stays connected to all."""
    order = _shuffled(hosts, rng)
    middle = len(order) // 2
    over = order.pop(middle)
    return _split(order[:middle], order, "bridge", f" over {over}")


def majority_ring(hosts: Sequence[str], rng: Random, target: str) -> Partition:
    """Let each host hear only its neighbours on a ring, as in Jepsen's "majorities ring".

    Every host hears a different majority. With three hosts, each hears one other host.
    """
    ring = _shuffled(hosts, rng)
    size, majority = len(ring), len(ring) // 2 + 1
    before = (majority - 1) // 2
    pairs: list[Pair] = []
    for number, listener in enumerate(ring):
        heard = {ring[(number - before + step) % size] for step in range(majority)}
        pairs += [(sender, listener) for sender in ring if sender not in heard]
    return Partition(pairs, f"ring {'-'.join(ring)}")


def pair_of(one: str, other: str) -> Partition:
    """Disconnect two hosts from each other, but not from the rest."""
    return Partition(between([one], [other]), f"cut {one}-{other}")


def non_transitive(hosts: Sequence[str], rng: Random, target: str) -> Partition:
    """Disconnect any two hosts from each other."""
    return pair_of(*_shuffled(hosts, rng)[:2])


def one_peer(hosts: Sequence[str], rng: Random, target: str) -> Partition:
    """Disconnect the target from one other host."""
    return pair_of(target, rng.choice([host for host in hosts if host != target]))


def one_way(hosts: Sequence[str], rng: Random, target: str) -> Partition:
    """Drop either all messages from the target, or all messages to it."""
    is_silent = rng.random() < 0.5
    others = [host for host in hosts if host != target]
    pairs = [(target, other) if is_silent else (other, target) for other in others]
    return Partition(pairs, f"one way {'from' if is_silent else 'to'} {target}")


def all_links(hosts: Sequence[str], rng: Random, target: str) -> Partition:
    """Affect every link."""
    return Partition(list(permutations(hosts, 2)), "all links")
