"""Publishes the address of a host's admin API.

When its API starts, each host writes its admin address to the `quorate.admin` namespace, so that
any host can direct a client to the leader.
"""

import asyncio

from quorate.core.wire.address import is_wildcard, join, parse
from quorate.hosts.node.host import Host
from quorate.hosts.node.membership.client_redirect import ADMIN_NAMESPACE, WILDCARD_SUFFIX

ANNOUNCE_TIMEOUT_S = 5.0
ANNOUNCE_PAUSE_S = 1.0


async def announce(host: Host, listening: str) -> None:
    """Write this host's admin address to the group, retrying until that succeeds."""
    kv, host_id = host.kv.namespace(ADMIN_NAMESPACE, reserved=True), host.id
    scheme, separator, rest = listening.rpartition("://")
    name, port = parse(rest)
    while True:
        with host.runtime.group.error_log.attempt("the announcement of the admin address"):
            known = await kv.get(host_id, timeout=ANNOUNCE_TIMEOUT_S)
            key, address = host_id, listening
            if is_wildcard(name):  # Clients can probably use the same address as peers.
                if known is not None:
                    await kv.delete(host_id, timeout=ANNOUNCE_TIMEOUT_S)
                key = host_id + WILDCARD_SUFFIX
                own = host.runtime.own_address.address or host.address
                address = scheme + separator + join(parse(own)[0], port)
                known = await kv.get(key, timeout=ANNOUNCE_TIMEOUT_S)
            if known != address:
                await kv.put(key, address, timeout=ANNOUNCE_TIMEOUT_S)
            return
        await asyncio.sleep(ANNOUNCE_PAUSE_S)
