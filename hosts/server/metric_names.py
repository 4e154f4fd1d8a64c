"""Maps the numbers in `statistics()` to Prometheus metric names.

A name is the path through the nested dictionaries, joined by underscores. Keys that identify
instances become labels. Counters end in `_total`, and units are spelled-out base units.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, cast

Labels = tuple[tuple[str, str], ...]
Sample = tuple[str, Labels, float]
"""(name, labels, value)"""

LABELS: Final = {
    **dict.fromkeys(("peers", "links", "followers", "absent_s"), "peer"),
    **{f"{thing}s": thing for thing in ("table", "queue", "pool", "cache", "line", "model")},
    "tokens_total": "kind",
    **{f"{thing}_bytes": thing for thing in ("file", "feature", "namespace")},
}
"""Dictionaries keyed by instance rather than by field. The key becomes a label of this name."""
THINGS: Final = {
    "quorate_wire_heard": "peer",
    "quorate_wire_inbound": "peer",
    "quorate_wire_refused": "reason",
    "quorate_stores_stores": "store",
}
"""Like `LABELS`, but matched by the whole path."""
LEFT_OUT: Final = frozenset(("applied", "acked", "actor", "latency"))
"""Version vectors and actor IDs, which grow with every data folder, and the histograms."""
UNITS: Final = {"s": ("seconds", 1), "ms": ("seconds", 0.001), "mb": ("bytes", 1 << 20)}

_COUNTS: Final = {
    "agents_placing_balancer_moved": "draining quota hot uneven",
    "raft": "turns snapshots_sent",
    "raft_state_snapshots": "exported installed received refused",
    "raft_state_store": "flushes flushed_records full",
    "raft_state_store_engine": "bytes commits full grown records replays",
    "stores_exchange": "answered answered_keys_received answered_keys_sent begun busy complete "
    "bytes_answered bytes_received bytes_sent incomplete keys_received keys_sent malformed",
    "stores_mover": "dropping_dropped_partitions gaining_given_up_partitions gaining_moves",
    "stores_mover_upkeep": "advanced asked periodic",
    "stores_replica": "changes collected_keys conflicts written flush_flushes flush_full",
    "stores_replica_incoming": "ahead batches duplicates gaps malformed unknown updates",
    "stores_replica_log": "bytes full groups records trimmed",
    "stores_replica_outgoing": "gaps pushed_bytes pushes rewinds",
    "stores_steward": "proposals",
    "wire": "accept_errors bytes_in bytes_out evicted frames_in frames_out links_connects "
    "malformed messages_in refused unsent_messages heard_bytes heard_connections heard_reads",
}
COUNTS: Final = frozenset(
    f"quorate_{part}_{word}" for part, words in _COUNTS.items() for word in words.split()
)
"""Counters whose key in `statistics()` does not end in `_total`."""


def flatten(prefix: str, values: Mapping[str, Any], labels: Labels = ()) -> Iterator[Sample]:
    """Yield every number in a nested dictionary as a sample that is named after its path."""
    for key, value in values.items():
        if key in LEFT_OUT:
            continue
        name = f"{prefix}_{re.sub(r'[^a-zA-Z0-9_]', '_', str(key))}"
        label = LABELS.get(key) or THINGS.get(name)
        parts: list[tuple[Labels, Any]] = [(labels, value)]
        if label and isinstance(value, Mapping):
            by_thing = cast("Mapping[str, Any]", value).items()
            parts = [((*labels, (label, str(thing))), about) for thing, about in by_thing]
        for labelled, about in parts:
            if isinstance(about, Mapping):
                yield from flatten(name, cast("Mapping[str, Any]", about), labelled)
            elif isinstance(about, int | float):
                yield name, labelled, float(about)


def current(statistics: Mapping[str, Any]) -> Iterator[Sample]:
    """Yield the samples under names that follow the Prometheus conventions."""
    for name, labels, value in flatten("quorate", statistics):
        stem, _, last = name.rpartition("_")
        unit, factor = UNITS.get(last, (last, 1))
        yield f"{stem}_{unit}{'_total' if name in COUNTS else ''}", labels, value * factor
