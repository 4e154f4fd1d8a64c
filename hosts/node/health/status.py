"""Collects a host's local view of the Raft group for `host.status()`, the admin API and the CLI."""

from typing import Any

from quorate.core.raft.members import Member
from quorate.core.structures.dicts import totals
from quorate.core.structures.histogram import Histogram
from quorate.core.version import COMMAND_VERSION, VERSION
from quorate.hosts.node.datadir.backup_records import last_backup_s
from quorate.hosts.node.runtime.health_history import waiting_lines
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.workers.departure import Phase


def status_of(runtime: Runtime, *, address: str, in_service: bool) -> dict[str, Any]:
    """Return the Raft status and the members as plain values."""
    group = runtime.group
    machine = runtime.folder.state.machine
    node = runtime.raft.node
    journal = runtime.raft.journal
    is_removed = group.is_removed()
    is_behind = not group.leads and machine.applied_index < node.follower.catch_up_index
    upgrade_waits_for = None if is_removed else group.versions.why_not(COMMAND_VERSION)
    return {
        "address": address,
        "ready": in_service
        and group.leader is not None
        and group.submitter.proposer.quorum_reachable
        and not node.storage_full
        and not group.stalled
        and not runtime.disk.is_verifying
        and not is_removed,
        "leaving": _leaving(runtime.departure.phase),
        "catching_up": is_behind or runtime.stores.is_refilling,
        "disk_hangs": runtime.raft.disk_hangs,
        "stalled": group.stalled or None,
        "storage_full": node.storage_full,
        "role": "removed" if is_removed else node.statistics().get("role"),
        "leader": group.leader,
        "term": group.term,
        "commit_index": node.commit_index,
        "applied_index": machine.applied_index,
        "last_index": journal.last_index,
        "revision": machine.revision,
        "version": VERSION,
        "command_version": machine.command_version,
        "upgrade_waits_for": upgrade_waits_for or None,
        "waits_for": None if is_removed else _waits_for(runtime),
        "group": runtime.configuration.group or None,
        "folder": journal.folder_id,
        "digest": machine.digest.hex(),
        "certificates": runtime.mesh.certificates(),
        "members": [_member(runtime, member) for member in runtime.configuration.members],
    }


def _waits_for(runtime: Runtime) -> str | None:
    """Return why this host cannot serve or vote. Voters that it rejects are not lost."""
    group = runtime.group
    if group.leader is None:
        for voter in runtime.configuration.voters:
            if reason := group.versions.rejected.get(voter):
                return reason
    return runtime.bootstrap.waits_for(group.leader)


def _leaving(phase: Phase) -> str | None:
    """Return what a host that is stopping or being removed does now, as in "handing over"."""
    return phase.name.lower().replace("_", " ") if Phase.SERVING < phase < Phase.CLOSED else None


def _member(runtime: Runtime, member: Member) -> dict[str, Any]:
    own = member.id == runtime.host_id
    raft = runtime.raft
    rtt_s = None if own else runtime.mesh.rtt(member.id)
    progress: Any = raft.node.leadership.progress.get(member.id) if runtime.group.leads else None
    return {
        "id": member.id,
        "address": member.address,
        "role": member.role,
        "leader": member.id == runtime.group.leader,
        "connected": runtime.is_linked(member.id),
        "version": runtime.group.versions.release_of(member.id),
        "command_version_supported": runtime.group.versions.supported_by(member.id),
        "rtt_ms": None if rtt_s is None else round(rtt_s * 1000, 3),
        "match_index": raft.journal.last_index if own else progress and progress.match,
    }


# --------------------------------------------------------------------------------------------------
# Collects the counters of a host's components for `host.statistics()`.
#
# Every number is exported as a metric. The name of a monotonic counter ends in `_total`.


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
        "lease_keeper": runtime.lease_keeper.statistics(),
        "claims": runtime.claims.statistics(),
        "digests": runtime.digests.statistics(),
        "wire": runtime.mesh.statistics(),
        "stores": runtime.stores.statistics(),
        "agents": runtime.agents.statistics(),
        "caches": runtime.caches.statistics(),
        "partition": runtime.partition.statistics(),
        "replication": {"peers": runtime.replication.lag()},
        "disk": runtime.disk.statistics() | runtime.compactor.statistics(),
        "lasting": runtime.group.error_log.statistics(),
        "failed": totals(runtime.group.failures.totals),
        "overload": {
            "lines": {name: line.statistics() for name, line in lines.items()},
            "breaker_refused_total": runtime.agents.parts.calls.breakers.refused,
        },
        "last_backup_timestamp_s": last_backup_s(runtime.group.machine),
        "leaders_total": runtime.reporter.leaders_total,
        "latency": {name: one.statistics() for name, one in latencies_of(runtime).items()},
    }
