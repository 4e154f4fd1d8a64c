"""Defines `Host`, one member of a cluster, with its lifecycle and public API.

A host starts once, and stops once within a bounded time. If its disk fails or it detects an
invariant violation, it stops serving and reports the reason. It never attempts a repair.
"""

import asyncio
import os
import sys
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any, Final, Literal, Self, TypeForm, Unpack
from weakref import WeakSet

from quorate.consistency.cache.cache import Cache
from quorate.consistency.guarantees.levels import OnPartition, UpdateLevel
from quorate.consistency.guarantees.session import Session
from quorate.consistency.replica.definitions import SIBLINGS_MAX
from quorate.consistency.store.store import Store
from quorate.consistency.store.system_stores import refuse_internal_store
from quorate.core.calls.caller import check_read, query_of, read_value, without_refusals
from quorate.core.calls.public_api import PublicApi
from quorate.core.calls.retry import Retry
from quorate.core.coordination.claims import Claims
from quorate.core.coordination.guards.guards import Guards
from quorate.core.coordination.kv import KV
from quorate.core.coordination.leases import Leases
from quorate.core.coordination.name_registry import Registry
from quorate.core.errors import (
    ConfigError,
    InvariantBroken,
    NotCommitted,
    QuorateError,
    RemovedFromCluster,
    Stopped,
    Timeout,
    Unavailable,
    UsageError,
)
from quorate.core.raft.members import Configuration
from quorate.core.system.fence import drop_holds, unfenced
from quorate.core.system.forks import keep_loop_from_children, tell_children
from quorate.core.system.lazy_imports import resolve_lazy_imports
from quorate.core.system.tasks import (
    cancel_and_wait,
    loop_countdown,
    resolve,
    run_to_completion,
    shield,
    start_task,
    time_limit,
)
from quorate.core.values.typed import UNTYPED
from quorate.hosts.api.agent import Agent
from quorate.hosts.api.agents import Agents
from quorate.hosts.api.client import Client
from quorate.hosts.api.health import Health, health_of
from quorate.hosts.node import shutdown
from quorate.hosts.node.datadir import diverged
from quorate.hosts.node.datadir.folder import LOG, known_host
from quorate.hosts.node.datadir.permissions import name_open_keys
from quorate.hosts.node.health.collect import HealthCollector
from quorate.hosts.node.health.damage_monitor import monitor_damage
from quorate.hosts.node.health.status import statistics_of, status_of
from quorate.hosts.node.membership.discovery import discover
from quorate.hosts.node.membership.joining import ask_to_join
from quorate.hosts.node.membership.leaving import leave_cluster
from quorate.hosts.node.membership.members import Members
from quorate.hosts.node.membership.store_handover import hand_over_stores
from quorate.hosts.node.partition.partition import Partition
from quorate.hosts.node.runtime.dependencies import HostDependencies
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.node.runtime.upgrade_check import check_before_opening, member_below_floor
from quorate.hosts.queues.workers import Workers
from quorate.hosts.runs.runs import Runs
from quorate.hosts.settings.config import SHARED, Settings, check_host_id, make_settings
from quorate.hosts.settings.default_timeouts import REMOVE_TIMEOUT_S
from quorate.hosts.settings.interpreter import tune_interpreter
from quorate.hosts.settings.keywords import CacheKeywords, HostSettings
from quorate.hosts.settings.value_checks import check_placeholder, checked_path
from quorate.hosts.workers.departure import Phase
lazy from quorate.hosts.node.backup.create import back_up
lazy from quorate.hosts.node.backup.info import BackupInfo

State = Literal["new", "starting", "running", "stopping", "stopped", "failed"]
if "quorate.hosts.client.client" in sys.modules:  # its deferred import would block a host's loop
    import_module("quorate.hosts.client.services")

ADMIN_MODULE = "quorate.hosts.server.server"
CALL_MODULE = "quorate.hosts.operations.call"
"""Both are imported by name when they are needed, because they depend on `Host`."""
ADMIN_CLOSE_S = 1.0
QUICK_GRACE_S = 5.0
"""The default grace period of handlers when all hosts stop together, as at the end of a test."""
READY_TIME_S = 2.0
"""How long `ready` waits for the leader to report the cluster time."""
READY_RETRY_S = 0.05
_started: Final[WeakSet[Host]] = WeakSet()


