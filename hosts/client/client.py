"""Implements `quorate.connect` and the lifecycle of a client.

A client starts once, and stops once within a bounded time. Its locks, names and leaderships depend
on leases that the client renews itself.
"""

import asyncio
import sys
import threading
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from quorate.core.calls.caller import query_of, read_value
from quorate.core.calls.retry import Retry
from quorate.core.coordination.kv import KV
from quorate.core.coordination.leases import TTL_MIN_S, Leases
from quorate.core.errors import ConfigError, UsageError
from quorate.core.group.transport import TIMEOUT_MAX_S
from quorate.core.system import platform
from quorate.core.system.fence import drop_holds, without_holds
from quorate.core.system.lazy_imports import load_deferred_imports
from quorate.core.system.tasks import run_to_completion
from quorate.hosts.agents.model.log_context import label_log_records
from quorate.hosts.api.client import Client
from quorate.hosts.client.connection import PULSE_S, ClusterLink
from quorate.hosts.client.dial import Dialler
from quorate.hosts.client.host_only import refusal, refusing
from quorate.hosts.client.transport import RemoteTransport
lazy from quorate.consistency.guarantees.session import Session
lazy from quorate.consistency.store.store import Store
lazy from quorate.core.coordination.claims import Claims
lazy from quorate.core.coordination.guards.guards import Guards
lazy from quorate.core.coordination.name_registry import Registry
lazy from quorate.hosts.api.agents import Agents
lazy from quorate.hosts.api.health import Health, health_of
lazy from quorate.hosts.client.services import ClientServices
lazy from quorate.hosts.client.stores import RemoteSession, RemoteStore, RemoteTypedStore
lazy from quorate.hosts.operations import table
lazy from quorate.hosts.queues.workers import Workers
lazy from quorate.hosts.runs.runs import Runs

SERVICES_MODULE: Final = "quorate.hosts.client.services"
if "quorate.hosts.node.host" in sys.modules:  # no later import may block a host; see also `host.py`
    import_module(SERVICES_MODULE)


def _import_services() -> None:
    import_module(SERVICES_MODULE)
    load_deferred_imports()


# A child would keep the modules that another thread has only half imported.
platform.before_fork(_import_services)

_UNTIL_READY: Final = Retry(1_000_000, delay=0.05, delay_max=1)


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
    """A started client. It builds its services when a call first needs one of them."""

    def __init__(self, link: ClusterLink, ttl_s: float) -> None:
        label_log_records()
        self.link = link
        self.transport = RemoteTransport(link)
        self.kv = KV(self.transport)
        self._ttl_s = ttl_s
        self._services: ClientServices | None = None
        self._building = threading.Lock()

    @property
    def services(self) -> ClientServices:
        # Every lease belongs to a service, so this import cannot delay a renewal.
        if self._services is None:
            _import_services()
            with self._building:  # a handle may be made in any thread
                self._services = self._services or ClientServices(self.transport, self._ttl_s)
        return self._services

    async def close(self) -> None:
        try:
            if self._services is not None:
                await self._services.close()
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
        drop_holds(self._made.transport)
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
        return self._parts.services.registry

    @property
    def leases(self) -> Leases:
        return self._parts.services.leases

    @property
    def agents(self) -> Agents:
        return self._parts.services.agents

    @property
    def runs(self) -> Runs:
        return self._parts.services.runs

    @property
    def _claims(self) -> Claims:
        return self._parts.services.claims

    @property
    def _guards(self) -> Guards:
        return self._parts.services.guards

    @property
    def _workers(self) -> Workers:
        return self._parts.services.jobs.workers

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
            retry=_UNTIL_READY,
        )

    async def health(
        self, *, timeout: float | None = None, retry: Retry | int | None = None
    ) -> Health:
        fetch = partial(
            self._parts.transport.once.again,
            lambda left_s: self._parts.link.read("health", left_s),
            timeout=timeout,
            retry=retry,
        )
        return health_of(await read_value(self, "health", fetch))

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
        names_token = fields.get("token") and (fields.get("lock") or fields.get("election"))

        async def call() -> Any:
            with without_holds() if names_token else nullcontext():
                return await once.again(
                    lambda left_s: send(table.WIRE_PREFIX + operation, left_s, request_id, fields),
                    timeout=declared.timeout_s if timeout is None else timeout,
                    request_id=request_id,
                )

        if declared.writes:
            return await call()
        return await read_value(self, query_of(operation, *fields.values()), call)

    def statistics(self) -> dict[str, Any]:
        return {**self._parts.link.statistics(), "leases": self.leases.statistics()}

    cache = refusing("cache")
    backup = refusing("backup")
    snapshot = refusing("snapshot")
    status = refusing("status")
    transfer_leadership = refusing("transfer_leadership")
    finalize_upgrade = refusing("finalize_upgrade")
    ok_to_stop = refusing("ok_to_stop")
    members = property(refusing("members"))
    partition = property(refusing("partition"))
