"""Builds the report of a healed partition: which keys diverged, and how each was resolved.

A report opens when a peer becomes reachable again. It closes when both sides have everything that
either had accepted by then. Its contents come only from the conflict feed, merges and anti-entropy
exchanges. Beyond its size limits it keeps counting, so a truncated report is recognizable. This
module does no I/O.
"""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from itertools import islice
from typing import Any, Literal, NamedTuple

from quorate.consistency.merkle import initiator

Outcome = Literal["running", "complete", "interrupted"]
VERSIONS_SHOWN_MAX = 16
OVERWRITTEN = "overwritten"
"""The reason when no conflict was seen, because the losing versions were already overwritten."""


class Version(NamedTuple):
    """One of the concurrent values of a key."""

    host: str
    actor: int
    seq: int
    at_ms: int
    """The wall-clock part of its stamp."""
    value: Any


class Diverged(NamedTuple):
    """One key that was written on both sides."""

    store: str
    key: str
    resolver: str
    """"lww", "siblings", "merge", or "crdt" followed by the CRDT's kind."""
    reason: str
    winner: Version | None
    """None if all siblings were kept or the values were merged."""
    losers: tuple[Version, ...]

    def to_json(self) -> dict[str, Any]:
        return {
            **self._asdict(),
            "winner": self.winner and self.winner._asdict(),
            "losers": [loser._asdict() for loser in self.losers],
        }


@dataclass(eq=False, repr=False)
class Reconciliation:
    """One reconciliation report. `peers` are the hosts that became reachable again."""

    number: int
    host: str
    peers: tuple[str, ...]
    _: KW_ONLY
    apart_s: float
    healed_at: float
    began_at: float
    """When the report opened, by the monotonic clock."""
    keys_max: int

    def __post_init__(self) -> None:
        self.outcome: Outcome = "running"
        self.keys_not_looked_at = 0
        """Changed keys that were dropped unexamined because there were too many."""
        self.why = ""
        self._diverged: dict[tuple[str, str], Diverged] = {}
        self.diverged_keys = 0
        self._took_s: float | None = None
        self._pending = set(self.peers)
        names = ("keys_sent", "keys_received", "exchanges", "bytes_sent", "bytes_received")
        self._traffic: dict[str, dict[str, int]] = {
            peer: dict.fromkeys(names, 0) for peer in self.peers
        }
        self._counted: set[tuple[str, str, tuple[str, str]]] = set()
        """The (peer, counter, key) that `_traffic` includes."""

    # --- findings ---------------------------------------------------------------------------------

    def on_diverged(self, found: Diverged) -> None:
        """Record a conflict. Another conflict on the same key is merged into the first."""
        if self.outcome != "running":
            return
        place = (found.store, found.key)
        known = self._diverged.get(place)
        if known is not None:
            self._diverged[place] = _joined(known, found)
            return
        self.diverged_keys += 1
        if len(self._diverged) < self.keys_max:
            cut = found.losers[:VERSIONS_SHOWN_MAX]
            self._diverged[place] = found._replace(losers=cut)

    def on_merged(self, found: Diverged) -> None:
        """Record a key that changed on both sides, unless a conflict on it is already recorded."""
        if (found.store, found.key) not in self._diverged:
            self.on_diverged(found)

    def on_key(self, peer: str, place: tuple[str, str], *, sent: bool, received: bool) -> None:
        """Count a key that changed here (`sent`) or on the peer (`received`), once per
        direction.
        """
        if self.outcome != "running" or peer not in self._traffic:
            return
        for name, applies in (("keys_sent", sent), ("keys_received", received)):
            if applies and (peer, name, place) not in self._counted:
                self._counted.add((peer, name, place))
                self._traffic[peer][name] += 1

    def on_exchange(self, report: initiator.Report) -> None:
        """Count a digest exchange with a peer."""
        traffic = self._traffic.get(report.peer)
        if traffic is None or self.outcome != "running":
            return
        traffic["exchanges"] += 1
        for name in ("bytes_sent", "bytes_received"):
            traffic[name] += getattr(report, name)

    # --- closing ----------------------------------------------------------------------------------

    @property
    def pending(self) -> set[str]:
        """The peers that are not reconciled yet."""
        return set(self._pending) if self.outcome == "running" else set()

    def on_caught_up(self, peer: str, now: float) -> None:
        """Record that this host and the peer both have all updates from before the heal."""
        self._pending.discard(peer)
        if not self._pending and self.outcome == "running":
            self._close("complete", "", now)

    def interrupt(self, why: str, now: float) -> None:
        """Close the report as incomplete."""
        if self.outcome == "running":
            self._close("interrupted", why, now)

    def _close(self, outcome: Outcome, why: str, now: float) -> None:
        self._counted.clear()
        self.outcome = outcome
        self.why = why
        self._took_s = now - self.began_at

    def to_json(self, now: float) -> dict[str, Any]:
        """Return the report as plain values.

        In `traffic`, the key counts are keys that changed on one side and were needed by the other.
        The exchange and byte counts cover digest exchanges only, not replication from the logs.
        """
        took_s = now - self.began_at if self._took_s is None else self._took_s
        return {
            "number": self.number,
            "host": self.host,
            "peers": list(self.peers),
            "outcome": self.outcome,
            "why": self.why,
            "pending": sorted(self.pending),
            "healed_at": self.healed_at,
            "apart_s": round(self.apart_s, 3),
            "took_s": round(took_s, 3),
            "diverged_keys": self.diverged_keys,
            "keys_not_looked_at": self.keys_not_looked_at,
            "shown_keys": len(self._diverged),
            "diverged": [found.to_json() for found in self._diverged.values()],
            "traffic": {peer: dict(counts) for peer, counts in self._traffic.items()},
        }


