"""The stores' configuration in the simulator.

Small limits and short intervals make rare situations common. Limits that are not host settings are
patched for the duration of a run.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal

from quorate.chaos.patches import Change
from quorate.chaos.virtual.options import Options
from quorate.consistency.guarantees.levels import OnPartition
from quorate.consistency.merkle.exchange import Exchange
from quorate.consistency.merkle.initiator import ExchangeConfig
from quorate.consistency.replica.definitions import ReplicaConfig
from quorate.consistency.ring.context import RebalancerConfig
from quorate.consistency.ring.coordinator import CoordinatorConfig
from quorate.hosts.node.stores import components, stores

Resolver = Literal["lww", "siblings", "merge"]
CACHED_KEYS = 6
"""Clean keys cached per store. Most reads therefore go to the disk."""
MESSAGE_BYTES_MAX = 16 << 10
"""The largest message between replicas, corresponding to 16 MiB on a real host."""
TEXT_ITEMS = 20
TEXT_ITEM_CHARS = 1 << 10
"""The size of each item of a long insert."""
RETAINED_RECORDS = ReplicaConfig().retained_records_max
LEDGER = "ledger"
"""The prefix of keys that one session alone updates."""
SAMPLES = [[1, 2], [2, 3], [4]]


@dataclass(frozen=True, slots=True)
class StoreKind:
    """One store of the run."""

    name: str
    resolver: Resolver
    replicas: int
    on_partition: OnPartition = "continue"


STORES = (
    StoreKind("last", "lww", 3),
    StoreKind("sib", "siblings", 3),
    StoreKind("merged", "merge", 3),
    StoreKind("kinds", "lww", 3),
)


@dataclass(frozen=True, slots=True)
class Load:
    """What clients do in a run, drawn from its seed."""

    sessions: int
    """The number of clients, each with a session."""
    calls_per_s: float
    """The rate of each client."""
    keys: int
    """The number of keys of each kind. It is small, to cause contention."""
    flush_keys: int
    texts: int
    """The number of keys that get inserts longer than a message. It is 0 in most runs."""
    dead_after_s: float
    """A host that is silent for this long is removed from the ring, and its keys move."""
    stores: tuple[StoreKind, ...]
    retained_records: int
    """How many records a host's log keeps for an absent owner."""
    audit: bool
    """Whether clients keep ledgers, and every key is updated on a non-owner at the end."""


def load_of(options: Options) -> Load:
    """Draw the load for a seed. Values in `options.more` override the drawn ones."""
    rng, more = random.Random(f"stores {options.seed}"), options.more
    drawn: dict[str, Any] = {
        "sessions": rng.choice((4, 6)),
        "calls_per_s": rng.choice((3.0, 5.0)),
        "keys": rng.choice((2, 4)),
        "flush_keys": rng.choice((20, 200, 30_000)),
        "texts": rng.choice((0, 0, 0, 0, 1, 2)),
        "dead_after_s": rng.choice((2.0, 60.0)),
        "stores": STORES,
        "retained_records": RETAINED_RECORDS,
        "audit": False,
    }
    return Load(**{name: more.get(name, value) for name, value in drawn.items()})


def union(values: list[Any]) -> Any:
    """The merge function of the run: all numbers of all siblings."""
    numbers: set[int] = set()
    for value in values:
        numbers.update(value or ())
    return sorted(numbers)


def merge_of(host: str) -> Callable[[list[Any]], Any]:
    """Return a host's merge function. It is the same everywhere unless a bug is injected."""
    del host
    return union


def small(options: Options, load: Load) -> tuple[Change, ...]:
    """Return the patches that lower the stores' limits and intervals."""
    is_far = options.weather.delay_min_s >= 0.01
    replica = partial(
        ReplicaConfig,
        flush_keys=load.flush_keys,
        flush_s=2.0,
        gather_s=0.004,
        retained_records_max=load.retained_records,
        cache_keys_max=CACHED_KEYS,
        batch_bytes_max=8 << 10,
        part_bytes=2 << 10,
        push_bytes_max=4 << 10,
        notices_per_s=10.0,
        notices_burst=2,
        push_longest_bytes=MESSAGE_BYTES_MAX - (2 << 10),
    )
    exchange = ExchangeConfig(
        request_timeout_s=0.5, round_s=20.0, part_bytes=(8 if is_far else 2) << 10
    )
    rebalancer = partial(
        RebalancerConfig,
        anti_entropy_s=3.0,
        retry_s=0.3,
        rescan_retry_s=0.6,
        drop_after_s=1.0,
        drop_pause_s=0.001,
    )
    return (
        (components, "ReplicaConfig", replica),
        (components, "Exchange", partial(Exchange, config=exchange)),
        (components, "RebalancerConfig", rebalancer),
        (components, "CoordinatorConfig", partial(CoordinatorConfig, present_s=2.0, pause_s=1.5)),
        (stores, "BEAT_S", 0.4),
    )
