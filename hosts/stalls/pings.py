"""Measures the round trips from this host to others, and compares them."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from quorate.core.errors import QuorateError, UsageError
from quorate.core.group.group import Group
from quorate.core.group.requests import PING

SLOWER_RATIO: Final = 2.5
"""A host is slow only if it answers this many times later than a majority without it."""


async def ping(group: Group, host: str, timeout_s: float) -> float | None:
    """Return the seconds until `host` answers, or None if it does not within `timeout_s`."""
    began = group.clock.monotonic()
    with suppress(QuorateError):
        with suppress(UsageError):  # the answer of an earlier release
            await group.requests.ask(host, PING, [], timeout_s)
        return group.clock.monotonic() - began
    return None


async def round_trips(group: Group, hosts: Iterable[str], timeout_s: float) -> dict[str, float]:
    """Return the seconds by host, without the hosts that do not answer within `timeout_s`."""
    hosts = list(hosts)
    answers = await asyncio.gather(*(ping(group, host, timeout_s) for host in hosts))
    pairs = zip(hosts, answers, strict=True)
    return {host: seconds for host, seconds in pairs if seconds is not None}


def majority_round_trip(trips: dict[str, float], quorum: int, excluded: str) -> float:
    """Return the time within which `quorum` hosts other than `excluded` answered, or infinity."""
    others = sorted(seconds for host, seconds in trips.items() if host != excluded)
    return others[quorum - 1] if len(others) >= quorum else math.inf
