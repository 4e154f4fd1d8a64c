"""Builds a host's own health report.

Building it never waits for another host or opens the stores. Hosts of different releases exchange
reports, so fields may be added but never changed.
"""

import asyncio
from collections import Counter
from contextlib import suppress
from heapq import nlargest
from typing import Any, Final

from quorate.core.errors import QuorateError
from quorate.core.group.group import Group
from quorate.core.machine.limits import REQUESTS_BYTES_MAX
from quorate.core.raft.slow_member import SLOW_DISK
from quorate.core.values.value_checks import writable
from quorate.core.wire.handshake import Code
from quorate.hosts.agents.model.context import Probe
from quorate.hosts.node.disk_space.reserve import AMPLE_BYTES
from quorate.hosts.node.health.status import latencies_of
from quorate.hosts.node.runtime.runtime import Runtime

# --------------------------------------------------------------------------------------------------
# Builds a host's own health report.

PERSISTENT_ERRORS_MAX: Final = 20
"""A report lists the oldest ones, and counts all."""
EVICTION_SHOWN_S: Final = 600.0


def report_of(
    runtime: Runtime, status: dict[str, Any], client_errors: list[dict[str, Any]]
) -> dict[str, Any]:
    """Return `Host.status()` together with the other fields that the health check needs."""
    stores = runtime.stores
    peers = runtime.replication.lag() if status["in_service"] else {}
    error_log = sorted(
        runtime.group.error_log.current() + client_errors, key=lambda one: -one["for_s"]
    )
    links = runtime.mesh.reachability()
    refusing = [peer for peer in links if runtime.mesh.refusal(peer) == Code.CLUSTER]
    return {
        **status,
        "at": runtime.clock.wall(),
        "links": links,
        "refusals": {peer: links[peer]["problem"] for peer in refusing},
        "rivals": runtime.bootstrap.rivals(),
        "rejected": dict(runtime.group.versions.rejected),
        "away": list(runtime.partition.status().unreachable),
        "disk": _disk(runtime),
        "disk_contents": _disk_contents(runtime),
        "at_reserve": runtime.reserve.headroom_bytes <= 0,
        "space_limited": runtime.reserve.headroom_bytes < AMPLE_BYTES,
        "refuses_writes": runtime.reserve.is_refusing,
        "corrupt": _sendable(str(runtime.disk.damage() or "")),
        "verifying": runtime.disk.is_verifying,
        "paused": runtime.group.is_paused,
        "sync_s": round(runtime.raft.lag.sync_s, 3),
        "stalled_by_disk": runtime.raft.lag.stalled == SLOW_DISK,
        "stores_full": stores.is_open and stores.replica.log.full,
        "request_ids_ratio": max(
            runtime.group.machine.requests_size_bytes / REQUESTS_BYTES_MAX,
            stores.request_handler.request_ids.used_ratio if stores.is_open else 0.0,
        ),
        "store_peers": peers,
        "store_owners": _store_owners(runtime),
        "waits_for_copies": runtime.bootstrap.waits_for_copies(),
        "eviction": _eviction(runtime),
        "lost_tells": _sendable(runtime.agents.parts.dead_letters.describe_losses()),
        **_dead_letters(runtime, is_in_service=status["in_service"]),
        "deletions": runtime.group.failures.recent_deletions(runtime.clock.monotonic()),
        "full_journals": runtime.agents.parts.local_runs.full_journals(),
        "lasting_errors": error_log[:PERSISTENT_ERRORS_MAX],
        "lasting_errors_count": len(error_log),
    }


def _dead_letters(runtime: Runtime, *, is_in_service: bool) -> dict[str, Any]:
    parts = runtime.agents.parts
    stored = parts.durable_messages.dead_letters
    return {
        "letters_full": sorted(parts.dead_letters.full_here | parts.dead_letters.full_in_group),
        "oldest_letter_s": parts.dead_letters.oldest_s(),
        "oldest_stored_letter_s": stored.oldest_s() if is_in_service else 0.0,
    }


def _eviction(runtime: Runtime) -> dict[str, Any] | None:
    """Return the age and the cause of this host's last loss of its agents, if that was recent."""
    at, cause = runtime.agents.parts.lease.last_eviction
    age_s = runtime.clock.monotonic() - at
    return {"age_s": age_s, "cause": cause} if age_s < EVICTION_SHOWN_S else None


def _store_owners(runtime: Runtime) -> list[str]:
    """Return the hosts that own keys of stores, or that did before the move in progress."""
    ring = runtime.stores.replica.ring if runtime.stores.is_open else None
    return [] if ring is None else sorted(ring.holders)


def _disk_contents(runtime: Runtime) -> str:
    """Name the largest parts of the data folder if its disk is nearly full."""
    with suppress(QuorateError):
        if runtime.reserve.is_near:
            usage = runtime.disk.statistics()
            sizes = Counter[str](usage["feature_bytes"])
            sizes.update(
                {part: usage[f"{part}_bytes"] for part in ("history", "log", "free_pages")}
            )
            return ", ".join(f"{part} {size >> 20} MiB" for part, size in sizes.most_common(4))
    return ""


def _disk(runtime: Runtime) -> dict[str, int] | None:
    """Return the disk's free and total bytes and the largest copy of a file, or None if unknown."""
    with suppress(OSError, QuorateError):
        free_bytes, size_bytes = runtime.folder.space()
        if size_bytes:
            copies = [file.live_bytes() for file in runtime.disk.files().values()]
            space = {"free_bytes": free_bytes, "size_bytes": size_bytes}
            return space | {"copy_bytes": max(copies, default=0)}
    return None


# --------------------------------------------------------------------------------------------------
# The extra report fields for the dashboard: load, latencies, agents, store moves and events.
#
# Every list is bounded, however many agents there are.

