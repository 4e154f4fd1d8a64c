"""Dormant agents for the simulator's subjects, and the low limits at which a few count as many."""

import asyncio
import random
from contextlib import suppress
from typing import Final

import quorate
from quorate.chaos.patches import Change
from quorate.hosts.agents.directory import directory
from quorate.hosts.agents.migration import drain
from quorate.hosts.agents.placement import balancer, failover

NAMES: Final = tuple(f"cart-{number}" for number in range(24))
"""They sort before the subjects' other agents."""
LOW_LIMITS: Final[tuple[Change, ...]] = (
    (directory, "BATCH_AGENTS", 1),
    (failover, "BATCH_AGENTS", 1),
    (drain, "PAGE_AGENTS", 1),
    (drain, "DORMANT_S", 0.0),
    (balancer, "SAMPLE_AGENTS", 4),
    (balancer, "IN_USE_AGENTS_MIN", 1),
)


def has_dormant_agents(seed: int) -> bool:
    """Return whether a seed has them. Half do."""
    return random.Random(f"dormant {seed}").random() < 0.5


class Cart(quorate.Agent):
    """An agent that only exists."""

    kind = "dormant.Cart"
    idle_after_s = 0.1


async def start_carts(host: quorate.Host) -> None:
    """Start the agents, as far as the faults allow."""

    async def start(name: str) -> None:
        with suppress(quorate.QuorateError):
            await host.agents.start(Cart, name)

    await asyncio.gather(*map(start, NAMES))
