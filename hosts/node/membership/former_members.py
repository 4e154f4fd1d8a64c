"""Deletes the records that the cluster keeps about a host that is no longer a member."""

from contextlib import suppress
from typing import Final

from quorate.core.coordination.kv import KV
from quorate.core.errors import QuorateError
from quorate.core.group.command_versions import NAMESPACE
from quorate.hosts.agents.directory import host_overrides
from quorate.hosts.node.membership.client_redirect import ADMIN_NAMESPACE, WILDCARD_SUFFIX
from quorate.hosts.node.membership.voter_records import LEARNER, VOTED, ZONE
from quorate.hosts.node.runtime.runtime import Runtime

LEAVING: Final = "leaving/"
"""By host: the `ticket` of an unfinished leave, and whether an operator has `removed` the host."""
REPLACED_BY: Final = "replaced-by/"
"""By new host: the member that `Members.replace` has begun to remove for it.

Before the new host is demoted, that ID is put into a list, which marks the replacement as closed.
"""


async def forget_host(runtime: Runtime, host_id: str, timeout_s: float, *, has_left: bool) -> None:
    """Delete a removed host's overrides and admin address. What an error leaves is harmless."""
    group = runtime.group
    keys = [
        (ADMIN_NAMESPACE, host_id),
        (ADMIN_NAMESPACE, host_id + WILDCARD_SUFFIX),
        (NAMESPACE, REPLACED_BY + host_id),
        (NAMESPACE, ZONE + host_id),
    ]
    # A host that has left rejoins in its role. A removed host's ticket stays revoked.
    keys += [(NAMESPACE, kind + host_id) for kind in ([LEAVING] if has_left else [LEARNER, VOTED])]
    with suppress(QuorateError):
        await host_overrides.prune(group, runtime.configuration.ids - {host_id}, timeout_s)
        for namespace, key in keys:
            if group.machine.kv_get(key, namespace) is not None:
                await KV(group, namespace).delete(key, timeout=timeout_s)
