"""Checks, with the hosts' own counters, that the proxy enforces the link faults of an experiment.

Only traffic that a condition forbids counts. A fault that is too short or too mild to be measured
is therefore never reported.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping
from time import monotonic

from quorate.chaos.faults.partitions import Pair
from quorate.chaos.live.cluster.cluster import LabCluster
from quorate.chaos.live.cluster.links import Condition
from quorate.chaos.live.faults.network import numbers

INTERVAL_S = 0.25
LEAKS_MIN = 4
"""Fewer intervals may hold data from before the fault, which a paused host reads late."""
PING_S = 2.0
"""How long a round-trip time may still be that from before the fault."""
CHUNK_BYTES = 64 * 1024


async def check_links(cluster: LabCluster, on_failure: Callable[[str], object]) -> None:
    """Watch the links until it is cancelled, or has reported a fault without effect."""
    since: dict[tuple[Pair, Condition], float] = {}
    leaks = Counter[tuple[Pair, Condition]]()
    counters, read_at = await cluster.counters(), monotonic()
    while True:
        await asyncio.sleep(INTERVAL_S)
        since = {key: since.get(key, monotonic()) for key in cluster.links.affected.items()}
        before, before_at, read_at = counters, read_at, monotonic()
        counters = await cluster.counters() if since else {}
        for key, began_at in since.items():
            pair, condition = key
            old, new = numbers(before, pair), numbers(counters, pair)
            if old and new and began_at < before_at and cluster.links.state[pair] == condition:
                age_s, interval_s = read_at - began_at, monotonic() - before_at
                leaks[key] += _leaks(condition, old, new, interval_s, age_s)
            if leaks[key] >= LEAKS_MIN:
                on_failure(f"a fault had no effect on the link from {pair[0]} to {pair[1]}")
                return
        leaks = Counter({key: leaks[key] for key in since})


def _leaks(
    condition: Condition,
    old: Mapping[str, float],
    new: Mapping[str, float],
    interval_s: float,
    age_s: float,
) -> bool:
    heard_bytes = new["heard"] - old["heard"]
    if condition.cuts:
        return heard_bytes > 0
    allowed_bytes = 2000 * condition.rate_kb_s * interval_s + CHUNK_BYTES
    is_too_wide = condition.kind != "slow" and heard_bytes > allowed_bytes
    delay_ms = min(condition.latency_ms - condition.jitter_ms, 1000)
    is_measured = age_s > PING_S + 2 * condition.latency_ms / 1000  # a delayed ping has returned
    is_too_fast = condition.kind != "narrow" and is_measured and 0 < new["rtt_ms"] < delay_ms / 2
    return is_too_wide or is_too_fast
