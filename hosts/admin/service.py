"""Runs the admin API of a host, and publishes its address.

When its API starts, each host writes its admin address to the `quorate.admin` namespace, so that
any host can direct a client to the leader.
"""

from __future__ import annotations

import asyncio
from typing import Any

from quorate.core.wire.address import is_wildcard, join, parse
from quorate.hosts.admin.server import AdminServer, start_server
from quorate.hosts.host import Host
from quorate.hosts.membership.client_redirect import ADMIN_NAMESPACE, WILDCARD_SUFFIX

ANNOUNCE_TIMEOUT_S = 5.0
ANNOUNCE_PAUSE_S = 1.0


async def start_admin(host: Host, address: str, token: str | None, **options: Any) -> Admin:
    """Serve `host` at `address`. See `start_server` for `options` and errors."""
    return Admin(host, await start_server(host, address, token, **options))


class Admin:
    """The running admin API of a host; `address` is where it listens."""

    def __init__(self, host: Host, server: AdminServer) -> None:
        self._host = host
        self._server = server
        self.address = server.address
        host.survey.admin_certificates = lambda: server.statistics().get("certificates")
        host.members.departure.redirect = server.redirect_clients
        self.drain = server.drain
        self._announcing = asyncio.ensure_future(self._announce())

    async def close(self) -> None:
        """Stop publishing the address, end open watches and stop listening."""
        self._announcing.cancel()
        await asyncio.gather(self._announcing, return_exceptions=True)
        await self._server.close()

    def statistics(self) -> dict[str, object]:
        return self._server.statistics()

    async def _announce(self) -> None:
        """Write this host's admin address to the group, retrying until that succeeds."""
        kv, host_id = self._host.kv.namespace(ADMIN_NAMESPACE, reserved=True), self._host.id
        scheme, separator, rest = self.address.rpartition("://")
        name, port = parse(rest)
        while True:
            with self._host.runtime.group.error_log.attempt(
                "the announcement of the admin address"
            ):
                known = await kv.get(host_id, timeout=ANNOUNCE_TIMEOUT_S)
                key, address = host_id, self.address
                if is_wildcard(name):  # Clients can probably use the same address as peers.
                    if known is not None:
                        await kv.delete(host_id, timeout=ANNOUNCE_TIMEOUT_S)
                    key = host_id + WILDCARD_SUFFIX
                    own = self._host.runtime.own_address.address or self._host.address
                    address = scheme + separator + join(parse(own)[0], port)
                    known = await kv.get(key, timeout=ANNOUNCE_TIMEOUT_S)
                if known != address:
                    await kv.put(key, address, timeout=ANNOUNCE_TIMEOUT_S)
                return
            await asyncio.sleep(ANNOUNCE_PAUSE_S)
