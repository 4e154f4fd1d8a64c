"""Builds a host's own health report.

Building it never waits for another host or opens the stores. Hosts of different releases exchange
reports, so fields may be added but never changed.
"""

from __future__ import annotations

import shutil
from contextlib import suppress
from typing import Any, Final

from quorate.core.errors import QuorateError
from quorate.core.machine.limits import REQUESTS_BYTES_MAX
from quorate.core.raft.lag import SLOW_DISK
from quorate.hosts.runtime.runtime import Runtime

LASTING_ERRORS_MAX: Final = 20
"""A report lists the oldest ones, and counts all."""


def report_of(runtime: Runtime, status: dict[str, Any]) -> dict[str, Any]:
    """Return `Host.status()` together with the other fields that the health check needs."""
    stores = runtime.stores
    peers = runtime.replication.lag() if status["in_service"] else {}
    lasting = sorted(runtime.group.lasting.current(), key=lambda one: -one["for_s"])
    return {
        **status,
        "at": runtime.clock.wall(),
        "links": runtime.mesh.reachability(),
        "away": list(runtime.partition.status().unreachable),
        "disk": _disk(runtime),
        "damaged": runtime.group.machine.is_damaged,
        "sync_s": round(runtime.raft.lag.sync_s, 3),
        "disk_hangs": runtime.raft.disk_hangs,
        "stalled_by_disk": runtime.raft.lag.stalled == SLOW_DISK,
        "stores_full": stores.is_open and stores.replica.log.full,
        "request_ids_ratio": max(
            runtime.group.machine.requests_size_bytes / REQUESTS_BYTES_MAX,
            stores.request_handler.request_ids.used_ratio if stores.is_open else 0.0,
        ),
        "store_peers": peers,
        "store_owners": _store_owners(runtime),
        "waits_for_copies": runtime.bootstrap.waits_for_copies(),
        "lasting_errors": lasting[:LASTING_ERRORS_MAX],
        "lasting_errors_count": len(lasting),
    }


def _store_owners(runtime: Runtime) -> list[str]:
    """Return the hosts that own keys of stores, or that did before the move in progress."""
    ring = runtime.stores.replica.ring if runtime.stores.is_open else None
    return [] if ring is None else sorted({*ring.hosts, *(ring.before or ())})


def _disk(runtime: Runtime) -> dict[str, int] | None:
    """Return the disk's free and total bytes and the largest copy of a file, or None if unknown."""
    with suppress(OSError, QuorateError):
        usage = shutil.disk_usage(runtime.folder.path)
        if usage.total:
            copies = [file.live_bytes() for file in runtime.disk.files().values()]
            space = {"free_bytes": usage.free, "size_bytes": usage.used + usage.free}
            return space | {"copy_bytes": max(copies, default=0)}
    return None