def _joined(known: Diverged, found: Diverged) -> Diverged:
    """Combine two conflicts on one key. The later winner wins, and all other versions have lost."""
    winner = found.winner or known.winner
    dots = {(winner.actor, winner.seq)} if winner is not None else set[tuple[int, int]]()
    losers: list[Version] = []
    before = () if known.winner is None or found.winner is None else (known.winner,)
    for one in (*known.losers, *before, *found.losers):
        if (one.actor, one.seq) not in dots and len(losers) < VERSIONS_SHOWN_MAX:
            dots.add((one.actor, one.seq))
            losers.append(one)
    reason = known.reason if found.reason == OVERWRITTEN else found.reason
    return Diverged(known.store, known.key, found.resolver, reason, winner, tuple(losers))


class ChangedKeys:
    """The keys that changed during a partition. Beyond the limit, the oldest is dropped."""

    def __init__(self, keys_max: int) -> None:
        self._keys_max = keys_max
        self._places: dict[tuple[str, str], None] = {}
        self.dropped = 0

    def add(self, store: str, key: str) -> None:
        place = (store, key)
        if place not in self._places and len(self._places) >= self._keys_max:
            del self._places[next(iter(self._places))]
            self.dropped += 1
        self._places[place] = None

    def take(self, limit: int) -> list[tuple[str, str]]:
        """Remove and return the oldest `limit` keys."""
        places = list(islice(self._places, limit))
        for place in places:
            del self._places[place]
        return places

    def clear(self) -> None:
        self._places.clear()
        self.dropped = 0

    def __len__(self) -> int:
        return len(self._places)


Vector = Mapping[int, int]


class PartitionPositions(NamedTuple):
    """The replication positions from the time when a peer became unreachable."""

    here: Vector
    """The updates that the other side certainly has: those that were here a few seconds before the
    partition was detected, and those that the peer acknowledged.
    """
    there: Vector
    """The updates that were here at detection. Nothing has arrived from the other side since."""
    actors: frozenset[int]
    """The actor IDs of the unreachable peers."""

    def went(self, highs: Vector) -> bool:
        """Return whether a key with the version vector `highs` changed on this side.

        A change shortly before the partition can cause a false positive. There are no false
        negatives.
        """
        return any(seq > self.here.get(a, 0) for a, seq in highs.items() if a not in self.actors)

    def came(self, highs: Vector) -> bool:
        """Return whether the key changed on the other side during the partition."""
        return any(self.is_new(actor, seq) for actor, seq in highs.items())

    def is_new(self, actor: int, seq: int) -> bool:
        """Return whether the update was made on the other side during the partition."""
        return actor in self.actors and seq > self.there.get(actor, 0)

    def tells_of(self, found: Diverged) -> bool:
        """Return whether a conflict involves versions from both sides.

        For concurrent versions, one version from the other side is sufficient. An overwritten
        version can be arbitrarily old, so it also needs a version from this side.
        """
        seen = [{one.actor: one.seq} for one in (found.winner, *found.losers) if one is not None]
        return any(map(self.came, seen)) and (
            found.reason != OVERWRITTEN or any(map(self.went, seen))
        )
