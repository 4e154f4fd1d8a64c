"""Defines `quorate.Client`, the API that hosts and connected clients have in common."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from types import TracebackType
from typing import Any, Self, TypeForm, Unpack
lazy from asyncio import AbstractEventLoop

from quorate.core.calls.caller import Resource
from quorate.core.coordination.barriers import Barrier
from quorate.core.coordination.claims import WAIT_S, Claims
from quorate.core.coordination.elections import Election
from quorate.core.coordination.guards.breaker import Breaker, Failures
from quorate.core.coordination.guards.guards import Guards
from quorate.core.coordination.guards.limit import Limit
from quorate.core.coordination.locks import Lock, check_slots, slots_of_lock
from quorate.core.values.typed import UNTYPED
lazy from quorate.consistency.guarantees.levels import OnPartition, UpdateLevel
lazy from quorate.consistency.guarantees.session import Session
lazy from quorate.consistency.store.store import Store
lazy from quorate.core.calls.retry import Retry
lazy from quorate.core.coordination.kv import KV
lazy from quorate.core.coordination.leases import Leases
lazy from quorate.core.coordination.name_registry import Registry
lazy from quorate.hosts.api.agents import Agents
lazy from quorate.hosts.api.health import Health
lazy from quorate.hosts.api.shards import run_shards
lazy from quorate.hosts.queues.handler_runner import Stage
lazy from quorate.hosts.queues.queue import Queue, QueueOptions, Work
lazy from quorate.hosts.queues.workers import Workers
lazy from quorate.hosts.runs.runs import Runs
lazy from quorate.hosts.topics.topic import Topic


class Client(ABC):
    """The API that a `Host` and the result of `quorate.connect` have in common.

    A function that takes a `Client` works with both. Use a client with `async with`, or call
    `start` and `stop`.

    Example:
        ```python
        import asyncio

        import quorate


        async def publish(cluster: quorate.Client, version: str) -> None:
            async with cluster.lock("deploy"):
                await cluster.kv.put("version", version)


        async def main() -> None:
            async with quorate.connect("127.0.0.1:7501") as cluster:
                await publish(cluster, "1.2")


        asyncio.run(main())
        ```
    """

    _resource = Resource("cluster", is_own=False)

    @property
    @abstractmethod
    def kv(self) -> KV:
        """The linearizable key-value store of the Raft group."""

    @property
    @abstractmethod
    def registry(self) -> Registry:
        """The registry of cluster-wide names."""

    @property
    @abstractmethod
    def leases(self) -> Leases:
        """The leases that this host or client renews."""

    @property
    @abstractmethod
    def agents(self) -> Agents:
        """Starts, finds, calls, moves and stops named agents (actors) on any host."""

    @property
    @abstractmethod
    def runs(self) -> Runs:
        """Starts, finds, watches, cancels and schedules runs (durable workflows)."""

    @property
    def loop(self) -> AbstractEventLoop:
        """The event loop that it was started on, for `asyncio.run_coroutine_threadsafe`.

        Raises:
            UsageError: The host or client was not started.
        """
        return self._claims.group.own_loop.loop

    @property
    @abstractmethod
    def _claims(self) -> Claims: ...

    @property
    @abstractmethod
    def _guards(self) -> Guards: ...

    @property
    @abstractmethod
    def _workers(self) -> Workers: ...

    def lock(
        self,
        name: str,
        *,
        shared: bool = False,
        ttl: float | None = None,
        timeout: float | None = None,
        wait: bool = True,
        holder: str | None = None,
    ) -> Lock:
        """Create a handle for a distributed lock.

        Acquire the lock with `async with`. If the lock is lost, the body of the block is cancelled,
        and the cluster refuses its writes.

        Args:
            name: The name of the lock.
            shared: Whether to hold the lock together with other shared holders, as a read lock.
            ttl: Seconds for a separate lease for this lock. By default a host uses its session
                lease, and a client uses the `ttl` of `connect`.
            timeout: Seconds to wait for the lock, 60 by default. With 0, only a free lock is taken.
            wait: If False, acquiring raises `Held` instead of waiting.
            holder: The holder name that other callers see. Defaults to the host's ID, or to a
                client's machine name and process ID.

        Returns:
            The lock, not yet acquired.

        Raises:
            UsageError: An argument is invalid.
        """
        claims = self._claims
        slots = slots_of_lock(shared)
        seconds = WAIT_S if timeout is None else claims.group.seconds(timeout)
        return Lock(claims, name, ttl=ttl, timeout=seconds, wait=wait, slots=slots, holder=holder)

    def semaphore(
        self,
        name: str,
        slots: int,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
        wait: bool = True,
        holder: str | None = None,
    ) -> Lock:
        """Create a handle for a semaphore, a lock that several callers can hold at once.

        Args:
            name: The name of the semaphore.
            slots: The maximum number of holders.
            ttl: Seconds for a separate lease, as for `lock`.
            timeout: Seconds to wait for a slot, as for `lock`.
            wait: If False, acquiring raises `Held` instead of waiting.
            holder: The holder name that other callers see, as for `lock`.

        Returns:
            A lock on one slot, not yet acquired.

        Raises:
            UsageError: An argument is invalid.
        """
        claims = self._claims
        slots = check_slots(slots)
        seconds = WAIT_S if timeout is None else claims.group.seconds(timeout)
        return Lock(claims, name, ttl=ttl, timeout=seconds, wait=wait, slots=slots, holder=holder)

    def barrier(self, name: str, parties: int, *, ttl: float | None = None) -> Barrier:
        """Create a handle for a barrier, at which callers wait until enough of them have arrived.

        Args:
            name: The name of the barrier.
            parties: The number of callers that must arrive.
            ttl: Seconds for which a dead caller still counts as waiting, 10 by default.

        Returns:
            The barrier.
        """
        return Barrier(self._claims, name, parties, ttl)

    def election(self, name: str) -> Election:
        """Create a handle for a leader election among your own processes.

        Args:
            name: The name of the election.

        Returns:
            The election, with the methods `campaign`, `leader` and `watch`.
        """
        return Election(self._claims, name)

    async def singleton(
        self,
        name: str,
        function: Callable[..., Any],
        *,
        ttl: float | None = None,
        retry: Retry | int | None = None,
    ) -> None:
        """Run a function in one of the processes that make this call, until the call is cancelled.

        The process that has taken part longest runs it. If that process stops or loses its lease,
        the function is cancelled, the cluster refuses its writes, and the next process starts it.

        Args:
            name: The name of the singleton, without "#".
            function: Takes no arguments, or those named `token` (the fencing token) and `stop` (a
                `threading.Event` that is set when it must end). A plain (not async) function runs
                in a thread. If it returns, it runs again only after a move.
            ttl: Seconds after this process dies until another takes over. Defaults to the host's
                `session_lease_s`, or the `ttl` of `connect`.
            retry: How often the function may fail in a row, or a `Retry`. By default it is
                restarted after every error, with backoff.

        Raises:
            UsageError: An argument is invalid.
            Stopped: The host has stopped or left the cluster, or the client was closed.
            Exception: The function's error, if `retry` allows no further attempt. Another process
                takes over.
        """
        await run_shards(self._claims, self._workers, name, None, function, ttl, retry)

    async def shards(
        self,
        name: str,
        count: int,
        function: Callable[..., Any],
        *,
        ttl: float | None = None,
        retry: Retry | int | None = None,
    ) -> None:
        """Run a function once for each shard, spread evenly over the processes that make this call.

        The call lasts until it is cancelled. Each shard behaves as a `singleton`. When a process
        joins or leaves, only the shards that must move do, each after its function has ended.

        Args:
            name: The name of the shards, without "#".
            count: The number of shards, from 1 to 4,096. All processes must use the same.
            function: Takes the shard's number, from 0, and otherwise is as for `singleton`.
            ttl: Seconds after this process dies until its shards move, as for `singleton`.
            retry: The attempts for each shard, as for `singleton`.

        Raises:
            UsageError: An argument is invalid, or live processes use another `count`.
            Stopped: The host has stopped or left the cluster, or the client was closed.
            Exception: A function's error, if `retry` allows no further attempt. Other processes
                take over all shards of this one.
        """
        await run_shards(self._claims, self._workers, name, count, function, ttl, retry)

    def limit(self, name: str, amount: float | None = None, *, per: float | None = None) -> Limit:
        """Create a handle for a cluster-wide rate limit.

        The cluster stores the options. An omitted option keeps its stored value.

        Args:
            name: The name of the limit.
            amount: The amount that may be taken in any period of `per` seconds.
            per: The length of the period in seconds, 60 for a new limit.

        Returns:
            The limit.
        """
        return Limit(self._guards, name, amount, per)

    def breaker(
        self,
        name: str,
        *,
        failures: int | None = None,
        rest: float | None = None,
        on: Failures = Exception,
    ) -> Breaker:
        """Create a handle for a cluster-wide circuit breaker.

        Args:
            name: The name of the breaker.
            failures: The number of consecutive failed blocks that opens the breaker, 5 for a new
                breaker.
            rest: Seconds for which an open breaker raises `BreakerOpen`, 30 for a new breaker.
            on: The exceptions that count as failures.

        Returns:
            The breaker, for use with `async with`.
        """
        return Breaker(self._guards, name, failures=failures, rest=rest, on=on)

    @abstractmethod
    def store[V = Any](
        self,
        name: str,
        *,
        type: TypeForm[V] = UNTYPED,
        replicas: int | None = None,
        resolver: str | None = None,
        siblings_max: int = ...,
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
                all values) or "merge". Only a host can supply a merge function.
            siblings_max: The maximum number of concurrent values of a key, 64 by default.
            on_partition: What calls do while the host cannot reach a majority: "pause", "continue"
                or "degraded".
            consistency: "strong", "session" or "eventual". The default is "strong". With
                `replicas`, `durable=False` or a resolver other than "lww", a plain write raises
                `UsageError` unless the store or the call names its level.
            durable: Whether a write waits until it is on disk.

        Returns:
            A handle for the store.

        Raises:
            UsageError: The name is invalid. On a client, invalid options are reported by the first
                call on the handle.
        """

    async def delete_store(
        self, name: str, *, timeout: float | None = None, request_id: str | None = None
    ) -> bool:
        """Delete a store with its keys, event logs and conflicts. This cannot be undone.

        The next use of the name, also through an open handle, creates an empty store. A host that
        is unreachable discards its copy when it returns, with the updates that it made meanwhile.

        Args:
            name: The name of the store.
            timeout: Seconds to wait for the cluster. Defaults to the timeout of the host or client.
            request_id: Makes the call idempotent, so that a repeat spares a newer store.

        Returns:
            Whether the store existed.

        Raises:
            UsageError: The store is one of quorate's own.
            Unavailable: No majority answered in time.
        """
        reply = await self.request(
            "stores.drop", store=name, timeout=timeout, request_id=request_id
        )
        return reply["deleted"]

    async def resume(self, *, timeout: float | None = None) -> None:
        """Start the pending work of a cluster that was restored with `paused=True`. Idempotent.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the timeout of the host or client.

        Raises:
            Unavailable: No majority answered in time.
        """
        await self.request("cluster.resume", timeout=timeout)

    def topic[V = Any](
        self,
        name: str,
        *,
        type: TypeForm[V] = UNTYPED,
        ttl: float | None = None,
        messages_max: int | None = None,
        bytes_max: int | None = None,
    ) -> Topic[V]:
        """Create a handle for a publish/subscribe topic.

        The cluster stores the retention limits. An omitted limit keeps its stored value.

        Args:
            name: The name of the topic.
            type: The type of the messages' values.
            ttl: Seconds for which messages are kept. By default, only finished messages expire,
                after 7 days.
            messages_max: The maximum number of kept messages, 100,000 for a new topic.
            bytes_max: The maximum size of the kept messages, 64 MiB for a new topic.

        Returns:
            The topic.

        Raises:
            UsageError: The name or an option is invalid.
        """
        return self.agents.topic(
            name, type=type, ttl=ttl, messages_max=messages_max, bytes_max=bytes_max
        )

    def queue[V = Any](
        self, name: str, *, type: TypeForm[V] = UNTYPED, **options: Unpack[QueueOptions]
    ) -> Queue[V]:
        """Create a handle for a job queue.

        Args:
            name: The name of the queue.
            type: The type of the jobs' values.
            **options: `retry` (attempts for each job, or a `Retry`; 5 for a new queue), `ttl`
                (seconds for which a finished job is kept; 3600), `jobs_max` (the limit on
                unfinished jobs; 1,000,000) and `key_limit` (how many jobs with the same `key` run
                at once; 0, no limit). An omitted option keeps its stored value.

        Returns:
            The queue.

        Raises:
            UsageError: The name or an option is invalid.
        """
        return self.agents.queue(name, type=type, **options)

    def pipeline(
        self, name: str, *stages: Stage | Work, **options: Unpack[QueueOptions]
    ) -> Queue[Any]:
        """Create a handle for a pipeline, a queue whose jobs pass through several functions.

        Args:
            name: The name of the queue.
            *stages: The functions or `Stage` objects, in order. Each receives the previous one's
                result.
            **options: `retry`, `ttl` and `jobs_max`, as for `queue`.

        Returns:
            The queue. Its `work()` method runs the stages.

        Raises:
            UsageError: The name, a stage or an option is invalid.
        """
        return self.agents.pipeline(name, *stages, **options)

    @abstractmethod
    def session(self, token: bytes | None = None) -> Session:
        """Create a store session, in which reads see the session's earlier reads and writes.

        Args:
            token: The token of another session, to continue that session here.

        Returns:
            The session, for use with `async with`.

        Raises:
            ForgedToken: The token is invalid. A client may only detect this at the first call.
        """

    @abstractmethod
    async def ready(self, timeout: float = 10.0) -> None:
        """Wait until the cluster can serve requests.

        Args:
            timeout: Seconds to wait.

        Raises:
            Unavailable: The cluster was not ready in time.
        """

    @abstractmethod
    async def health(
        self, *, timeout: float | None = None, retry: Retry | int | None = None
    ) -> Health:
        """Report the cluster's problems with their remedies. The call needs no quorum.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the timeout of the host or client.
            retry: The number of attempts, or a `Retry` policy, for a client's request.

        Returns:
            The cluster's health, which is true if there is no problem.

        Raises:
            Unavailable: The client reaches no host, or the host has stopped.
        """

    @abstractmethod
    async def request(
        self,
        operation: str,
        /,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        **fields: Any,
    ) -> Any:
        """Call an operation of the HTTP API by its name, such as "members.list".

        A client uses this for operations that it has no method for. The host that it is connected
        to runs the operation, with the role of the client's token.

        Args:
            operation: The name in the tables of the HTTP API. Streams cannot be called this way.
            timeout: Seconds to wait for the cluster. Defaults to the timeout of the host or client.
            request_id: Makes a write idempotent.
            **fields: The operation's path parameters, query parameters and body fields.

        Returns:
            The response as a dictionary of Python values.

        Raises:
            UsageError: The operation does not exist, or a field is missing or invalid.
            Forbidden: The client's token has too low a role.
            Unavailable: The cluster did not answer in time. `outcome` says whether a write may
                have happened.
        """

    @abstractmethod
    def statistics(self) -> dict[str, Any]:
        """Return the counters and gauges of this host or client.

        Returns:
            A nested dictionary of plain values.
        """

    @abstractmethod
    async def start(self) -> None:
        """Start the host, or connect the client. `async with` calls this method.

        Raises:
            UsageError: The host or client was already started.
            ConfigError: An address, the token or a certificate was rejected.
            NotCommitted: The client could not reach any host.
        """

    @abstractmethod
    async def stop(self) -> None:
        """Release the locks and leases of this host or client, and end all its calls.

        The call does not raise if the host or client has already stopped.
        """

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.stop()
