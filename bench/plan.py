"""The durations and sizes of a benchmark run.

`FULL` is the default, and `PUBLISHED` is shorter. `QUICK` checks that everything runs and gives
rough numbers.
"""

from dataclasses import dataclass, replace

BURST_MAX_S = 0.4


@dataclass(frozen=True, slots=True)
class Plan:
    """The parameters of a run. Durations are in seconds."""

    mode: str
    repetitions: int
    seconds: float
    """The measured window of one load."""
    sustained_s: float
    """The window of a load that must include the work that a host defers."""
    warmup_s: float
    in_flight: tuple[int, ...]
    kills: int
    watched_agents: int
    agent_kills: int
    agent_drains: int
    overload_factors: tuple[float, ...]
    """Offered loads, as multiples of the capacity."""
    overload_warmup_s: float
    """At twice the capacity, an unbounded queue first misses a deadline after two deadlines."""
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
            plan = replace(plan, mode="custom", seconds=seconds)
            plan = replace(plan, warmup_s=min(plan.warmup_s, seconds), sustained_s=seconds)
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
    watched_agents=1_000,
    agent_kills=4,
    agent_drains=3,
    overload_factors=(0.5, 1, 2, 5, 10),
    overload_warmup_s=10.0,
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
    watched_agents=50,
    agent_kills=1,
    agent_drains=1,
    overload_factors=(0.5, 10),
    overload_warmup_s=0.2,
    simulated_hosts=(3, 5),
    simulated_with_learners=(5, 2),
    simulated_group_hosts_max=5,
    simulated_rounds=1,
    slow_peers=False,
)
