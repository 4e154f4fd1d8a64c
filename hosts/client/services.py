"""The parts of a client that `kv` does not need. They import most of the package.

This module also imports all that the methods of `RemoteClient` import when they are called.
"""

import asyncio
from contextlib import suppress
from typing import Any, Final, cast

from quorate.core.coordination.claims import Claims
from quorate.core.coordination.guards.guards import Guards
from quorate.core.coordination.leases import Leases
from quorate.core.coordination.name_registry import Registry
from quorate.core.errors import QuorateError
from quorate.hosts.agents.ownership.owner_leases import OwnerLeases
from quorate.hosts.api import health as health
from quorate.hosts.api import shards as shards
from quorate.hosts.api.agents import Agents
from quorate.hosts.client import stores as stores
from quorate.hosts.client.agents import HOST_ONLY, RemoteAgentService
from quorate.hosts.client.calls import RemoteCalls
from quorate.hosts.client.connection import NEW_GROUP
from quorate.hosts.client.consumer_groups import RemoteGroups
from quorate.hosts.client.dial import process_name
from quorate.hosts.client.queues import RemoteJobs
from quorate.hosts.client.runs import RemoteRunService
from quorate.hosts.client.topics import RemoteTopicService
from quorate.hosts.client.transport import RemoteTransport
from quorate.hosts.operations import table as table
from quorate.hosts.runs.runs import Runs
from quorate.hosts.user_code.call_user_code import call_to_end
from quorate.hosts.workers.crash_gate import CrashGate

GIVE_UP_S: Final = 2.0
"""The time limit for revoking leases at shutdown. Leases that are not revoked expire."""


class ClientServices:
    """Everything that a client has besides its connection and `kv`."""

    def __init__(self, transport: RemoteTransport, ttl_s: float) -> None:
        link = self._link = transport.link
        self.leases = Leases(transport, session_ttl_s=ttl_s)
        link.holds_lease_under = self.leases.holds_shorter_than
        self.registry = Registry(transport, self.leases, call_to_end)
        # Each claim has its own lease. After a failover, the old host may submit an acquire after
        # the new host has submitted the release. Only ending the lease then frees the lock.
        process = process_name()
        self.claims = Claims(transport, self.leases, ttl_s, name=process)
        self.guards = Guards(transport, self.leases)
        self.owners = OwnerLeases(transport, "(a client)", ttl_s)
        self.runs = Runs(transport, cast(Any, RemoteRunService(transport)))
        self.calls = RemoteCalls(transport, self.runs)
        gate = CrashGate()
        self.jobs = RemoteJobs(transport, gate)
        self.groups = RemoteGroups(transport, self.leases, gate)
        services: tuple[Any, Any, Any] = (
            RemoteAgentService(transport, self.calls, self.owners),
            self.jobs,
            RemoteTopicService(self.groups),
        )
        self.agents = Agents(transport, *services)
        vars(self.agents).update(HOST_ONLY)
        link.on_connected = lambda: (
            self.leases.on_leader(),
            self.owners.granted.on_leader(),
            self.jobs.on_connected(),
        )
        link.on_new_group = self._on_new_group
        if link.closed:  # first used after the client has stopped
            self.jobs.workers.close()
            self.groups.stop()

    def _on_new_group(self) -> None:
        # A restored group may still have these leases, but not what was done under them since.
        self.leases.lose_all(NEW_GROUP)
        self.owners.granted.lose_all(NEW_GROUP)
        self.guards.on_new_group()
        self.groups.on_new_group()

    async def close(self) -> None:
        self.leases.keepers.cancel()  # first, so that no new work is sent to this process
        await asyncio.gather(self.jobs.workers.drain(), self.groups.drain())
        self.jobs.workers.close()
        self.groups.stop()
        await self.calls.stop()
        if self._link.connection is None:  # not connected, so the leases are left to expire
            await self._link.close()
        await self.guards.stop(give_up=True)
        await self.owners.leave(GIVE_UP_S)
        with suppress(QuorateError):
            await self.leases.revoke_session("the client is closing", timeout=GIVE_UP_S)
        self.owners.stop()
        await self.owners.wait_stopped()
        acquired = list(self.claims.acquired.values())
        await self.leases.stop()
        for lease in acquired:  # their holders have been told that they are lost
            self.leases.drop(lease)
        await asyncio.sleep(0)  # let the cancelled lock holders release their locks
        await self.claims.stop()
