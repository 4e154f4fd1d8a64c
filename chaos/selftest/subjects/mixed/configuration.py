"""Draws the configuration of a run from its seed: hosts, learners, features, stores and limits."""

import random
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from quorate.chaos.selftest.subjects.stores.partitions import PARTITIONS
from quorate.chaos.selftest.subjects.stores.settings import STORES, StoreKind
from quorate.chaos.virtual.disk_rollbacks import ROLLBACKS
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.faults import LOSSES, USUAL, possible
from quorate.chaos.virtual.membership import CHANGES
from quorate.chaos.virtual.options import Options
from quorate.consistency.guarantees.levels import OnPartition
from quorate.core.errors import UsageError

MIXED = "mixed"
FEATURES: dict[str, tuple[str, ...]] = {
    "keys": ("group",),
    "stores": ("stores",),
    "agents": ("agents", "agents", "messages"),
    "runs": ("runs",),
    "topics": ("topics",),
    "queues": ("jobs",),
    "guards": ("limits", "limits", "sharing", "barriers"),
}
"""Each feature, with the subjects that exercise it. A run draws one of them."""
DISASTERS = "disasters"
"""A subject that uses every feature itself. It may lose data, so no other runs beside it."""
ALONE = {PARTITIONS: 0.05, DISASTERS: 0.15}
"""The subjects that run without other features, and their shares of the seeds."""
HOSTS = (1, 2, 3, 3, 3, 3, 4, 4, 4, 5, 5, 5, 6, 7)
REPLICAS = (1, 2, 2, 3, 3, 5, 9)
"""The last is more than any run has hosts."""
POLICIES: tuple[OnPartition, ...] = ("continue", "continue", "degraded", "pause")
LIMITS: dict[str, tuple[int, ...]] = {
    "inflight_ops_max": (4, 32, 4096),
    "waiting_ops_max": (8, 65_536),
}
"""Host settings. Raft's limits and those of the stores are drawn by their subjects."""
SLOWEST = 12.0
STORES_SHARE = 0.7
FEATURE_SHARE = 0.35
"""The share of runs that have the stores, and each other feature."""


@dataclass(frozen=True, slots=True)
class Configuration:
    """The cluster of one run. `hosts` includes the learners; `features` maps each to a subject."""

    hosts: int
    learners: int
    features: dict[str, str]
    stores: tuple[StoreKind, ...]
    settings: dict[str, int]
    retained_records: int
    """How many records a store's log keeps for an absent owner."""

    def __str__(self) -> str:
        features = [
            name if subject == FEATURES.get(name, (name,))[0] else f"{name}({subject})"
            for name, subject in self.features.items()
        ]
        limits = {**self.settings, "retained_records_max": self.retained_records}
        parts = [f"hosts={self.hosts} learners={self.learners}", f"features {' '.join(features)}"]
        if "stores" in self.features:
            stores = (
                f"{s.name}({s.replicas}, {s.resolver}, {s.on_partition})" for s in self.stores
            )
            parts.append(f"stores {' '.join(stores)}")
        parts.append(" ".join(f"{name}={value}" for name, value in limits.items()))
        return "; ".join(parts)

    @property
    def faults(self) -> tuple[str, ...]:
        """The kinds of fault that such a cluster must survive."""
        kinds = [*USUAL, "transfer", "compact"]
        if self.hosts - self.learners >= 3 and ALONE.keys().isdisjoint(self.features):
            kinds += [*LOSSES, *ROLLBACKS, *CHANGES, "leave"]
        return possible(tuple(dict.fromkeys(kinds)), self.hosts)


def draw_configuration(
    seed: int, hosts: int | None = None, features: Sequence[str] | None = None
) -> Configuration:
    """Draw the configuration of a seed.

    Args:
        seed: Equal seeds give equal configurations.
        hosts: The number of hosts, instead of the drawn one.
        features: The features, instead of the drawn ones. The rest of the draw stays the same.

    Raises:
        UsageError: A feature is unknown, or one that runs alone is combined with another.
    """
    rng = random.Random(f"configuration {seed}")
    drawn_hosts, learners = rng.choice(HOSTS), rng.choice((0, 0, 0, 1, 1, 2, 4))
    hosts = hosts or drawn_hosts
    subjects = {name: rng.choice(choices) for name, choices in FEATURES.items()}
    if hosts == 1 and subjects["guards"] == "barriers":
        subjects["guards"] = "limits"  # one host has too few programs to fill a barrier
    # A seed costs about hosts times features, so large clusters run fewer features at once.
    share = FEATURE_SHARE * min(1.0, (3 / drawn_hosts) ** 1.5)
    shares = dict.fromkeys(FEATURES, share) | {"stores": STORES_SHARE}
    drawn = [name for name in shares if rng.random() < shares[name]]
    fallback = rng.sample(list(FEATURES), 1)
    chosen = features or drawn or fallback
    for name, alone_share in ALONE.items():
        subjects[name] = name
        if not features and random.Random(f"{name} {seed}").random() < alone_share:
            chosen = [name]
    for name in chosen:
        if name not in subjects:
            raise UsageError(f"there is no feature {name!r}: choose from {', '.join(subjects)}")
        if name in ALONE and len(set(chosen)) > 1:
            raise UsageError(f"the feature {name} cannot run beside others: name it alone")
    return Configuration(
        hosts=hosts,
        learners=min(learners, hosts - 1),
        features={name: subjects[name] for name in subjects if name in chosen},
        stores=tuple(_draw_store(rng, store) for store in STORES),
        settings={name: rng.choice(choices) for name, choices in LIMITS.items()},
        retained_records=rng.choice((3, 200_000)),
    )


def _draw_store(rng: random.Random, store: StoreKind) -> StoreKind:
    if store.name == "kinds":  # CRDTs merge by themselves under any resolver
        store = replace(store, resolver=rng.choice(("lww", "siblings")))
    return replace(store, replicas=rng.choice(REPLICAS), on_partition=rng.choice(POLICIES))


def draw_options(seed: int, configuration: Configuration, **how: Any) -> Options:
    """Expand a configuration into a run. `how` overrides arguments of `draw`."""
    defaults: dict[str, Any] = {
        "kinds": configuration.faults,
        "hosts": configuration.hosts,
        "settings": dict(configuration.settings),
        "stores": configuration.stores,
        "retained_records": configuration.retained_records,
        "audit": True,
    }
    features = configuration.features
    # The subject `mixed` comes last, so that its settings override those of the features.
    options = draw(seed, (*features.values(), MIXED), **(defaults | how))
    return replace(
        options,
        learners=configuration.learners,
        # Keeps the cost of a seed about the same, however many programs it has.
        slowdown=min(max(1.0, configuration.hosts**2 * (1 + len(features)) / 10), SLOWEST),
        configuration=str(configuration),
    )
