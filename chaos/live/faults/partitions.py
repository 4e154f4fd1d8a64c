"""The shapes of network partitions.

Each function returns the (sender, receiver) pairs whose messages are to be dropped.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from quorate.chaos.live.cluster.links import Pair


def shuffled(hosts: Sequence[str], rng: Random) -> list[str]:
    found = list(hosts)
    rng.shuffle(found)
    return found


def between(ones: Sequence[str], others: Sequence[str]) -> list[Pair]:
    """Return the links between two groups, in both directions."""
    return [pair for a in ones for b in others for pair in ((a, b), (b, a))]


def around(host: str, hosts: Sequence[str]) -> list[Pair]:
    """Return all links from and to one host."""
    return between([host], [other for other in hosts if other != host])


def halves(hosts: Sequence[str], rng: Random) -> list[Pair]:
    """Split the hosts into two groups. The smaller one is the largest possible minority."""
    mixed = shuffled(hosts, rng)
    middle = len(mixed) // 2
    return between(mixed[:middle], mixed[middle:])


def majority_ring(hosts: Sequence[str], rng: Random) -> list[Pair]:
    """Let each host hear only its neighbours on a ring, as in Jepsen's "majorities ring".

    Every host hears a different majority. With three hosts, each hears one other host.
    """
    ring = shuffled(hosts, rng)
    size, majority = len(ring), len(ring) // 2 + 1
    before = (majority - 1) // 2
    pairs: list[Pair] = []
    for number, listener in enumerate(ring):
        heard = {ring[(number - before + step) % size] for step in range(majority)}
        pairs += [(sender, listener) for sender in ring if sender not in heard]
    return pairs


def bridge(hosts: Sequence[str], rng: Random) -> list[Pair]:
    """Split the hosts into two groups, except for one host that stays connected to all."""
    mixed = shuffled(hosts, rng)[1:]
    middle = len(mixed) // 2
    return between(mixed[:middle], mixed[middle:])


def non_transitive(hosts: Sequence[str], rng: Random) -> list[Pair]:
    """Disconnect two hosts from each other, but not from the rest."""
    return between(*([one] for one in shuffled(hosts, rng)[:2]))


def one_way(host: str, hosts: Sequence[str], rng: Random) -> list[Pair]:
    """Drop either all messages from one host, or all messages to it."""
    silent = rng.random() < 0.5
    others = [other for other in hosts if other != host]
    return [(host, other) if silent else (other, host) for other in others]
