"""Compares and joins version vectors, which map each writer to its highest sequence number."""

from collections.abc import Iterable, Mapping


def covers[K](vector: Mapping[K, int], other: Mapping[K, int]) -> bool:
    """Return whether `vector` includes every update of `other`."""
    return all(vector.get(actor, 0) >= seq for actor, seq in other.items())


def beyond[K](vector: Mapping[K, int], known: Mapping[K, int]) -> dict[K, int]:
    """Return the entries of `vector` that `known` does not cover."""
    return {actor: seq for actor, seq in vector.items() if seq > known.get(actor, 0)}


def join_into[K](target: dict[K, int], more: Mapping[K, int]) -> None:
    """Raise the entries of `target` until it covers `more`."""
    for actor, seq in more.items():
        if seq > target.get(actor, 0):
            target[actor] = seq


def meet[K](vectors: Iterable[Mapping[K, int]]) -> dict[K, int]:
    """Return the pointwise minimum, or {} if there are no vectors."""
    rest = iter(vectors)
    found = dict(next(rest, dict[K, int]()))
    for vector in rest:
        found = {actor: min(seq, vector[actor]) for actor, seq in found.items() if actor in vector}
    return found
