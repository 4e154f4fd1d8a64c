"""Generated from the async API by `make stub`. Do not edit."""

# pyright: reportIncompatibleMethodOverride=false, reportInvalidTypeVarUse=false
# mypy: disable-error-code="assignment"

import builtins
from asyncio import AbstractEventLoop
from collections.abc import Callable, ItemsView, Iterable, Iterator, Mapping, ValuesView
from collections.abc import Sequence as Sequence_
from pathlib import Path
from types import TracebackType
from typing import Any, Literal, Never, Protocol, Self, TypedDict, TypeForm, Unpack, overload

from quorate.consistency.cache.cache_commands import Applied
from quorate.consistency.cache.options import CacheOptions
from quorate.consistency.cache.options import Level as Level_
from quorate.consistency.events.event import Event as Event_
from quorate.consistency.events.event import Version
from quorate.consistency.events.log import AppendReceipt, Place
from quorate.consistency.events.snapshot_policy import FoldFunction
from quorate.consistency.guarantees.levels import (
    OnPartition,
    PlainLevel,
    ReadLevel,
    StartFrom,
    UpdateLevel,
)
from quorate.consistency.store.conflicts import ConflictEntry
from quorate.consistency.store.context import Listener
from quorate.consistency.store.receipts import Entry
from quorate.consistency.store.receipts import Receipt as Receipt_
from quorate.core.calls.pagination import Page
from quorate.core.calls.retry import Retry
from quorate.core.coordination.elections import Leader
from quorate.core.coordination.guards.breaker import Failures
from quorate.core.coordination.guards.circuit import State as State_
from quorate.core.coordination.holders import Holder
from quorate.core.coordination.kv import Level
from quorate.core.coordination.kv_results import Deleted, Receipt, Record, TxnResult
from quorate.core.coordination.lease_validity import Leased
from quorate.core.coordination.name_registry import Name
from quorate.core.coordination.txn import Else, If, IsHeld, Then
from quorate.core.errors import QuorateError
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.wait_queue import Kind
from quorate.core.group.watch import Event
from quorate.core.machine.commands import Policy
from quorate.core.raft.members import Member
from quorate.hosts.agents.directory.directory import Location
from quorate.hosts.agents.model.hooks import AgentHooks, Delivery
from quorate.hosts.agents.model.topic_messages import Message
from quorate.hosts.api.agents import Start
from quorate.hosts.api.health import Health
from quorate.hosts.api.listing import AgentInfo
from quorate.hosts.api.partition_view import PartitionEvent, PartitionStatus
from quorate.hosts.node.backup.info import BackupInfo
from quorate.hosts.node.host import State
from quorate.hosts.node.membership.members import Role
from quorate.hosts.queues.handler_runner import Stage
from quorate.hosts.queues.queue import QueueOptions
from quorate.hosts.runs.listing import Order
from quorate.hosts.runs.schedules import Schedule
from quorate.hosts.runs.watch import Progress
from quorate.hosts.settings.config import Settings
from quorate.hosts.settings.keywords import CacheKeywords, HostSettings
from quorate.hosts.topics.dead_letters import FailedMessage
from quorate.hosts.workers.doubt_records import RetryDelivery

class _Stream[T](Iterator[T], Protocol):
    def next(self, timeout: float | None = None) -> T: ...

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
) -> Client: ...

class Client:
    @property
    def kv(self) -> KV: ...
    @property
    def registry(self) -> Registry: ...
    @property
    def leases(self) -> Leases: ...
    @property
    def agents(self) -> Agents: ...
    @property
    def runs(self) -> Runs: ...
    @property
    def loop(self) -> AbstractEventLoop: ...
    def lock(
        self,
        name: str,
        *,
        shared: bool = False,
        ttl: float | None = None,
        timeout: float | None = None,
        wait: bool = True,
        holder: str | None = None,
    ) -> Lock: ...
    def semaphore(
        self,
        name: str,
        slots: int,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
        wait: bool = True,
        holder: str | None = None,
    ) -> Lock: ...
    def barrier(self, name: str, parties: int, *, ttl: float | None = None) -> Barrier: ...
    def election(self, name: str) -> Election: ...
    def singleton(
        self,
        name: str,
        function: Callable[..., Any],
        *,
        ttl: float | None = None,
        retry: Retry | int | None = None,
    ) -> None: ...
    def shards(
        self,
        name: str,
        count: int,
        function: Callable[..., Any],
        *,
        ttl: float | None = None,
        retry: Retry | int | None = None,
    ) -> None: ...
    def limit(
        self, name: str, amount: float | None = None, *, per: float | None = None
    ) -> Limit: ...
    def breaker(
        self,
        name: str,
        *,
        failures: int | None = None,
        rest: float | None = None,
        on: Failures = ...,
    ) -> Breaker: ...
    def store[V = Any](
        self,
        name: str,
        *,
        type: TypeForm[V] = ...,
        replicas: int | None = None,
        resolver: str | None = None,
        siblings_max: int = ...,
        on_partition: OnPartition = "continue",
        consistency: UpdateLevel | None = None,
        durable: bool = True,
    ) -> Store[V]: ...
    def delete_store(
        self, name: str, *, timeout: float | None = None, request_id: str | None = None
    ) -> bool: ...
    def resume(self, *, timeout: float | None = None) -> None: ...
    def topic[V = Any](
        self,
        name: str,
        *,
        type: TypeForm[V] = ...,
        ttl: float | None = None,
        messages_max: int | None = None,
        bytes_max: int | None = None,
    ) -> Topic[V]: ...
    def queue[V = Any](
        self, name: str, *, type: TypeForm[V] = ..., **options: Unpack[QueueOptions]
    ) -> Queue[V]: ...
    def pipeline(
        self, name: str, *stages: Stage | Callable[[Any], Any], **options: Unpack[QueueOptions]
    ) -> Queue[Any]: ...
    def session(self, token: bytes | None = None) -> Session: ...
    def ready(self, timeout: float = 10.0) -> None: ...
    def health(
        self, *, timeout: float | None = None, retry: Retry | int | None = None
    ) -> Health: ...
    def request(
        self,
        operation: str,
        /,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        **fields: Any,
    ) -> Any: ...
    def statistics(self) -> dict[str, Any]: ...
    def start(self) -> None: ...
    def stop(self) -> None: ...
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: builtins.type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...