BUSIEST_AGENTS: Final = 3
SLOWEST_METHODS: Final = 20
LAST_CUTS: Final = 10
TEXT_CHARS_MAX: Final = 1000
LOAD_KEPT_S: Final = 1.0
LOAD_STALE_S: Final = 60.0


class DetailCollector:
    """Collects the details of one host. It measures load only on request, even without agents."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._probe: Probe | None = None
        self._probed_at = float("-inf")
        self._load: dict[str, float | None] = {}

    def take(self) -> dict[str, Any]:
        runtime = self._runtime
        return {
            "load": self._measure(),
            "latency": {name: one.statistics() for name, one in latencies_of(runtime).items()},
            "agents": _agents(runtime),
            "failed": dict(runtime.group.failures.totals),
            "store_moves": _store_moves(runtime),
            "cuts": [event.to_json() for event in runtime.partition.recent()[-LAST_CUTS:]],
            "events": [
                {name: event[name] for name in ("at", "host", "level", "kind")}
                | {"text": _sendable(event["text"])}
                for event in runtime.host_log.recent()
            ],
        }

    def _measure(self) -> dict[str, float | None]:
        """Return the load.

        `cpu` covers the time since the last measurement, or is None if that is old.
        """
        now = self._runtime.clock.monotonic()
        if (age_s := now - self._probed_at) >= LOAD_KEPT_S:
            self._probe = self._probe or self._runtime.dependencies.make_probe()
            reading = self._probe()
            self._probed_at = now
            cpu = max(reading.cpu_machine, reading.cpu_process) if age_s < LOAD_STALE_S else None
            self._load = {"cpu": cpu, "memory": reading.memory}
        return self._load


def _agents(runtime: Runtime) -> dict[str, Any]:
    parts = runtime.agents.parts
    busy = [one for one in parts.activations.live.values() if one.queue or one.turn]
    fullest = nlargest(BUSIEST_AGENTS, busy, key=lambda one: len(one.queue))
    turns = {one: -one.turn.started_at for one in busy if one.turn}
    longest = nlargest(BUSIEST_AGENTS, turns, key=turns.__getitem__)
    methods = (row for row in parts.latency_targets.statistics() if row["calls"])
    return {
        "in_memory": len(parts.activations.live),
        "waiting": sum(len(one.queue) for one in busy),
        "moves": parts.migration.statistics()["moved_total"],
        "restarts": parts.restarts.statistics()["restarts_total"],
        "deadlocks": parts.deadlocks.found,
        "dead_letters": parts.dead_letters.total,
        "busiest": [one.describe() for one in dict.fromkeys(fullest + longest)],
        "methods": nlargest(SLOWEST_METHODS, methods, key=lambda row: row["sum_s"] / row["calls"]),
        "troubles": [
            {"at": at, "name": name, "what": what, "why": _sendable(why)}
            for what, last in (("restart", parts.restarts.last), ("deadlock", parts.deadlocks.last))
            for at, name, why in last
        ],
    }


def _store_moves(runtime: Runtime) -> dict[str, Any] | None:
    if not runtime.stores.is_open:
        return None
    moves: Any = runtime.stores.rebalancer.statistics()
    return {
        "epoch": moves["gaining"]["epoch"],
        "ready": moves["gaining"]["ready"],
        "to_get": moves["gaining"]["pending_partitions"],
        "to_drop": moves["dropping"]["waiting_to_drop"],
    }


def _sendable(text: str) -> str:
    """Truncate a program's error text, and escape what UTF-8 cannot encode."""
    return writable(text[:TEXT_CHARS_MAX])


# --------------------------------------------------------------------------------------------------
# Counts the agents by class and host, including unplaced and failed agents.
#
# The totals come from the group's counters. Classes and failures come from a scan of up to
# `WALKED_AGENTS_MAX` records, one page per loop iteration. A longer scan is cached for longer,
# which bounds the cost however often it is requested.

WALKED_AGENTS_MAX: Final = 20_000
PAGE_AGENTS: Final = 500
KEPT_PER_PAGE_S: Final = 0.25
NAMED_AGENTS_MAX: Final = 3


class AgentCounts:
    """The agent counts of one host, with their cache."""

    def __init__(self, group: Group) -> None:
        self._group = group
        self._walking = asyncio.Lock()
        self._walked: dict[str, Any] = {}
        self._kept_until = float("-inf")

    async def take(self) -> dict[str, Any]:
        """Return {total, unplaced, failed, failed_names, classes: [{kind, host, agents}],
        walked}.
        """
        async with self._walking:
            if self._group.clock.monotonic() >= self._kept_until:
                await self._walk()
        machine = self._group.machine
        placed = sum(count for lease, count in machine.agent_leases() if machine.lease(lease))
        total = machine.agents_count()
        return {**self._walked, "total": total, "unplaced": total - placed}

    async def _walk(self) -> None:
        counts, failed, after = Counter[tuple[str, str]](), list[str](), ""
        while counts.total() < WALKED_AGENTS_MAX:
            page = self._group.machine.agents(limit=PAGE_AGENTS, after=after)
            counts.update((one.kind, one.host) for one in page)
            failed += [one.name for one in page if one.status == "failed"]
            if len(page) < PAGE_AGENTS:
                break
            after = page[-1].name
            await asyncio.sleep(0)
        self._walked = {
            "walked": counts.total(),
            "failed": len(failed),
            "failed_names": failed[:NAMED_AGENTS_MAX],
            "classes": [
                {"kind": kind, "host": host, "agents": count}
                for (kind, host), count in sorted(counts.items())
            ],
        }
        kept_s = counts.total() // PAGE_AGENTS * KEPT_PER_PAGE_S
        self._kept_until = self._group.clock.monotonic() + kept_s
