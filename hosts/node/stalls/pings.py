"""Measures the round trips from this host to others, and compares them."""

import math
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from quorate.core.errors import QuorateError
from quorate.core.group.group import Group
from quorate.core.group.rpc import PING
from quorate.core.system.tasks import answers_of

SLOWER_RATIO: Final = 2.5
"""A host is slow only if it answers this many times later than a majority without it."""


async def ping(group: Group, host: str, timeout_s: float) -> float | None:
    """Measure the round trip to one host.

    Args:
        group: This host's view of the Raft group.
        host: The ID of the host, which can be this one.
        timeout_s: Seconds to wait for the answer.

    Returns:
        The seconds until the host answered, or None if it did not answer in time.
    """
    began = group.clock.monotonic()
    with suppress(QuorateError):
        await group.requests.ask(host, PING, [], timeout_s)
        return group.clock.monotonic() - began
    return None


async def round_trips(group: Group, hosts: Iterable[str], timeout_s: float) -> dict[str, float]:
    """Measure the round trips to several hosts concurrently.

    Args:
        group: This host's view of the Raft group.
        hosts: The IDs of the hosts.
        timeout_s: Seconds to wait for the answers.

    Returns:
        The seconds by host, without the hosts that did not answer in time.
    """
    trips = await answers_of(hosts, lambda host: ping(group, host, timeout_s))
    return {host: seconds for host, seconds in trips.items() if seconds is not None}


def majority_round_trip(trips: dict[str, float], quorum: int, excluded: str) -> float:
    """Find how fast a majority answers without one host.

    Args:
        trips: The result of `round_trips`.
        quorum: The number of hosts in a majority.
        excluded: The host whose answer does not count.

    Returns:
        The seconds within which `quorum` other hosts answered, or infinity if too few did.
    """
    others = sorted(seconds for host, seconds in trips.items() if host != excluded)
    return others[quorum - 1] if len(others) >= quorum else math.inf
