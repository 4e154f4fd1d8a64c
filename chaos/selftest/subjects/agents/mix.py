"""Draws the operation mix of the subject `agents` from the seed."""

import random
from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from typing import Any

from quorate.chaos.selftest.subjects.dormant_agents import has_dormant_agents


@dataclass(frozen=True, slots=True)
class Mix:
    """The parameters of the workload. Weights are relative to a weight of 30 for calls."""

    lease_s: float
    """The duration of the lease under which a host runs agents."""
    names: int
    """The number of agent names. It is small, to cause contention."""
    calls_per_s: float
    """The total rate of all clients."""
    moves_weight: int
    """How often programs move agents."""
    lives_weight: int
    """How often programs start and stop agents."""
    eventual: bool
    """Some turns write eventual state as well."""
    lasting: float
    """The share of messages that set a reminder, and of those that set a timer."""
    eager: bool
    """Whether agents activate right after a failover, instead of at their first message."""
    start_s: float
    """The duration of `on_start` for some agents."""
    start_fails: float
    """The share of starts whose `on_start` raises on some hosts."""
    move_s: float
    """The shorter of the timeouts for moves."""
    share_commits: bool | None
    """True lets turns share commits. The load is too light for the default to do so."""
    dormant: bool
    """Whether there are also agents that nobody calls, and limits that make them a backlog."""


def draw(seed: int, more: Mapping[str, Any]) -> Mix:
    """Draw the mix for `seed`. Values in `more` override the drawn ones."""
    rng = random.Random(f"agents {seed}")
    mix = Mix(
        lease_s=rng.choice((0.6, 0.8, 1.5)),
        names=rng.choice((2, 3, 5)),
        calls_per_s=rng.choice((12.0, 24.0, 32.0)),
        moves_weight=rng.choice((0, 4, 10)),
        lives_weight=rng.choice((2, 4)),
        eventual=rng.random() < 0.4,
        lasting=rng.choice((0.0, 0.0, 0.1)),
        eager=rng.random() < 0.3,
        start_s=0.2,
        start_fails=0.06,
        move_s=0.4,
        share_commits=rng.choice((None, True)),
        dormant=has_dormant_agents(seed),
    )
    known = {field.name for field in fields(Mix)}
    return replace(mix, **{name: value for name, value in more.items() if name in known})