class Host(Client):
    members: Members
    def __init__(
        self, host_id: str, *, data: str | Path, **settings: Unpack[HostSettings]
    ) -> None: ...
    id: Any
    data: str | Path
    settings: Settings
    state: State
    failure: QuorateError | None
    admin_address: str | None
    @classmethod
    def open(
        cls, data: str | Path, *, host_id: str | None = None, **settings: Unpack[HostSettings]
    ) -> Self: ...
    def start(self) -> None: ...
    def check(self) -> None: ...
    def ready(self, timeout: float = 10.0) -> None: ...
    def status(self) -> dict[str, Any]: ...
    def health(
        self, *, timeout: float | None = None, retry: Retry | int | None = None
    ) -> Health: ...
    def ok_to_stop(self, host: str | None = None, *, timeout: float | None = None) -> Health: ...
    def request(
        self,
        operation: str,
        /,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        **fields: Any,
    ) -> Any: ...
    def statistics(self) -> dict[str, Any]: ...
    @property
    def kv(self) -> KV: ...
    @property
    def registry(self) -> Registry: ...
    @property
    def leases(self) -> Leases: ...
    @property
    def address(self) -> str: ...
    @property
    def leader(self) -> str | None: ...
    @property
    def agents(self) -> Agents: ...
    @property
    def runs(self) -> Runs: ...
    def cache(self, name: str, **options: Unpack[CacheKeywords]) -> Cache: ...
    @property
    def partition(self) -> Partition: ...
    def store[V = Any](
        self,
        name: str,
        *,
        type: TypeForm[V] = ...,
        replicas: int | None = None,
        resolver: str | None = None,
        merge: Callable[[builtins.list[Any]], Any] | None = None,
        merge_samples: builtins.list[Any] | None = None,
        siblings_max: int = ...,
        on_partition: OnPartition = "continue",
        consistency: UpdateLevel | None = None,
        durable: bool = True,
    ) -> Store[V]: ...
    def session(self, token: bytes | None = None) -> Session: ...
    def backup(
        self, path: str | Path, *, history: bool = False, timeout: float | None = None
    ) -> BackupInfo: ...
    def leave(self, *, timeout: float | None = None) -> None: ...
    def transfer_leadership(
        self,
        to: str | None = None,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> str: ...
    def finalize_upgrade(self, *, timeout: float | None = None) -> int: ...
    def snapshot(self, *, timeout: float = 60.0) -> dict[str, Any]: ...
    def wait_stopped(self) -> QuorateError | None: ...
    def stop(self, *, hand_over: bool = True) -> None: ...
    def kill(self) -> None: ...

class KV:
    def namespace(self, name: str, *, reserved: bool = False) -> KV: ...
    def put(
        self,
        key: str,
        value: Any,
        *,
        ttl: float | None = None,
        lease: Leased | int = 0,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt: ...
    def delete(
        self,
        key: str,
        *,
        version: int | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Deleted: ...
    def delete_prefix(
        self,
        prefix: str,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Deleted: ...
    def cas(
        self,
        key: str,
        value: Any,
        *,
        version: int | None = None,
        revision: int | None = None,
        expected: Any = ...,
        ttl: float | None = None,
        lease: Leased | int = 0,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt: ...
    @overload
    def update[V = Any, D = None](
        self,
        key: str,
        fn: Callable[[V | D], V],
        *,
        type: TypeForm[V],
        default: D = None,
        ttl: float | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt: ...
    @overload
    def update(
        self,
        key: str,
        fn: Callable[[Any], Any],
        *,
        default: Any = None,
        ttl: float | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt: ...
    def increment(
        self,
        key: str,
        by: int = 1,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> int: ...
    def extend(
        self,
        key: str,
        ttl: float,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt: ...
    def sequence(self, key: str, *, block: int = 100) -> Numbers: ...
    def txn(
        self,
        *parts: If | Then | Else,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> TxnResult: ...
    @overload
    def get[V = Any](
        self, key: str, *, type: TypeForm[V], level: Level = ..., timeout: float | None = None
    ) -> V | None: ...
    @overload
    def get[V = Any, D = None](
        self,
        key: str,
        *,
        type: TypeForm[V],
        default: D,
        level: Level = ...,
        timeout: float | None = None,
    ) -> V | D: ...
    @overload
    def get(self, key: str, *, level: Level = ..., timeout: float | None = None) -> Any | None: ...
    @overload
    def get(
        self, key: str, *, default: Any, level: Level = ..., timeout: float | None = None
    ) -> Any: ...
    def get_record(
        self, key: str, *, level: Level = "linearizable", timeout: float | None = None
    ) -> Record | None: ...
    def ttl(self, key: str, *, timeout: float | None = None) -> float | None: ...
    def get_many[V = Any](
        self,
        keys: Iterable[str],
        *,
        type: TypeForm[V] = ...,
        level: Level = "linearizable",
        timeout: float | None = None,
    ) -> dict[str, V]: ...
    def range(
        self,
        prefix: str = "",
        *,
        after: str = "",
        limit: int | None = None,
        reverse: bool = False,
        level: Level = "linearizable",
        timeout: float | None = None,
    ) -> Pages[Record]: ...
    def watch[V = Any](
        self,
        prefix: str = "",
        *,
        type: TypeForm[V] = ...,
        after: int | None = None,
        from_revision: int | None = None,
    ) -> Watch[V]: ...
    def follow[V = Any](
        self, prefix: str = "", *, type: TypeForm[V] = ..., timeout: float | None = None
    ) -> Followed[V]: ...

class Registry:
    def keep_registered(
        self,
        name: str,
        value: Any,
        meta: Any = None,
        *,
        check: Callable[[], object] | None = None,
        failure_threshold: int = 1,
        success_threshold: int = 1,
        holder: str | None = None,
        timeout: float | None = None,
    ) -> Name: ...
    def register(
        self,
        name: str,
        value: Any,
        meta: Any = None,
        *,
        on_conflict: Policy = "fail",
        lease: Lease | int | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Name: ...
    def unregister(
        self,
        name: str,
        *,
        epoch: int = 0,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> bool: ...
    def update_meta(
        self,
        name: str,
        meta: Any,
        *,
        epoch: int = 0,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Name: ...
    def whereis(
        self, name: str, *, level: Level = "local", timeout: float | None = None
    ) -> Name | None: ...
    def list(
        self,
        pattern: str | None = None,
        *,
        prefix: str = "",
        limit: int | None = None,
        after: str = "",
        level: Level = "local",
        timeout: float | None = None,
    ) -> Pages[Name]: ...
    def find(
        self,
        text: str,
        *,
        limit: int | None = None,
        after: str = "",
        level: Level = "local",
        timeout: float | None = None,
    ) -> Pages[Name]: ...
    def count(
        self, prefix: str = "", *, level: Level = "local", timeout: float | None = None
    ) -> int: ...
    def watch[V = Any](
        self,
        prefix: str = "",
        *,
        type: TypeForm[V] = ...,
        after: int | None = None,
        from_revision: int | None = None,
    ) -> Watch[V]: ...
    def follow[V = Any](
        self, prefix: str = "", *, type: TypeForm[V] = ..., timeout: float | None = None
    ) -> Followed[V]: ...

class Leases:
    def grant(
        self,
        ttl: float,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Lease: ...
    def session(self, *, timeout: float | None = None) -> Lease: ...
    def revoke(self, lease: Lease, **change: Unpack[WriteKeywords]) -> None: ...
    def statistics(self) -> dict[str, object]: ...

class Agents:
    @overload
    def register[C: builtins.type[AgentHooks]](self, cls: C) -> C: ...
    @overload
    def register(self, cls: str) -> str: ...
    def register_any(self) -> None: ...
    def kinds(self) -> builtins.list[str]: ...
    def classes(self) -> dict[str, dict[str, int]]: ...
    def start[A: AgentHooks](
        self,
        cls: builtins.type[A] | A | str,
        name: str,
        *,
        owner: Any = None,
        link: bool = False,
        on_conflict: Policy = "fail",
        on_orphan: str = "stop",
        resources: Mapping[str, float] | None = None,
        hints: Mapping[str, Any] | None = None,
        needs: Mapping[str, str] | None = None,
        partition: str | None = None,
        meta: Any = None,
        args: Mapping[str, Any] | None = None,
        place_within: float | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Any: ...
    def spawn[A: AgentHooks](
        self, cls: builtins.type[A], *, args: Mapping[str, Any] | None = None
    ) -> Any: ...
    def stop(
        self,
        name: str,
        reason: str = "stopped",
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> bool: ...
    def stop_matching(
        self,
        text: str,
        reason: str = "stopped",
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> int: ...
    def restart(self, name: str, **change: Unpack[WriteKeywords]) -> bool: ...
    def move(
        self, name: str, to: str, strategy: str | None = None, **change: Unpack[WriteKeywords]
    ) -> Location: ...
    def drain(self, host: str | None = None, **change: Unpack[WriteKeywords]) -> int: ...
    def undrain(self, host: str | None = None, **change: Unpack[WriteKeywords]) -> None: ...
    def set_labels(
        self, labels: Mapping[str, str], host: str | None = None, **change: Unpack[WriteKeywords]
    ) -> None: ...
    def set_capacity(
        self,
        capacity: Mapping[str, float],
        host: str | None = None,
        **change: Unpack[WriteKeywords],
    ) -> None: ...
    def reset_host(self, host: str | None = None, **change: Unpack[WriteKeywords]) -> None: ...
    @overload
    def get(self, name: str, /) -> Any: ...
    @overload
    def get(self, *, name: str) -> Any: ...
    @overload
    def get[A: AgentHooks](
        self, cls: builtins.type[A] | A, name: str, **start: Unpack[Start]
    ) -> Any: ...
    @overload
    def get(self, cls: str, name: str, **start: Unpack[Start]) -> Any: ...
    @property
    def runs(self) -> Runs: ...
    def queue[V = Any](
        self, name: str, *, type: TypeForm[V] = ..., **options: Unpack[QueueOptions]
    ) -> Queue[V]: ...
    def pipeline(
        self, name: str, *stages: Stage | Callable[[Any], Any], **options: Unpack[QueueOptions]
    ) -> Queue[Any]: ...
    def look(self, name: str) -> Location | None: ...
    def whereis(self, name: str, *, timeout: float | None = None) -> Location: ...
    def list(
        self,
        pattern: str | None = None,
        *,
        prefix: str = "",
        kind: builtins.type[Any] | str | tuple[builtins.type[Any] | str, ...] | None = None,
        host: str | None = None,
        status: str | None = None,
        meta: Any = None,
        limit: int | None = None,
        after: str = "",
    ) -> LocalPages[AgentInfo]: ...
    def find(
        self, text: str, *, limit: int | None = None, after: str = ""
    ) -> LocalPages[AgentInfo]: ...
    def count(self, prefix: str = "") -> int: ...
    def watch(
        self, prefix: str = "", *, after: int | None = None, from_revision: int | None = None
    ) -> Watch: ...
    def history(self, name: str, *, limit: int | None = None) -> builtins.list[dict[str, Any]]: ...
    def describe(self, name: str, *, timeout: float | None = None) -> dict[str, Any]: ...
    def inspect(
        self, name: str, *, limit: int = 1000, timeout: float | None = None
    ) -> dict[str, Any]: ...
    def update_meta(
        self,
        name: str,
        meta: Any,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> None: ...
    def hosts(self) -> builtins.list[dict[str, Any]]: ...
    def dead_letters(self, name: str | None = None) -> builtins.list[DeadLetter]: ...
    def reports(self) -> builtins.list[Any]: ...
    def monitor(self, name: str) -> Any: ...
    def ready(self, timeout: float | None = None) -> None: ...
    def topic[V = Any](
        self,
        name: str,
        *,
        type: TypeForm[V] = ...,
        ttl: float | None = None,
        messages_max: int | None = None,
        bytes_max: int | None = None,
    ) -> Topic[V]: ...
    def statistics(self) -> dict[str, Any]: ...

class Runs:
    def start[R](
        self,
        call: Any,
        *misplaced: Never,
        delay: float = 0,
        key: str | None = None,
        key_limit: int | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Run[R]: ...
    def schedule(
        self,
        name: str,
        call: Any,
        *misplaced: Never,
        every: float | str,
        tz: str = "UTC",
        overlap: bool = True,
        **change: Unpack[WriteKeywords],
    ) -> None: ...
    def forget(self, name: str, **change: Unpack[WriteKeywords]) -> None: ...
    def pause_schedule(self, name: str, **change: Unpack[WriteKeywords]) -> None: ...
    def resume_schedule(self, name: str, **change: Unpack[WriteKeywords]) -> None: ...
    def schedules(
        self, *, after: str = "", limit: int | None = None, timeout: float | None = None
    ) -> Pages[Schedule]: ...
    def retention(self, *, timeout: float | None = None) -> float: ...
    def set_retention(self, seconds: float, **change: Unpack[WriteKeywords]) -> None: ...
    def get(self, id: str) -> Run[Any]: ...
    def list(
        self,
        pattern: str = "*",
        *,
        status: str = "",
        agent: str = "",
        since: float | None = None,
        until: float | None = None,
        order: Order = "id",
        after: str = "",
        limit: int | None = None,
    ) -> LocalPages[Run[Any]]: ...
    def count(
        self,
        *,
        agent: str = "",
        since: float | None = None,
        until: float | None = None,
        timeout: float | None = None,
    ) -> dict[str, int]: ...

class Lock:
    @property
    def token(self) -> int: ...
    def __enter__(self) -> Lock: ...
    def acquire(self) -> int: ...
    def release(self) -> None: ...
    def holders(
        self, *, level: Level = "linearizable", timeout: float | None = None
    ) -> builtins.list[Holder]: ...
    kind: Kind
    name: str
    @property
    def lost(self) -> bool: ...
    @property
    def held(self) -> IsHeld: ...
    def wait_lost(self) -> str: ...
    def __exit__(
        self,
        kind: builtins.type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...

class Barrier:
    name: str
    parties: int
    def waiting(self, *, timeout: float | None = None) -> int: ...
    def wait(self, *, timeout: float | None = None, party: str | None = None) -> int: ...

class Election:
    name: str
    def campaign(
        self,
        value: Any = None,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
        wait: bool = True,
        holder: str | None = None,
    ) -> Leadership: ...
    def leader(self, *, level: Level = "linearizable", timeout: float | None = None) -> Leader: ...
    def holders(
        self, *, level: Level = "linearizable", timeout: float | None = None
    ) -> builtins.list[Holder]: ...
    def watch[V = Any](self, *, type: TypeForm[V] = ...) -> _Stream[Leader[V]]: ...
    def observe(self) -> _Stream[Leader]: ...

class Limit:
    name: str
    def take(
        self, amount: float = 1, *, timeout: float | None = None, wait: bool = True
    ) -> Budget: ...
    def delete(self, *, timeout: float | None = None) -> bool: ...

class Breaker:
    name: str
    def state(self, *, timeout: float | None = None) -> State_: ...
    def reset(self) -> None: ...
    def delete(self, *, timeout: float | None = None) -> bool: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None: ...

class Store[V = Any]:
    name: Any
    def put(self, key: str, value: V, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def update(
        self,
        key: str,
        fn: Callable[[Any], V],
        *,
        default: Any = None,
        start_from: StartFrom | None = None,
        **options: Unpack[UpdateOptions],
    ) -> Receipt_: ...
    def delete(self, key: str, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def cas(
        self,
        key: str,
        value: V,
        *,
        version: int,
        timeout: float | None = None,
        session: Session | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt_: ...
    def promote(
        self,
        key: str,
        *,
        timeout: float | None = None,
        session: Session | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt_: ...
    def operate(
        self,
        key: str,
        kind: str,
        op: str,
        args: builtins.list[Any],
        **options: Unpack[UpdateOptions],
    ) -> Receipt_: ...
    @overload
    def get(self, key: str, **options: Unpack[ReadOptions]) -> V | None: ...
    @overload
    def get(self, key: str, *, default: V, **options: Unpack[ReadOptions]) -> V: ...
    @overload
    def get[D = None](self, key: str, *, default: D, **options: Unpack[ReadOptions]) -> V | D: ...
    @overload
    def get[W = Any](
        self, key: str, *, type: TypeForm[W], **options: Unpack[ReadOptions]
    ) -> W | None: ...
    @overload
    def get[W = Any, D = None](
        self, key: str, *, type: TypeForm[W], default: D, **options: Unpack[ReadOptions]
    ) -> W | D: ...
    def get_entry(self, key: str, **options: Unpack[ReadOptions]) -> Entry[V]: ...
    def siblings(self, key: str, **options: Unpack[ReadOptions]) -> builtins.list[V]: ...
    def keys(
        self,
        prefix: str = "",
        *,
        after: str = "",
        limit: int | None = None,
        timeout: float | None = None,
    ) -> Pages[str]: ...
    def conflicts(self, *, after: bytes = b"", follow: bool = True) -> Conflicts: ...
    def versions_seen(self, key: str) -> dict[int, int]: ...
    def on_change(self, listener: Listener) -> Callable[[], None]: ...
    @property
    def local(self) -> LocalLayer: ...
    @property
    def shared(self) -> Layer[V]: ...
    @property
    def persistent(self) -> Layer[V]: ...
    def events(
        self, name: str, *, consistency: PlainLevel | None = None, snapshot_every: int = 100
    ) -> EventLog: ...
    def g_counter(self, key: str) -> GCounter: ...
    def pn_counter(self, key: str) -> PnCounter: ...
    def g_set(self, key: str) -> GSet: ...
    def two_phase_set(self, key: str) -> TwoPhaseSet: ...
    def or_set(self, key: str) -> OrSet: ...
    def lww_register(self, key: str) -> LwwRegister: ...
    def mv_register(self, key: str) -> MvRegister: ...
    def flag(self, key: str) -> Flag: ...
    def or_map(self, key: str) -> OrMap: ...
    def sequence(self, key: str) -> Sequence: ...

class Topic[T]:
    name: str
    def publish(self, subject: str, value: T, **update: Unpack[UpdateOptions]) -> Receipt_: ...
    def watch(
        self,
        pattern: str = "*",
        *,
        after: int | str | None = None,
        group: str = "",
        retry: Retry | int | None = None,
        timeout: float | None = None,
    ) -> TopicWatch[T]: ...
    def info(self, *, timeout: float | None = None) -> dict[str, Any]: ...
    def dead_letters(
        self, group: str = "", *, timeout: float | None = None
    ) -> builtins.list[FailedMessage]: ...
    def retry(
        self, id: str, *, delivery: RetryDelivery | None = None, timeout: float | None = None
    ) -> bool: ...
    def discard(self, id: str, *, timeout: float | None = None) -> bool: ...
    def forget(self, listener: str, *, timeout: float | None = None) -> bool: ...
    def purge(self, *, timeout: float | None = None) -> int: ...
    def delete(self, *, timeout: float | None = None) -> bool: ...

class Queue[V = Any]:
    name: str
    def put(
        self,
        value: V,
        *,
        priority: Literal["high", "normal", "low"] = "normal",
        delay: float = 0,
        key: str | None = None,
        expires: float | None = None,
        delivery: Delivery | None = None,
        **change: Unpack[WriteKeywords],
    ) -> Job[V]: ...
    def put_many(
        self,
        values: Iterable[V],
        *,
        priority: Literal["high", "normal", "low"] = "normal",
        delay: float = 0,
        key: str | None = None,
        expires: float | None = None,
        delivery: Delivery | None = None,
        **change: Unpack[WriteKeywords],
    ) -> Sequence_[Job[V]]: ...
    def take(self, *, ttl: float | None = None, wait: bool = True) -> _Stream[Job[V]]: ...
    def work(
        self,
        fn: Callable[[V], Any] | None = None,
        *,
        concurrency: int = 1,
        timeout: float | None = None,
        ttl: float = ...,
        grace: float | None = None,
    ) -> None: ...
    def get(self, id: str, *, timeout: float | None = None) -> Job[V]: ...
    def list(
        self, *, status: str = "", after: str = "", limit: int | None = None
    ) -> Pages[Job[V]]: ...
    def describe(self, *, timeout: float | None = None) -> dict[str, Any]: ...
    def purge(self, *, status: str = "waiting", timeout: float | None = None) -> int: ...
    def delete(self, *, timeout: float | None = None) -> None: ...

class LocalPages[T]:
    def result(self, timeout: float | None = None) -> Page[T]: ...
    def __iter__(self) -> _Stream[T]: ...
    after: str | None
    cursor: int

class Session:
    def __enter__(self) -> Self: ...
    def __exit__(
        self,
        kind: builtins.type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...
    @property
    def closed(self) -> bool: ...
    def close(self) -> None: ...
    def ready(self, timeout: float | None = None) -> None: ...
    @property
    def token(self) -> bytes: ...

class Members:
    def list(self) -> builtins.list[Member]: ...
    def get(self, host_id: str) -> Member | None: ...
    def add(
        self,
        host_id: str,
        address: str,
        *,
        role: Role = "voter",
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Member: ...
    def promote(self, host_id: str, **change: Unpack[WriteKeywords]) -> Member: ...
    def remove(
        self,
        host_id: str,
        *,
        force: bool = False,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> None: ...
    def readdress(self, host_id: str, address: str, **change: Unpack[WriteKeywords]) -> None: ...
    def keep_voters(
        self, count: int, *, silent_s: float = ..., **change: Unpack[WriteKeywords]
    ) -> None: ...
    def replace(
        self, old: str, new: str, address: str, **change: Unpack[WriteKeywords]
    ) -> Member: ...
    def transfer(
        self,
        to: str | None,
        timeout_s: float,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> str: ...

class Cache:
    name: str
    options: CacheOptions
    def get_or_compute[T](
        self,
        key: str,
        fn: Callable[[], T],
        *,
        ttl: float | None = None,
        timeout: float | None = None,
        level: Level_ | None = None,
        depends_on: Sequence_[Any] = ...,
        stale: float | None = None,
        error_ttl: float | None = None,
    ) -> T: ...
    def get[D = None](
        self,
        key: str,
        default: D = None,
        *,
        level: Level_ | None = None,
        timeout: float | None = None,
    ) -> Any | D: ...
    def invalidate(self, key: str, **change: Unpack[WriteKeywords]) -> Applied: ...
    def clear(self, **change: Unpack[WriteKeywords]) -> None: ...
    def close(self, *, give_up: bool = True) -> None: ...
    def statistics(self) -> dict[str, object]: ...

class Partition:
    def status(self) -> PartitionStatus: ...
    @property
    def reaches_quorum(self) -> bool: ...
    @property
    def state(self) -> str: ...
    def events(self, *, after: int | None = None) -> _Stream[PartitionEvent]: ...
    def recent(self) -> builtins.list[PartitionEvent]: ...
    def reports(self) -> builtins.list[dict[str, Any]]: ...
    def wait_report(self, number: int) -> dict[str, Any]: ...
    def statistics(self) -> dict[str, object]: ...

class Numbers:
    def next(self, *, timeout: float | None = None) -> int: ...

class Pages[T]:
    def result(self, timeout: float | None = None) -> Page[T]: ...
    def __iter__(self) -> _Stream[T]: ...

class Watch[V = Any]:
    @property
    def cursor(self) -> int: ...
    def __iter__(self) -> Self: ...
    def __next__(self) -> Event[V]: ...
    def next(self, timeout: float | None = None) -> Event[V]: ...

class Followed[V = Any](Mapping[str, V]):
    @property
    def cursor(self) -> int: ...
    @property
    def age(self) -> float: ...
    def changed(self, timeout: float | None = None) -> None: ...
    def copy(self) -> dict[str, V]: ...
    def __getitem__(self, key: str) -> V: ...
    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[str]: ...
    def items(self) -> ItemsView[str, V]: ...
    def values(self) -> ValuesView[V]: ...
    def close(self) -> None: ...

class Lease:
    @property
    def id(self) -> int: ...
    @property
    def ttl(self) -> float: ...
    @property
    def lost(self) -> str: ...
    @property
    def remaining(self) -> float: ...
    def when_lost(self, listener: Callable[[str], None]) -> None: ...
    def revoke(self, **change: Unpack[WriteKeywords]) -> None: ...

class DeadLetter:
    at: float
    target: str
    method: str
    kind: str
    sender: str
    why: str
    @property
    def id(self) -> str: ...
    @property
    def args(self) -> tuple[Any, ...]: ...
    @property
    def kwargs(self) -> dict[str, Any]: ...
    def retry(self) -> None: ...
    def discard(self) -> None: ...

class Run[R]:
    id: Any
    @property
    def status(self) -> str: ...
    def describe(self) -> dict[str, Any]: ...
    def timeline(
        self, *, offset: int | None = None, limit: int = ..., timeout: float | None = None
    ) -> dict[str, Any]: ...
    def not_undone(self) -> builtins.list[str]: ...
    def result(self, timeout: float | None = None) -> R: ...
    def send(self, name: str, value: Any = None, **change: Unpack[WriteKeywords]) -> None: ...
    def cancel(self, **change: Unpack[WriteKeywords]) -> None: ...
    def retry(
        self,
        step: str = "",
        *,
        delivery: RetryDelivery | None = None,
        **change: Unpack[WriteKeywords],
    ) -> None: ...
    def delete(self, *, timeout: float | None = None) -> bool: ...
    def watch(self, *, after: int = 0) -> RunWatch: ...
    def pieces(self, *, after: int = 0, channel: str = "") -> RunPieces: ...

class Leadership:
    @property
    def term(self) -> int: ...
    def __enter__(self) -> Leadership: ...
    def proclaim(self, value: Any, **change: Unpack[WriteKeywords]) -> None: ...
    def resign(self) -> None: ...
    kind: Kind
    name: str
    @property
    def lost(self) -> bool: ...
    @property
    def held(self) -> IsHeld: ...
    def wait_lost(self) -> str: ...
    def __exit__(
        self,
        kind: builtins.type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...

class Budget:
    @property
    def used(self) -> float: ...
    @used.setter
    def used(self, amount: float) -> None: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *error: object) -> None: ...

class UpdateOptions(TypedDict, total=False):
    consistency: UpdateLevel | None
    timeout: float | None
    session: Session | None
    wait_for: int
    durable: bool
    replicas: int
    request_id: str | None
    retry: Retry | int | None

class ReadOptions(TypedDict, total=False):
    level: ReadLevel | None
    session: Session | None
    timeout: float | None

class Conflicts:
    position: Any
    def __iter__(self) -> Conflicts: ...
    def __next__(self) -> ConflictEntry: ...
    def next(self, timeout: float | None = None) -> ConflictEntry: ...

class LocalLayer:
    def put(self, key: str, value: Any) -> None: ...
    def get[D = None](self, key: str, default: D = None) -> Any | D: ...
    def update(self, key: str, fn: Callable[[Any], Any], default: Any = None) -> Any: ...
    def delete(self, key: str) -> bool: ...
    def clear(self) -> None: ...
    def keys(self) -> builtins.list[str]: ...
    def statistics(self) -> dict[str, object]: ...

class Layer[V = Any]:
    def put(self, key: str, value: V, **options: Unpack[UpdateOptions]) -> Any: ...
    def get[D = None](
        self, key: str, default: D = None, **options: Unpack[ReadOptions]
    ) -> V | D: ...
    def update(
        self,
        key: str,
        fn: Callable[[Any], V],
        *,
        default: Any = None,
        **options: Unpack[UpdateOptions],
    ) -> Any: ...
    def delete(self, key: str, **options: Unpack[UpdateOptions]) -> Any: ...

class EventLog:
    name: str
    def append(
        self,
        event: Any,
        *,
        consistency: PlainLevel | None = None,
        correlation_id: str | None = None,
        by: str | None = None,
        event_id: str | None = None,
        expected_version: int | Mapping[str, int] | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
        **options: Any,
    ) -> AppendReceipt: ...
    def read(
        self,
        from_: Place = 0,
        to: Place = None,
        *,
        after: Place = None,
        level: ReadLevel | None = None,
        session: Any = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> builtins.list[Event_]: ...
    def version(
        self, *, level: ReadLevel | None = None, session: Any = None, timeout: float | None = None
    ) -> int | Version: ...
    @staticmethod
    def version_of(
        events: builtins.list[Event_], before: Mapping[str, int] | None = None
    ) -> Version: ...
    def watch[V = Any](
        self,
        from_: Place = None,
        *,
        type: TypeForm[V] = ...,
        after: Place = None,
        level: ReadLevel | None = None,
        session: Any = None,
    ) -> Iterator[Event_[V]]: ...
    def rebuild(
        self,
        fold: FoldFunction,
        initial: Any = None,
        *,
        at: Place | Literal["latest"] = "latest",
        level: ReadLevel | None = None,
        session: Any = None,
        name: str | None = None,
        fold_version: int | None = None,
        timeout: float | None = None,
    ) -> Any: ...
    def close(self) -> None: ...
    def statistics(self) -> dict[str, object]: ...

class GCounter:
    def increment(self, by: int = 1, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    key: str
    def value(self, **options: Unpack[ReadOptions]) -> Any: ...
    def reset(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...

class PnCounter:
    def decrement(self, by: int = 1, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def increment(self, by: int = 1, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    key: str
    def value(self, **options: Unpack[ReadOptions]) -> Any: ...
    def reset(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...

class GSet:
    def add(self, element: Any, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def contains(self, element: Any, **options: Unpack[ReadOptions]) -> bool: ...
    key: str
    def value(self, **options: Unpack[ReadOptions]) -> Any: ...
    def reset(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...

class TwoPhaseSet:
    def remove(self, element: Any, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def add(self, element: Any, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def contains(self, element: Any, **options: Unpack[ReadOptions]) -> bool: ...
    key: str
    def value(self, **options: Unpack[ReadOptions]) -> Any: ...
    def reset(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...

class OrSet:
    def clear(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def remove(self, element: Any, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def add(self, element: Any, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def contains(self, element: Any, **options: Unpack[ReadOptions]) -> bool: ...
    key: str
    def value(self, **options: Unpack[ReadOptions]) -> Any: ...
    def reset(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...

class LwwRegister:
    def set(self, value: Any, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    key: str
    def value(self, **options: Unpack[ReadOptions]) -> Any | None: ...
    def reset(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...

class MvRegister:
    def set(self, value: Any, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    key: str
    def value(self, **options: Unpack[ReadOptions]) -> Any: ...
    def reset(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...

class Flag:
    def enable(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def disable(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    key: str
    def value(self, **options: Unpack[ReadOptions]) -> Any: ...
    def reset(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...

class OrMap:
    def counter(self, field: str) -> PnCounter: ...
    def set(self, field: str) -> OrSet: ...
    def flag(self, field: str) -> Flag: ...
    def register(self, field: str) -> MvRegister: ...
    def map(self, field: str) -> OrMap: ...
    def sequence(self, field: str) -> Sequence: ...
    def put(self, field: str, value: Any, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def clear(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def remove(self, field: str, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    key: str
    def value(self, **options: Unpack[ReadOptions]) -> Any: ...
    def reset(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...

class Sequence:
    def insert(self, index: int, *items: Any, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def append(self, item: Any, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def set(self, index: int, item: Any, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    def delete(self, index: int, count: int = 1, **options: Unpack[UpdateOptions]) -> Receipt_: ...
    key: str
    def value(self, **options: Unpack[ReadOptions]) -> Any: ...
    def reset(self, **options: Unpack[UpdateOptions]) -> Receipt_: ...

class TopicWatch[T]:
    @property
    def cursor(self) -> str: ...
    def done(self) -> None: ...
    def fail(self, error: BaseException) -> None: ...
    def work(self, fn: Callable[[Message[T]], Any]) -> None: ...
    def __iter__(self) -> Self: ...
    def __next__(self) -> Message[T]: ...
    def next(self, timeout: float | None = None) -> Message[T]: ...

class Job[T]:
    id: str
    status: str
    stage: int
    token: int
    errors: builtins.list[str]
    attempts: int
    carried: Any
    key: str | None
    @property
    def value(self) -> T: ...
    @property
    def size_bytes(self) -> int: ...
    def result(self, timeout: float | None = None) -> Any: ...
    def done(self, result: Any = None, **change: Unpack[WriteKeywords]) -> None: ...
    def fail(self, reason: str, *, again: bool = True, **change: Unpack[WriteKeywords]) -> None: ...
    def extend(self, **change: Unpack[WriteKeywords]) -> None: ...
    def release(self, *, delay: float = 0, **change: Unpack[WriteKeywords]) -> None: ...
    def retry(
        self, *, delivery: RetryDelivery | None = None, **change: Unpack[WriteKeywords]
    ) -> None: ...
    def cancel(self, **change: Unpack[WriteKeywords]) -> None: ...

class RunWatch:
    def __next__(self) -> Progress: ...
    def next(self, timeout: float | None = None) -> Progress: ...
    cursor: int
    def __iter__(self) -> Self: ...

class RunPieces:
    def __next__(self) -> Any: ...
    def next(self, timeout: float | None = None) -> Any: ...
    cursor: int
    def __iter__(self) -> Self: ...
