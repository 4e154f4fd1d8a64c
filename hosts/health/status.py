"""Collects a host's local view of the Raft group for `host.status()`, the admin API and the CLI."""

from __future__ import annotations

from typing import Any

from quorate.core.raft.members import Member
from quorate.core.version import COMMAND_VERSION, VERSION
from quorate.hosts.runtime.runtime import Runtime


def status_of(runtime: Runtime, *, address: str, in_service: bool) -> dict[str, Any]:
    """Return the Raft status and the members as plain values."""
    group, machine = runtime.group, runtime.folder.state.machine
    engine, journal = runtime.raft.engine, runtime.raft.journal
    is_removed = group.is_removed()
    upgrade_waits_for = None if is_removed else group.versions.why_not(COMMAND_VERSION)
    return {
        "address": address,
        "ready": in_service
        and group.leader is not None
        and group.submitter.proposer.quorum_reachable
        and not engine.storage_full
        and not group.stalled
        and not is_removed,
        "stalled": group.stalled or None,
        "storage_full": engine.storage_full,
        "role": "removed" if is_removed else engine.statistics().get("role"),
        "leader": group.leader,
        "term": group.term,
        "commit_index": engine.commit_index,
        "applied_index": machine.applied_index,
        "last_index": journal.last_index,
        "revision": machine.revision,
        "version": VERSION,
        "command_version": machine.command_version,
        "upgrade_waits_for": upgrade_waits_for or None,
        "waits_for": None if is_removed else runtime.bootstrap.waits_for(group.leader),
        "group": runtime.configuration.group or None,
        "folder": journal.folder_id,
        "digest": machine.digest.hex(),
        "certificates": runtime.mesh.certificates(),
        "members": [_member(runtime, member) for member in runtime.configuration.members],
    }


def _member(runtime: Runtime, member: Member) -> dict[str, Any]:
    own, raft = member.id == runtime.host_id, runtime.raft
    rtt_s = None if own else runtime.mesh.rtt(member.id)
    progress: Any = raft.engine.progress.get(member.id) if runtime.group.leads else None
    return {
        "id": member.id,
        "address": member.address,
        "role": member.role,
        "leader": member.id == runtime.group.leader,
        "connected": own or runtime.mesh.is_up(member.id),
        "version": runtime.group.versions.release_of(member.id),
        "command_version_supported": runtime.group.versions.supported_by(member.id),
        "rtt_ms": None if rtt_s is None else round(rtt_s * 1000, 3),
        "match_index": raft.journal.last_index
        if own
        else None
        if progress is None
        else progress.match,
    }
