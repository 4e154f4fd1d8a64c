"""Decides whether a host can be relied on, for `/readyz` and `ok-to-stop` alike."""

from collections.abc import Mapping
from typing import Any


def not_ready_reason(status: Mapping[str, Any]) -> str | None:
    """Return why a host should get no traffic and not count for a majority, or None if it is ready.

    Args:
        status: The host's status or health report, which has few fields until the host has started.
    """
    if status.get("role") == "removed":
        return "the host was removed from the cluster"
    if status.get("leaving"):
        return f"the host is leaving: it is {status['leaving']}"
    if status.get("in_service") is False:
        reason = status.get("failure") or status.get("state")
        return f"the host took itself out of service: {reason}"
    if status.get("leader") is None:
        return "no leader is known"
    if status.get("storage_full"):
        return "the disk of this host rejects writes, so its state falls behind: make room on it"
    if status.get("stalled"):
        return f"the host is stalled: {status['stalled']}"
    if status.get("disk_hangs"):
        return "the disk of this host hangs"
    if status.get("ready") is False or status.get("catching_up"):
        return "the host is not ready: it is starting, catching up or verifying its files"
    return status.get("waits_for")
