"""The durations and sizes of a benchmark run.

`FULL` is the default, and `PUBLISHED` is shorter. `QUICK` checks that everything runs and gives
rough numbers.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

BURST_MAX_S = 0.4


@dataclass(frozen=True, slots=True)
class Plan:
    """The parameters of a run. Durations are in seconds and sizes in bytes, unless named
    otherwise.
    """

    mode: str
    repetitions: int
    seconds: float
    """The measured window of one load."""
    sustained_s: float
    """The window of a load that must include the work that a host defers."""
    warmup_s: float
    in_flight: tuple[int, ...]
    kills: int
    transfers: int
    log_entries: int
    behind_bytes: int
    idle_s: float
    lag_per_s: int
    repair_keys: int
    repair_differing: int
    heals: int
    cut_s: float
    named_agents: int
    moves: int
    watched_agents: int
    agent_kills: int
    agent_drains: int
    growth_sizes: tuple[int, ...]
    """Numbers of keys, names and agents. A size that does not fit in memory is skipped."""
    growth_voters: tuple[int, ...]
    growth_learners: tuple[int, ...]
    """Numbers of learners, in addition to three voters."""
    value_sizes: tuple[int, ...]
    brief_s: float
    """The window of a short load. Its warm-up is at most half as long."""
    delays_ms: tuple[int, ...]
    """One-way delays, applied to every link."""
    cuts: int
    paced_percents: tuple[int, ...]
    """Open-loop rates, as percentages of the same call's closed-loop throughput."""
    overload_factors: tuple[float, ...]
    """Offered loads, as multiples of the capacity."""
    overload_warmup_s: float
    """At twice the capacity, an unbounded queue first misses a deadline after two deadlines."""
    versions_per_s: int
    counted_ops: int
    idle_clients: int
    sleeping_runs: int
    simulated_hosts: tuple[int, ...]
    simulated_with_learners: tuple[int, int]
    """One more simulated cluster: its hosts, and how many of them are learners."""
    simulated_group_hosts_max: int
    """The largest simulated cluster that also runs the operations of the Raft group."""
    simulated_rounds: int
    """The number of bursts of each simulated cluster."""
    slow_peers: bool
    """Whether to include peers that take half a minute to start."""

    @property
    def window(self) -> dict[str, float]:
        """The warm-up and the duration of a load."""
        return {"warmup_s": self.warmup_s, "seconds": self.seconds}

    @property
    def brief(self) -> dict[str, float]:
        """The window and warm-up of a short load, as command fields."""
        return {"seconds": self.brief_s, "warmup_s": min(self.warmup_s, self.brief_s / 2)}

    @property
    def pairs(self) -> int:
        """The number of rounds in a paired comparison."""
        return 3 * self.repetitions

    @property
    def burst_s(self) -> float:
        """The window of one side in one such round."""
        return min(self.seconds, BURST_MAX_S)

    def changed(self, *, seconds: float | None, repetitions: int | None) -> Plan:
        """Return this plan with the command line's overrides."""
        plan = self
        if seconds is not None:
            plan = replace(plan, mode="custom", seconds=seconds, idle_s=min(plan.idle_s, seconds))
            plan = replace(plan, warmup_s=min(plan.warmup_s, seconds), sustained_s=seconds)
            plan = replace(plan, brief_s=min(plan.brief_s, seconds))
            plan = replace(plan, counted_ops=min(plan.counted_ops, round(10_000 * seconds)))
            sizes = tuple(n for n in plan.growth_sizes if n <= max(1_000, 500_000 * seconds))
            plan = replace(plan, growth_sizes=sizes)
            plan = replace(plan, cut_s=min(plan.cut_s, max(1.0, 2 * seconds)))
        if repetitions is not None:
            plan = replace(plan, mode="custom", repetitions=repetitions)
        return plan


FULL = Plan(
    mode="full",
    repetitions=3,
    seconds=2.0,
    sustained_s=30.0,
    warmup_s=1.0,
    in_flight=(1, 64, 1024),
    kills=30,
    transfers=30,
    log_entries=1_000_000,
    behind_bytes=1_000_000_000,
    idle_s=10.0,
    lag_per_s=20_000,
    repair_keys=1_000_000,
    repair_differing=1_000,
    heals=5,
    cut_s=7.0,
    named_agents=100_000,
    moves=100,
    watched_agents=1_000,
    agent_kills=4,
    agent_drains=3,
    growth_sizes=(1_000, 10_000, 100_000, 1_000_000),
    growth_voters=(1, 3, 5),
    growth_learners=(3, 9),
    value_sizes=(16, 100, 1_000, 10_000, 100_000, 1_000_000),
    brief_s=1.0,
    delays_ms=(0, 1, 5, 20, 80),
    cuts=4,
    paced_percents=(25, 50, 75, 90),
    overload_factors=(0.5, 1, 2, 5, 10),
    overload_warmup_s=10.0,
    versions_per_s=200,
    counted_ops=20_000,
    idle_clients=500,
    sleeping_runs=10_000,
    simulated_hosts=(3, 9, 27, 64),
    simulated_with_learners=(27, 22),
    simulated_group_hosts_max=64,
    simulated_rounds=5,
    slow_peers=True,
)
PUBLISHED = replace(
    FULL,
    mode="published",
    seconds=1.0,
    kills=10,
    agent_kills=2,
    agent_drains=0,
    overload_factors=(2, 10),
    simulated_group_hosts_max=27,
)
QUICK = Plan(
    mode="quick",
    repetitions=1,
    seconds=0.4,
    sustained_s=0.2,
    warmup_s=0.2,
    in_flight=(1, 1024),
    kills=3,
    transfers=3,
    log_entries=50_000,
    behind_bytes=32_000_000,
    idle_s=1.5,
    lag_per_s=2_000,
    repair_keys=20_000,
    repair_differing=200,
    heals=1,
    cut_s=4.0,
    named_agents=1_000,
    moves=10,
    watched_agents=50,
    agent_kills=1,
    agent_drains=1,
    growth_sizes=(1_000, 10_000),
    growth_voters=(3,),
    growth_learners=(1,),
    value_sizes=(16, 10_000, 1_000_000),
    brief_s=0.25,
    delays_ms=(20,),
    cuts=1,
    paced_percents=(50,),
    overload_factors=(0.5, 10),
    overload_warmup_s=0.2,
    versions_per_s=200,
    counted_ops=1_000,
    idle_clients=20,
    sleeping_runs=200,
    simulated_hosts=(3, 5),
    simulated_with_learners=(5, 2),
    simulated_group_hosts_max=5,
    simulated_rounds=1,
    slow_peers=False,
)