class Host(Client, PublicApi):
    """A member of a cluster that runs in the current process.

    A host holds a replica of the cluster's data, takes part in the Raft group and runs agents. Use
    it with `async with`, or call `start` and `stop`. A stopped host cannot be started again; create
    a new `Host` with the same folder.

    Args:
        host_id: The ID of the host, unique in the cluster. It has 1 to 63 of the characters `a-z
            0-9 . _ -`, and starts with a letter or a digit.
        data: The data folder, which is created if necessary. Only one process can use it at a time.
        **settings: Any fields of `Settings`, such as `peers` (addresses by host ID), `admin` (the
            address for clients and HTTP), and `tls` and `admin_tls` (each a `TlsFiles`).
            `docs/reference/hosts.md` describes them all.

    Raises:
        ConfigError: The ID or a setting is invalid.

    Example:
        ```python
        import asyncio

        import quorate


        async def main() -> None:
            async with quorate.Host("a", data="data/a") as host:
                await host.ready()
                await host.kv.put("colour", "green")
                print(await host.kv.get("colour"))


        asyncio.run(main())
        ```
    """

    _quorate_hidden = "configuration dependencies reload_files runtime survey"

    members: Members
    """Lists and changes the members of the cluster. Available once the host has started."""

    def __init__(self, host_id: str, *, data: str | Path, **settings: Unpack[HostSettings]) -> None:
        self.id = check_host_id(host_id)
        self.data = Path(checked_path(data, "data"))
        self.settings: Settings = make_settings(settings)
        for name in SHARED:
            text = getattr(self.settings, name) or ""
            check_placeholder(text, name, is_in_use=os.path.isdir(self.data / LOG))
        peers = self.settings.listed_peers
        if peers and host_id not in peers and not self.settings.join:
            raise ConfigError(
                f"peers does not name this host {host_id!r} (it names {', '.join(sorted(peers))}); "
                "add it, or set join='host:port' to join a running cluster"
            )
        own = peers.get(host_id)
        self._listen = own if own and "listen" not in settings else self.settings.listen
        self.dependencies = HostDependencies()
        self.state: State = "new"
        self.failure: QuorateError | None = None
        self.admin_address: str | None = None
        self._admin: Any = None
        self._runtime: Runtime | None = None
        self._forked_runtime: Runtime | None = None
        self._ended: asyncio.Future[QuorateError | None] | None = None
        self._stopping: asyncio.Task[None] | None = None
        self._background: list[asyncio.Task[None]] = []
        self._leaving: asyncio.Task[None] | None = None

    @classmethod
    def open(
        cls, data: str | Path, *, host_id: str | None = None, **settings: Unpack[HostSettings]
    ) -> Self:
        """Create a host from its data folder, without starting it.

        Without `peers` or `join`, a new folder becomes a cluster of one, to which hosts can be
        added later.

        Args:
            data: The data folder.
            host_id: The ID to use if the folder is new. Defaults to the folder's name in lower
                case. An existing folder keeps its recorded ID.
            **settings: Any fields of `Settings`.

        Returns:
            The host, for use with `async with`.

        Raises:
            ConfigError: The ID or a setting is invalid.
            WrongDataFolder: The folder is in use.
        """
        path = Path(checked_path(data, "data"))
        return cls(known_host(path) or host_id or path.name.lower(), data=path, **settings)

    # --- starting --------------------------------------------------------------------------------

    @unfenced
    async def start(self) -> None:
        """Open the data folder, listen for peers and take part in the cluster.

        The call returns when the host is listening. Use `ready` to wait until it can serve
        requests.

        Raises:
            ConfigError: An address or a certificate cannot be used.
            WrongDataFolder: The folder is in use, or belongs to another host, cluster or release.
                Or the cluster runs the previous release, and has not finalized that upgrade.
            CorruptStorage: The data in the folder is damaged.
            StorageFailed: The folder cannot be read or written.
            InvariantBroken: The hosts' states have diverged, and an operator must choose one.
            UsageError: The host was already started.
        """
        if self.state != "new":
            raise UsageError(f"host {self.id!r} is {self.state}: make a new Host to start again")
        self.state = "starting"
        name_open_keys(self.settings)
        # These slow imports block the loop, so do them before peers expect heartbeats.
        if self.settings.admin is not None:
            import_module(ADMIN_MODULE)
        resolve_lazy_imports()
        if self.settings.tune_interpreter:
            tune_interpreter()
        loop = asyncio.get_running_loop()
        keep_loop_from_children(loop)
        self._ended = loop.create_future()
        try:
            diverged.quarantine(self.data)
            dependencies = self.dependencies
            if member := member_below_floor(self.id, self.data, self.settings):
                work = check_before_opening(member, self.settings, self._listen, dependencies)
                checking = self._spawn(work, "check the upgrade")
                await asyncio.wait([checking])
                if self._stopping is not None:
                    return
                checking.result()
            folder = dependencies.open_folder(
                self.data, self.id, self.settings, loop, dependencies.faults
            )
            try:
                runtime = Runtime(
                    self.id,
                    self.settings,
                    self._listen,
                    folder=folder,
                    loop=loop,
                    on_fatal=self._on_fatal,
                    dependencies=dependencies,
                )
            except BaseException:
                folder.close(flush=False)
                raise
            self._runtime = runtime
            _started.add(self)
            tell_children(self._on_forked)
            self.members = Members(runtime, check=self.check, wait_until=self._wait_until)
            self.survey = HealthCollector(runtime, self.status)
            await folder.prepare_stores(self.id, self.settings)
            if self._stopping is not None:
                return
            await runtime.start()
            if (address := self.settings.admin) is not None:
                self._admin = await import_module(ADMIN_MODULE).start_server(self, address)
                self.admin_address = self._admin.address
                resolve_lazy_imports()  # of the handlers, which the server has loaded by name
            self._spawn(self.members.maintain(), "maintain members")
            if runtime.bootstrap.ticket:
                self._spawn(ask_to_join(runtime), "join")
            if runtime.disk.files():  # a simulated folder has none
                self._spawn(monitor_damage(runtime, self.survey, self.members), "monitor damage")
            if (name := self.settings.peers_name) is not None:
                self._spawn(discover(runtime, name), "discover")
        except BaseException:
            await self.stop()
            raise
        if self.state == "starting":
            self.state = "running"

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        """Start background work, which a stop ends."""
        task = start_task(asyncio.get_running_loop(), work, name=name)
        self._background.append(task)
        return task

    def _on_fatal(self, error: BaseException) -> None:
        """Stop serving permanently. Nothing is sent, persisted or applied after this call."""
        if self.failure is not None or self.state == "stopped":
            return
        self.failure = _as_quorate(error, self.id)
        if self.state != "stopping":
            self.state = "failed"
        if self._runtime is not None:
            self._runtime.be_quiet(self.failure)
            # close the connections, so that followers notice immediately
            if self.state == "failed":
                work = self._runtime.mesh.close()
                self._leaving = start_task(asyncio.get_running_loop(), work, name="leave")
        resolve(self._ended, self.failure)

    def _on_forked(self) -> None:
        """Disable the host in a forked child, but keep its parts alive so that none is closed."""
        self._forked_runtime, self._runtime = self._runtime, None
        self.state = "stopped"
        self.failure = UsageError(
            f"host {self.id!r} runs in process {os.getppid()}, and cannot be used in a forked "
            "child: make the call in the parent, connect with quorate.connect(), or start "
            "another host in the child"
        )

    # --- status -----------------------------------------------------------------------------------

    @property
    def _is_opening(self) -> bool:
        return self.state == "starting" and self._runtime is None

    def check(self) -> None:
        """Check that the host is starting or running.

        Raises:
            Stopped: The host is new, stopping or stopped.
            QuorateError: The host has failed. This is the error in `failure`.
        """
        if self.failure is not None:
            raise self.failure
        if self.state not in ("starting", "running"):
            raise Stopped(f"host {self.id!r} is {self.state}")

    async def ready(self, timeout: float = 10.0) -> None:
        """Wait until the host knows a leader and has caught up with the committed log.

        Args:
            timeout: Seconds to wait.

        Raises:
            Unavailable: The host was not ready in time. The error is a `Timeout` or the specific
                cause, such as `NoQuorum`. `RemovedFromCluster` does not wait for the timeout.
            QuorateError: The host has stopped or failed.
        """
        left = loop_countdown(timeout)
        not_ready = f"host {self.id!r} is not ready after {timeout:g} s"
        error: QuorateError = Timeout(not_ready)
        while left():
            self.check()
            if not self._is_opening:
                try:
                    await self.runtime.group.reads.wait_read_point(left())
                    with suppress(Unavailable):  # a host that cannot write still serves reads
                        await self.runtime.group.sync_time(min(READY_TIME_S, left()))
                    return
                except NotCommitted as unavailable:
                    error = unavailable
                # A joining host has a leader, although a lagging member may call it removed.
                is_removed = isinstance(error, RemovedFromCluster) and not self.runtime.group.leader
                if is_removed and not self.runtime.bootstrap.may_return:
                    raise error
            await asyncio.sleep(min(READY_RETRY_S, left()))
        self.check()
        if self._is_opening:
            raise error
        waits_for = self.runtime.bootstrap.waits_for(self.runtime.group.leader)
        if waits_for is not None and not self.runtime.group.is_removed():
            for peer, link in self.runtime.mesh.reachability().items():
                if problem := link.get("problem"):  # such as a rejected certificate
                    waits_for = f"Link to {peer}: {problem}. {waits_for}"
            raise Timeout(f"{not_ready}: {waits_for}")
        raise error

    async def _wait_until[T](self, look: Callable[[], T | None], timeout_s: float, what: str) -> T:
        """Return the first result of `look()` that is not None, or raise `Timeout(what)`.

        `look` is called again whenever `Runtime.changes` is notified.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(max(0.0, timeout_s)):
                while (result := look()) is None:
                    self.check()
                    await self.runtime.changes.wait()
                return result
        raise Timeout(what)

    def status(self) -> dict[str, Any]:
        """Return this host's view of itself and the cluster, without contacting other hosts.

        Returns:
            Plain values, including `host`, `cluster`, `state`, `failure`, `in_service`, `ready` and
            `members`. A started host adds its Raft status, such as `role`, `leader`, `term` and
            `commit_index`, and `leaving`, the phase of its stop or removal.
        """
        check_read("host.status()")
        in_service = self.state == "running" and self.failure is None
        known: dict[str, Any] = {
            "host": self.id,
            "cluster": self.settings.cluster,
            "state": self.state,
            "failure": None if self.failure is None else str(self.failure),
            "in_service": in_service,
            "ready": False,
            "admin_address": self.admin_address,
            "members": [],
        }
        if self.state == "new" or self._is_opening or self.runtime.driver is None:
            return known
        return known | status_of(self.runtime, address=self.address, in_service=in_service)

    async def health(
        self, *, timeout: float | None = None, retry: Retry | int | None = None
    ) -> Health:
        """Ask all hosts for their status, and report the cluster's problems with their remedies.

        The call needs no quorum. It returns within `timeout` even if some hosts do not answer.

        Args:
            timeout: Seconds to wait for the other hosts. Defaults to `timeout_s`.
            retry: Ignored on a host; only a client has a request to retry.

        Returns:
            The cluster's health, which is true if there is no problem.

        Raises:
            Stopped: This host is stopping or has stopped.
        """
        asked = partial(self.survey.health, self.runtime.group.seconds(timeout))
        fetch = partial(self.runtime.own_loop.bring, asked)
        return health_of(await read_value(self, "health", fetch))

    async def ok_to_stop(self, host: str | None = None, *, timeout: float | None = None) -> Health:
        """Report whether a member can be stopped now without a loss of availability or data.

        That requires a majority of the voters to be up and caught up without it, and another
        reachable copy of each of its store keys and updates. Other problems do not count. The
        answer reserves nothing, so stop only one host at a time.

        Args:
            host: The ID of the member. Defaults to this host.
            timeout: Seconds to wait for the other hosts. Defaults to `timeout_s`.

        Returns:
            The answer, which is true if the host is safe to stop. `problems` has the reasons.

        Raises:
            NotFound: The host is not a member.
            Stopped: This host is stopping or has stopped.
        """
        asked = partial(
            self.survey.ok_to_stop, host or self.id, self.runtime.group.seconds(timeout)
        )
        fetch = partial(self.runtime.own_loop.bring, asked)
        return health_of(await read_value(self, query_of("ok_to_stop", host), fetch))

    async def request(
        self,
        operation: str,
        /,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        **fields: Any,
    ) -> Any:
        """Run an operation of the HTTP API on this host, by its name, such as "members.list".

        Args:
            operation: The name in the tables of the HTTP API. Streams cannot be called this way.
            timeout: Seconds to wait for the cluster. Defaults to `timeout_s`.
            request_id: Makes a write idempotent.
            **fields: The operation's path parameters, query parameters and body fields.

        Returns:
            The response as a dictionary of Python values.

        Raises:
            UsageError: The operation does not exist, or a field is missing or invalid.
            Unavailable: The cluster did not answer in time. `outcome` says whether a write may
                have happened.
        """
        self.check()
        api = import_module(CALL_MODULE)
        if timeout is None:
            timeout = api.table.callable_by_name(operation).timeout_s
        call = api.Call(self, "admin", self.runtime.group.seconds(timeout), request_id)
        send = partial(self.runtime.own_loop.bring, partial(call.perform, operation, fields))
        if api.table.callable_by_name(operation).writes:
            return await without_refusals(send)
        return await read_value(self, query_of(operation, *fields.values()), send)

    def statistics(self) -> dict[str, Any]:
        """Return this host's counters and gauges.

        Returns:
            A nested dictionary with one entry for each component. It is empty before `start`.
        """
        return {} if self._runtime is None else statistics_of(self._runtime)

    # --- components -------------------------------------------------------------------------------

    @property
    def runtime(self) -> Runtime:
        """The internal components. Raises `UsageError` before `start` and in a forked child."""
        if self._runtime is None:
            raise self.failure or UsageError(
                f"host {self.id!r} was not started: use `async with` or `start()`"
            )
        return self._runtime

    @property
    def kv(self) -> KV:
        """The linearizable key-value store of the Raft group."""
        return self.runtime.kv

    @property
    def registry(self) -> Registry:
        """The registry of cluster-wide names."""
        return self.runtime.registry

    @property
    def leases(self) -> Leases:
        """The leases that this host renews."""
        return self.runtime.leases

    @property
    def _claims(self) -> Claims:
        return self.runtime.claims

    @property
    def _guards(self) -> Guards:
        return self.runtime.guards

    @property
    def _workers(self) -> Workers:
        return self.runtime.queues.workers

    @property
    def configuration(self) -> Configuration:
        """Internal. The group's membership, as this host knows it."""
        return Configuration() if self._runtime is None else self._runtime.configuration

    @property
    def address(self) -> str:
        """The address that peers dial: `advertise`, or else the bound address."""
        runtime = self._runtime
        if runtime is None:
            return self.settings.advertise or self._listen
        advertised = runtime.own_address.address if self.settings.advertise else None
        return advertised or runtime.mesh.address or self._listen

    @property
    def leader(self) -> str | None:
        """The ID of the leader, or None if this host knows of none."""
        check_read("host.leader")
        return None if self._runtime is None else self._runtime.group.leader

    @property
    def agents(self) -> Agents:
        """Starts, finds, calls, moves and stops named agents (actors) on any host."""
        return self.runtime.agents.facade

    @property
    def runs(self) -> Runs:
        """Starts, finds, watches, cancels and schedules runs (durable workflows)."""
        return self.runtime.agents.parts.runs

    def cache(self, name: str, **options: Unpack[CacheKeywords]) -> Cache:
        """Open a cluster-wide cache.

        One host computes each missing key while the others wait. By default, a read never returns a
        value from before an invalidation.

        Args:
            name: The name of the cache.
            **options: `ttl`, `stale` and `error_ttl` in seconds, and any other field of
                `CacheOptions`.

        Returns:
            The cache.

        Raises:
            ConfigError: The cache is already open with different options.
        """
        return self.runtime.caches.open(name, **options)

    @property
    def partition(self) -> Partition:
        """This host's view of network partitions, and of what each heal reconciled."""
        return self.runtime.partition

    # --- stores -----------------------------------------------------------------------------------

    def store[V = Any](
        self,
        name: str,
        *,
        type: TypeForm[V] = UNTYPED,
        replicas: int | None = None,
        resolver: str | None = None,
        merge: Callable[[list[Any]], Any] | None = None,
        merge_samples: list[Any] | None = None,
        siblings_max: int = SIBLINGS_MAX,
        on_partition: OnPartition = "continue",
        consistency: UpdateLevel | None = None,
        durable: bool = True,
    ) -> Store[V]:
        """Open a replicated store, and create it on first use.

        The first caller fixes `replicas` and `resolver` for the whole cluster; later callers can
        omit them. `on_partition`, `consistency` and `durable` are only the defaults for calls on
        the returned handle.

        Args:
            name: The name of the store.
            type: The type of the store's plain (non-CRDT) values.
            replicas: The number of hosts that keep each key. A new store defaults to 3.
            resolver: How concurrent writes are resolved: "lww" (last writer wins), "siblings" (keep
                all values) or "merge".
            merge: The function that combines concurrent values for the "merge" resolver.
            merge_samples: Sample values on which `merge` is tested before it is accepted.
            siblings_max: The maximum number of concurrent values of a key, 64 by default. A key
                with more raises `TooManySiblings`.
            on_partition: What calls do while this host cannot reach a majority: "pause", "continue"
                or "degraded".
            consistency: "strong", "session" or "eventual". The default is "strong". With
                `replicas`, `durable=False` or a resolver other than "lww", a plain write raises
                `UsageError` unless the store or the call names its level.
            durable: Whether a write waits until it is on disk.

        Returns:
            A handle for the store.

        Raises:
            ConfigError: An option contradicts the store's definition. If this host does not know
                the definition yet, a later call on the handle raises the error.
            UsageError: The name or an option is invalid.
        """
        refuse_internal_store(name)
        return self.runtime.own_loop.call(
            lambda: self.runtime.stores.request_handler.store(
                name,
                type=type,
                replicas=replicas,
                resolver=resolver,
                merge=merge,
                merge_samples=merge_samples,
                siblings_max=siblings_max,
                on_partition=on_partition,
                consistency=consistency,
                durable=durable,
            )
        )

    def session(self, token: bytes | None = None) -> Session:
        """Create a store session, in which reads see the session's earlier reads and writes.

        Args:
            token: The token of another session, to continue that session here.

        Returns:
            The session, for use with `async with`.

        Raises:
            ForgedToken: The token is truncated, altered or from another cluster.
        """
        return self.runtime.own_loop.call(
            lambda: self.runtime.stores.request_handler.session(token)
        )

    async def backup(
        self, path: str | Path, *, history: bool = False, timeout: float | None = None
    ) -> BackupInfo:
        """Write a consistent, checksummed backup of the running cluster to one file.

        The backup contains every write that was acknowledged before the call, except store updates
        that only unreachable members have (see `BackupInfo.missing`). `quorate.restore` creates a
        new cluster from it.

        Args:
            path: The file to write. It is replaced only when the backup is complete, and only its
                owner can read it.
            history: Keep the history for watches, so that they can resume at earlier cursors after
                a restore. The file then contains deleted values.
            timeout: Seconds for the whole backup. By default there is no limit.

        Returns:
            A summary of the backup.

        Raises:
            Unavailable: The cluster cannot be copied now, the disk is full, or the timeout passed.
            UsageError: The path cannot be written.
        """
        return await back_up(self.runtime, path, timeout, history=history)

    async def leave(self, *, timeout: float | None = None) -> None:
        """Remove this host from the cluster gracefully. Call `stop` afterwards.

        Once the leader has checked that a majority would remain, the host lets its running steps,
        jobs and handlers finish, and moves its agents (`drain_timeout_s`). It then sends its
        clients to other hosts, hands over its store keys and leaves the Raft group. Between the
        last two steps it rejects store updates, because no other host would receive them.

        After an error the host keeps its data and continues to serve. If the error's `outcome` is
        "unknown", the host may have been removed anyway. It then learns of the removal and rejects
        calls.

        Args:
            timeout: Seconds to wait for the check, and again after the work, 60 by default.

        Raises:
            Timeout: The keys were not handed over in time. The message names the store, the key and
                the host that lacks it.
            MembershipRefused: The group cannot remove this host now.
            Unavailable: The group did not confirm the removal.
        """
        seconds = REMOVE_TIMEOUT_S if timeout is None else timeout
        clients = self.members.clients
        work = self.members.work
        await self.members.check_removal(self.id, seconds)
        try:
            await work.run(self.settings.drain_timeout_s)
            left = loop_countdown(seconds)
            await clients.send_clients_away(seconds / 2, avoided_s=seconds)
            await self.runtime.stores.drain(left())
            try:
                await self.members.remove(self.id, timeout=max(0.1, left()))
            except BaseException:
                self.runtime.stores.stay()
                raise
        except BaseException:
            clients.stay()
            work.stay()
            raise
        self.runtime.departure.advance(Phase.FINISHING_STEPS)  # it never takes work again
        self._workers.close()

    # --- admin actions ----------------------------------------------------------------------------

    async def transfer_leadership(
        self,
        to: str | None = None,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> str:
        """Transfer the Raft leadership to another voter.

        Args:
            to: The ID of the new leader. Defaults to the most up-to-date voter.
            timeout: Seconds to wait. Defaults to `timeout_s`.
            request_id: Makes the call idempotent, so that it can be repeated after an unknown
                outcome.
            retry: The number of attempts, or a `Retry` policy. By default there is one attempt.

        Returns:
            The ID of the new leader.

        Raises:
            MembershipRefused: The leadership cannot be transferred to that host now.
            Unavailable: There is no leader, or the transfer was not confirmed in time.
        """
        seconds = self.runtime.group.seconds(timeout)
        return await self.members.transfer(to, seconds, request_id, retry)

    async def finalize_upgrade(self, *, timeout: float | None = None) -> int:
        """Switch the cluster to this release's command version, despite `command_version_max`.

        Afterwards, no host can be rolled back to an earlier release. The call is idempotent.

        Args:
            timeout: Seconds to wait. Defaults to `timeout_s`.

        Returns:
            The cluster's command version.

        Raises:
            NotCommitted: A member runs an earlier release, or has not connected to this host.
            Unavailable: There is no leader, or the switch was not confirmed in time.
        """
        return await self.runtime.group.versions.finalize(self.runtime.group.seconds(timeout))

    async def snapshot(self, *, timeout: float = 60.0) -> dict[str, Any]:
        """Take a Raft snapshot of this host's state. It is deleted after five minutes without use.

        Args:
            timeout: Seconds to wait.

        Returns:
            The snapshot's `id`, `index`, `term`, `size_bytes` and `sha256`.

        Raises:
            Timeout: The snapshot was not finished in time.
            StorageFull: The disk is full.
            Overloaded: The host cannot start another snapshot now.
            Stopped: The host is not running.
        """
        self.check()
        self.runtime.own_loop.check()
        async with time_limit(timeout, "the snapshot was not made"):
            made = await self.runtime.folder.make_snapshot()
        self.runtime.reporter.on_snapshot_made(made["index"], made["size_bytes"])
        return made

    # --- stopping --------------------------------------------------------------------------------

    async def wait_stopped(self) -> QuorateError | None:
        """Wait until the host has stopped or failed.

        Returns:
            The error that made the host fail, or None after `stop` or `kill`.

        Raises:
            UsageError: The host was never started.
        """
        if self._ended is None:
            raise UsageError(f"host {self.id!r} was not started")
        ended = self._ended
        if ended.done() or self._runtime is None:
            return await shield(ended)
        return await self._runtime.own_loop.bring(lambda: _outcome(ended))

    def reload_files(self) -> None:
        """Apply changed files of the admin API now. Each new peer link checks its own files."""
        if self._admin is not None:
            self._admin.reload_files()

    async def stop(self, *, hand_over: bool = True) -> None:
        """Stop the host gracefully. It remains a member, unless `leave_on_stop` is set.

        The host answers its clients and sends them to other hosts (`client_grace_s`). It lets its
        running steps, jobs and handlers finish, and moves its agents (`drain_timeout_s`). A SIGTERM
        or SIGINT ends that wait. It then releases its leases and leadership (`stop_timeout_s`). In
        the rest of `drain_timeout_s` it passes on store data that only it has, and logs a warning
        if some remains. Then it ends all calls, flushes its state and closes its files. The whole
        stop takes at most the sum of the three settings, unless a worker has a longer `grace`.

        The call does not raise if the host has already stopped. If it is cancelled, the shutdown
        finishes before the cancellation propagates.

        Args:
            hand_over: Whether to hand over clients, agents, leases and leadership. Pass False when
                all hosts stop together. Running steps are then interrupted, and handlers get 5 s.
        """
        await self._bring(lambda: self._stop(graceful=self.state == "running", hand_over=hand_over))

    async def kill(self) -> None:
        """Stop the host as if it had crashed, without a handover or a flush. For tests.

        The call does not raise if the host has already stopped.
        """
        if self._runtime is not None:
            self._runtime.departure.is_killed = True
        await self._bring(lambda: self._stop(graceful=False))

    async def _bring(self, stop: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run `stop` on the host's event loop, which may not be the caller's."""
        runtime = self._runtime
        if runtime is None or self.state in ("new", "stopped"):
            await stop()
        else:
            drop_holds(runtime.group)
            await runtime.own_loop.bring(stop)

    async def _stop(self, *, graceful: bool, hand_over: bool = False) -> None:
        if self.state in ("new", "stopped"):
            return
        if self._stopping is not None and self.state == "running" and not graceful:
            self._workers.close()  # a kill ends the grace period of an orderly stop
            self.runtime.hurry()
        if self._stopping is None:
            work = self._take_down(graceful, graceful and hand_over)
            self._stopping = start_task(asyncio.get_running_loop(), work, name=f"stop {self.id}")
        await run_to_completion(self._stopping)

    async def _take_down(self, graceful: bool, hand_over: bool) -> None:
        if self._runtime is not None:
            self._runtime.begin_stop()
        try:  # the host keeps running meanwhile, because its steps and handlers may use it
            if hand_over:
                await shutdown.finish_work(self.runtime, self._admin and self._admin.drain)
            elif graceful:
                await drain_workers([self])
        finally:
            await self._close(graceful, hand_over)

    async def _close(self, graceful: bool, hand_over: bool) -> None:
        self.state = "stopping"
        runtime = self._runtime
        if runtime is not None:
            runtime.departure.advance(Phase.HANDING_OVER)
            self._workers.close()
        await cancel_and_wait(self._background)
        if self._leaving is not None:
            await asyncio.gather(self._leaving, return_exceptions=True)
        if self._admin is not None:
            admin, self._admin = self._admin, None
            with suppress(Exception):  # whatever the admin server does, the host stops
                async with asyncio.timeout(ADMIN_CLOSE_S):
                    await admin.close()
        try:
            if runtime is not None:
                if hand_over:
                    await shutdown.hand_over(runtime)
                flush = graceful and self.failure is None
                await runtime.end_work(hand_back=flush)
                # After the agents' last update.
                if flush and hand_over and self.settings.leave_on_stop:
                    await leave_cluster(runtime, self.members)
                elif hand_over:
                    await hand_over_stores(runtime)
                await runtime.close(flush=flush)
        finally:
            self.state = "stopped" if self.failure is None else "failed"
            resolve(self._ended)

    def __repr__(self) -> str:
        return f"<Host {self.id!r} {self.state}>"


def hosts_on(loop: asyncio.AbstractEventLoop) -> list[Host]:
    """Return the hosts that were started on `loop` and have not stopped."""
    there = [host for host in _started if host.state not in ("stopped", "failed")]
    return sorted((host for host in there if host.runtime.loop is loop), key=lambda host: host.id)


async def drain_workers(hosts: list[Host]) -> None:
    """End the jobs and messages of hosts that stop together, while they still form a majority."""
    running = [host.runtime for host in hosts if host.state == "running"]
    for runtime in running:
        workers = runtime.queues.workers
        workers.default_grace_s = min(workers.default_grace_s, QUICK_GRACE_S)
    await asyncio.gather(*(runtime.drain_handlers() for runtime in running))


def host_of(agent: Agent) -> Host:
    """Return the host that is running an agent, as in `quorate.host_of(self).limit("api")`.

    Calls through the host are not part of the agent's turn, so they are not rolled back with it.

    Args:
        agent: `self`, inside a method of the agent.

    Returns:
        The agent's current host.

    Raises:
        UsageError: `agent` is a proxy, or is not running in this process.
    """
    if "_activation" in getattr(agent, "__dict__", ()):
        for host in _started:
            if host.state != "stopped" and host.agents is agent.agents:
                return host
    raise UsageError(f"host_of() takes `self` of a running agent, not {agent!r:.60}")


async def _outcome(ended: asyncio.Future[QuorateError | None]) -> QuorateError | None:
    return await shield(ended)


def _as_quorate(error: BaseException, host_id: str) -> QuorateError:
    if isinstance(error, QuorateError):
        return error
    broken = InvariantBroken(f"host {host_id!r} stopped itself: {type(error).__name__}: {error}")
    broken.__cause__ = error
    return broken
