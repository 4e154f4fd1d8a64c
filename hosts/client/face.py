"""`quorate.Client`: what a host and a connection to the cluster have in common.

The law of this file: names only. The docstrings of `Host` say what they mean.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, Unpack

if TYPE_CHECKING:
    from quorate.consistency.store.session import Session
    from quorate.consistency.store.store import Store
    from quorate.core.group.barriers import Barrier
    from quorate.core.group.elections import Election
    from quorate.core.group.guards.breaker import Breaker, Failures
    from quorate.core.group.guards.limit import Limit
    from quorate.core.group.kv import KV
    from quorate.core.group.leases import Leases
    from quorate.core.group.locks import Lock
    from quorate.core.group.registry import Registry
    from quorate.core.retry import Retry
    from quorate.core.typed import V
    from quorate.hosts.agents.api.agents import Agents
    from quorate.hosts.agents.runs.runs import Runs
    from quorate.hosts.agents.topics.topic import Topic
    from quorate.hosts.health.answer import Health
    from quorate.hosts.queues.queue import Queue, QueueOptions, Work
    from quorate.hosts.queues.working import Stage


class Client(ABC):
    """A `Host`, or what `quorate.connect` gives: a function that takes a `Client` serves both. Use
    it with `async with`, or call `start` and `stop`."""

    @property
    @abstractmethod
    def kv(self) -> KV:
        """Keys and values."""

    @property
    @abstractmethod
    def registry(self) -> Registry:
        """Names."""

    @property
    @abstractmethod
    def leases(self) -> Leases:
        """Leases that this program renews."""

    @property
    @abstractmethod
    def agents(self) -> Agents:
        """Named agents, wherever they live."""

    @property
    @abstractmethod
    def runs(self) -> Runs:
        """Runs of durable methods, and their schedules."""

    @abstractmethod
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
        """A lock, to be taken with `async with`; the body is cancelled when it is lost."""

    @abstractmethod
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
        """A lock that `slots` callers may hold at once."""

    @abstractmethod
    def barrier(self, name: str, parties: int, *, ttl: float | None = None) -> Barrier:
        """Where callers wait until `parties` are there."""

    @abstractmethod
    def election(self, name: str) -> Election:
        """An election: `campaign`, `leader`, `observe`."""

    @abstractmethod
    def limit(self, name: str, amount: float | None = None, *, per: float | None = None) -> Limit:
        """A budget of the whole cluster: `amount` in any `per` seconds."""

    @abstractmethod
    def breaker(
        self,
        name: str,
        *,
        failures: int | None = None,
        rest: float | None = None,
        on: Failures = Exception,
    ) -> Breaker:
        """A circuit breaker of the whole cluster, to be entered with `async with`."""

    @abstractmethod
    def store(
        self,
        name: str,
        *,
        type: type[V] | None = None,
        replicas: int | None = None,
        resolver: str | None = None,
        siblings_max: int = ...,
        on_partition: str = "continue",
        consistency: str = "eventual",
        durable: bool = True,
    ) -> Store[V]:
        """A store of the cluster, made when first used."""

    def topic(
        self,
        name: str,
        *,
        type: type[V] | None = None,
        ttl: float | None = None,
        messages_max: int | None = None,
        bytes_max: int | None = None,
    ) -> Topic[V]:
        """A topic: `publish` and `watch`. `type`: what its values are. It keeps messages for `ttl`
        seconds (a week), and at most `messages_max` (100,000) and `bytes_max` (64 MiB) of them;
        left out, these stay as the cluster has them. Raises `UsageError`."""
        return self.agents.topic(
            name, type=type, ttl=ttl, messages_max=messages_max, bytes_max=bytes_max
        )

    def queue(
        self, name: str, *, type: Any = object, **options: Unpack[QueueOptions]
    ) -> Queue[Any]:
        """Jobs that any host puts and any host does; each ends with one accepted result."""
        return self.agents.queue(name, type=type, **options)

    def pipeline(
        self, name: str, *stages: Stage | Work, **options: Unpack[QueueOptions]
    ) -> Queue[Any]:
        """A queue whose jobs go through these functions, one after the other."""
        return self.agents.pipeline(name, *stages, **options)

    @abstractmethod
    def session(self, token: bytes | None = None) -> Session:
        """A session of stores; with a `token`, one that goes on with another's past."""

    @abstractmethod
    async def ready(self, timeout: float = 10.0) -> None:
        """Return once the group answers. Raises `Unavailable` after `timeout` seconds."""

    @abstractmethod
    async def health(
        self, *, timeout: float | None = None, retry: Retry | int | None = None
    ) -> Health:
        """Whether the cluster is well, and what to do if not. It needs no quorum; a client that
        reaches no host at all raises `Unavailable`."""

    @abstractmethod
    def statistics(self) -> dict[str, Any]:
        """Counters."""

    @abstractmethod
    async def start(self) -> None:
        """Begin; once only."""

    @abstractmethod
    async def stop(self) -> None:
        """Give up what is held, and end all calls. Safe to call twice."""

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
