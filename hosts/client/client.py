"""Implements `quorate.connect` and the lifecycle of a client.

A client starts once, and stops once within a bounded time. Its locks, names and leaderships depend
on leases that the client renews itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, cast

from quorate.consistency.store.session import Session
from quorate.consistency.store.store import Store
from quorate.core.errors import ConfigError, QuorateError, UsageError
from quorate.core.group.claims import Claims
from quorate.core.group.crash_suspect_lock import CrashIsolation
from quorate.core.group.guards.guards import Guards
from quorate.core.group.kv import KV
from quorate.core.group.leases import TTL_MIN_S, Leases
from quorate.core.group.name_registry import Registry
from quorate.core.group.transport import TIMEOUT_MAX_S
from quorate.core.retry import Retry
from quorate.core.tasks import run_to_completion
from quorate.hosts.agents.api.agents import Agents
from quorate.hosts.agents.messaging.ask_retry import ALWAYS
from quorate.hosts.agents.ownership.owner_leases import OwnerLeases
from quorate.hosts.agents.runs.runs import Runs
from quorate.hosts.api import table
from quorate.hosts.client.agents import RemoteAgents
from quorate.hosts.client.calls import RemoteCalls
from quorate.hosts.client.connection import NEW_GROUP, PULSE_S, ClusterLink
from quorate.hosts.client.consumer_groups import RemoteGroups
from quorate.hosts.client.dial import Dialler, process_name
from quorate.hosts.client.host_only import refusal, refusing
from quorate.hosts.client.interface import Client
from quorate.hosts.client.queues import RemoteJobs
from quorate.hosts.client.runs import RemoteRuns
from quorate.hosts.client.stores import RemoteSession, RemoteStore, RemoteTypedStore
from quorate.hosts.client.topics import RemoteTopic
from quorate.hosts.client.transport import RemoteTransport
from quorate.hosts.health.diagnosis import Health, health_of
from quorate.hosts.model.log_context import label_log_records
from quorate.hosts.queues.queue import Queue

GIVE_UP_S: Final = 2.0
"""The time limit for revoking leases at shutdown. Leases that are not revoked expire."""


def connect(
    hosts: str = "127.0.0.1:7501",
    *,
    token: str | None = None,
    ca: str | Path | None = None,
    timeout: float = 5.0,
    ttl: float = 10.0,
    silence: float = 3.0,
    discover: bool = True,
    prefer_leader: bool = False,
) -> Client:
    """Create a client, which uses a cluster without being a member.

    The client connects to the admin port of one host, and fails over to another when necessary. It
    connects when you enter `async with` or call `start`. That raises `ConfigError` if the token or
    a certificate is rejected, and `NotCommitted` if no host answers.

    Args:
        hosts: Comma-separated admin addresses, which are tried in order. "dns:name:7501" stands for
            every address of that name.
        token: A bearer token of the admin API.
        ca: The PEM file of the authority that signed the hosts' certificates. If it is given, all
            connections use TLS.
        timeout: The default timeout of calls, in seconds.
        ttl: The TTL in seconds of the leases behind the client's locks, names and leaderships.
        silence: Seconds without a response after which the client switches to another host.
        discover: Whether to try the other members' addresses, as reported by the last host, when
            none of `hosts` can serve.
        prefer_leader: Whether to move to the leader, also after an election. That saves each write
            a hop between hosts, but puts the work of this client on the leader.

    Returns:
        The client, not yet connected.

    Raises:
        ConfigError: An argument is invalid.

    Example:
        ```python
        import asyncio

        import quorate


        async def main() -> None:
            async with quorate.connect("127.0.0.1:7501,127.0.0.1:7502") as cluster:
                await cluster.kv.put("colour", "green")


        asyncio.run(main())
        ```
    """
    given = ("timeout", timeout, 0.001), ("ttl", ttl, TTL_MIN_S), ("silence", silence, PULSE_S)
    for name, seconds, least in given:
        if type(seconds) not in (int, float) or not least <= seconds <= TIMEOUT_MAX_S:
            raise ConfigError(
                f"{name}= must be from {least:g} to {TIMEOUT_MAX_S:g} seconds, not {seconds!r}"
            )
    for name, flag in ("discover", discover), ("prefer_leader", prefer_leader):
        if type(flag) is not bool:
            raise ConfigError(f"{name}= must be True or False, not {flag!r}")
    dialler = Dialler(hosts, token, ca, silence, discover)
    return RemoteClient(lambda: _Components(ClusterLink(dialler, timeout, prefer_leader), ttl))


class _Components:
    def __init__(self, link: ClusterLink, ttl_s: float) -> None:
        label_log_records()
        self.link = link
        transport = self.transport = RemoteTransport(link)
        self.kv = KV(transport)
        self.leases = Leases(transport, session_ttl_s=ttl_s)
        link.holds_lease_under = self.leases.holds_shorter_than
        self.registry = Registry(transport, self.leases)
        # Each claim has its own lease. After a failover, the old host may submit an acquire after
        # the new host has submitted the release. Only ending the lease then frees the lock.
        process = process_name()
        self.claims = Claims(transport, self.leases, ttl_s, name=process)
        self.guards = Guards(transport, self.leases)
        self.owners = OwnerLeases(transport, "(a client)", ttl_s)
        self.runs = RemoteRuns(transport)
        self.calls = RemoteCalls(transport, self.runs)
        suspects = CrashIsolation()
        self.jobs = RemoteJobs(transport, suspects)
        self.groups = RemoteGroups(transport, self.leases, suspects)
        self.agents = RemoteAgents(transport, self.calls, self.owners, self.jobs, self.groups)
        link.on_connected = lambda: (
            self.leases.on_leader(),
            self.owners.granted.on_leader(),
            self.jobs.on_connected(),
        )
        link.on_new_group = self._on_new_group

    def _on_new_group(self) -> None:
        # A restored group may still have these leases, but not what was done under them since.
        self.leases.lose_all(NEW_GROUP)
        self.owners.granted.lose_all(NEW_GROUP)
        self.guards.on_new_group()
        self.groups.on_new_group()

    async def close(self) -> None:
        try:
            self.leases.keepers.cancel()  # first, so that no new work is sent to this process
            await asyncio.gather(self.jobs.workers.drain(), self.groups.drain())
            self.jobs.workers.close()
            self.groups.stop()
            await self.calls.stop()
            if self.link.connection is None:  # not connected, so the leases are left to expire
                await self.link.close()
            await self.guards.stop(give_up=True)
            await self.owners.leave(GIVE_UP_S)
            with suppress(QuorateError):
                await self.leases.revoke_session(timeout=GIVE_UP_S)
            self.owners.stop()
            await self.owners.wait_stopped()
            acquired = list(self.claims.acquired.values())
            await self.leases.stop()
            for lease in acquired:  # their holders have been told that they are lost
                self.leases.drop(lease)
            await asyncio.sleep(0)  # let the cancelled lock holders release their locks
            await self.claims.stop()
        finally:
            self.transport.failures.flush()
            await self.link.close()


class RemoteClient(Client):
    """The client that `connect` returns. `Client` documents the methods."""

    def __init__(self, make: Callable[[], _Components]) -> None:
        self._make = make
        self._made: _Components | None = None
        self._stopping: asyncio.Task[None] | None = None

    async def start(self) -> None:
        if self._made is not None:
            raise UsageError("this client was started already: call quorate.connect() for another")
        self._made = self._make()
        try:
            await self._made.link.open()
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        if self._made is None or self._made.link.forked:
            return
        if self._stopping is None:
            self._stopping = self._made.link.own_loop.create_task(self._made.close(), "stop client")
        await run_to_completion(self._stopping)

    @property
    def _parts(self) -> _Components:
        if self._made is None:
            raise UsageError("this client was not started: use `async with` or `start()`")
        return self._made

    @property
    def kv(self) -> KV:
        return self._parts.kv

    @property
    def registry(self) -> Registry:
        return self._parts.registry

    @property
    def leases(self) -> Leases:
        return self._parts.leases

    @property
    def agents(self) -> Agents:
        return self._parts.agents

    @property
    def runs(self) -> Runs:
        return self._parts.runs

    @property
    def _claims(self) -> Claims:
        return self._parts.claims

    @property
    def _guards(self) -> Guards:
        return self._parts.guards

    def _queue(self, *args: Any, **options: Any) -> Queue[Any]:
        return Queue(self._parts.transport, cast(Any, self._parts.jobs), *args, **options)

    def _topic(self, name: str, kind: Any, **limits: float | None) -> RemoteTopic:
        return RemoteTopic(self._parts.groups, name, kind, **limits)

    def store(self, name: str, **options: Any) -> Store:
        if options.pop("merge", None) is not None:
            raise refusal("store(merge=)")
        kind = options.pop("type", None)
        store = RemoteStore(self._parts.transport, name, options)
        return store if kind is None else RemoteTypedStore(store, kind)

    def session(self, token: bytes | None = None) -> Session:
        return RemoteSession(self._parts.transport, token)

    async def ready(self, timeout: float = 10.0) -> None:
        await self._parts.transport.once.again(
            lambda left_s: self._parts.link.read("group.ready", left_s),
            timeout=timeout,
            retry=ALWAYS,
        )

    async def health(
        self, *, timeout: float | None = None, retry: Retry | int | None = None
    ) -> Health:
        verdict = await self._parts.transport.once.again(
            lambda left_s: self._parts.link.read("health", left_s), timeout=timeout, retry=retry
        )
        return health_of(verdict)

    async def request(
        self,
        operation: str,
        /,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        **fields: Any,
    ) -> Any:
        link, once = self._parts.link, self._parts.transport.once
        declared = table.callable_by_name(operation)
        send = link.change if declared.writes else link.read
        return await once.again(
            lambda left_s: send(table.WIRE_PREFIX + operation, left_s, request_id, fields),
            timeout=declared.timeout_s if timeout is None else timeout,
            request_id=request_id,
        )

    def statistics(self) -> dict[str, Any]:
        parts = self._parts
        return {**parts.link.statistics(), "leases": parts.leases.statistics()}

    cache = refusing("cache")
    backup = refusing("backup")
    snapshot = refusing("snapshot")
    status = refusing("status")
    transfer_leadership = refusing("transfer_leadership")
    finalize_upgrade = refusing("finalize_upgrade")
    ok_to_stop = refusing("ok_to_stop")
    members = property(refusing("members"))
    partition = property(refusing("partition"))
