"""Collects the counters of a host's components for `host.statistics()`.

Every number is exported as a metric. The name of a monotonic counter ends in `_total`.
"""

from __future__ import annotations

from typing import Any

from quorate.core.histogram import Histogram
from quorate.hosts.health.history import waiting_lines
from quorate.hosts.runtime.runtime import Runtime


def latencies_of(runtime: Runtime) -> dict[str, Histogram]:
    """Return the latency histograms of strong writes and reads, log syncs and agent calls."""
    return {
        "commit": runtime.group.submitter.latency,
        "read": runtime.group.reads.latency,
        "sync": Histogram() if runtime.driver is None else runtime.driver.syncs,
        "ask": runtime.agents.parts.calls.latency,
    }


def statistics_of(runtime: Runtime) -> dict[str, Any]:
    """Return the counters of every component."""
    lines = waiting_lines(runtime.group, runtime.stores, runtime.agents)
    return {
        "raft": {} if runtime.driver is None else runtime.driver.statistics(),
        "group": runtime.group.statistics(),
        "leases": runtime.leases.statistics(),
        "lease_keeper": runtime.keeper.statistics(),
        "claims": runtime.claims.statistics(),
        "digests": runtime.digests.statistics(),
        "wire": runtime.mesh.statistics(),
        "stores": runtime.stores.statistics(),
        "agents": runtime.agents.statistics(),
        "caches": runtime.caches.statistics(),
        "partition": runtime.partition.statistics(),
        "replication": {"peers": runtime.replication.lag()},
        "disk": runtime.disk.statistics() | runtime.compactor.statistics(),
        "lasting": runtime.group.lasting.statistics(),
        "overload": {
            "lines": {name: line.statistics() for name, line in lines.items()},
            "breaker_refused_total": runtime.agents.parts.calls.breakers.refused,
        },
        "leaders_total": runtime.reporter.leaders_total,
        "latency": {name: one.statistics() for name, one in latencies_of(runtime).items()},
    }
