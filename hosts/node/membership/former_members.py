"""Deletes the records that the cluster keeps about a host that is no longer a member."""

from __future__ import annotations

from contextlib import suppress

from quorate.core.coordination.kv import KV
from quorate.core.errors import QuorateError
from quorate.hosts.agents.directory import host_overrides
from quorate.hosts.node.membership.client_redirect import ADMIN_NAMESPACE, WILDCARD_SUFFIX
from quorate.hosts.node.runtime.runtime import Runtime


async def forget_host(runtime: Runtime, host_id: str, timeout_s: float) -> None:
    """Delete a removed host's overrides and admin address. What an error leaves is harmless."""
    group = runtime.group
    with suppress(QuorateError):
        await host_overrides.prune(group, runtime.configuration.ids - {host_id}, timeout_s)
        for key in (host_id, host_id + WILDCARD_SUFFIX):
            if group.machine.kv_get(key, ADMIN_NAMESPACE) is not None:
                await KV(group, ADMIN_NAMESPACE).delete(key, timeout=timeout_s)
