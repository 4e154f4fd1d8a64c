"""quorate: a cluster in a Python package.

    import quorate

    async def main():
        async with quorate.Cluster.local(3) as cluster:
            await cluster.hosts["a"].kv.put("colour", "green")
            print(await cluster.hosts["b"].kv.get("colour"))

    quorate.run(main())

Start with one of these:

    Host                  A member of a cluster, inside your process.
    connect               A client of a running cluster.
    Cluster.local         Several hosts in one process, for trials and tests.
    quorate.sync          Hosts and clients for programs without an event loop.

A host or client leads to each feature:

    host.kv               KV: linearizable keys, transactions and watches.
    host.lock(name)       Lock: a distributed lock with a fencing token.
    host.election(name)   Election: one leader among your processes.
    host.store(name)      Store: values and CRDTs, with a consistency level for each call.
    host.queue(name)      Queue: jobs with retries.
    host.topic(name)      Topic: durable publish/subscribe.
    host.agents           Agent: actors with replicated state.
    host.runs             Run: durable workflows, written with `durable` and `step`.

`quorate.ai` has durable chats. Errors derive from `QuorateError`, whose `outcome` says whether an
update happened. Each name has its own help, as in `help(quorate.Lock)`, and `dir(quorate)` lists
them all. The manual begins at `docs/index.md`.

Names are imported on first use, so `import quorate` does not load LMDB or the Raft engine.
"""

from os import environ
lazy from importlib import import_module

from quorate.core.version import VERSION as __version__
lazy from quorate import ai as ai
lazy from quorate import sync as sync
lazy from quorate.consistency.cache.cache import Cache
lazy from quorate.consistency.cache.records import ComputationFailed
lazy from quorate.consistency.events.event import VersionConflict
lazy from quorate.consistency.events.log import EventLog
lazy from quorate.consistency.guarantees.levels import Bounded, bounded
lazy from quorate.consistency.guarantees.session import Session
lazy from quorate.consistency.store.conflicts import ConflictEntry
lazy from quorate.consistency.store.merge_functions import semantic_merge
lazy from quorate.consistency.store.receipts import Entry, StoreReceipt, Version
lazy from quorate.consistency.store.store import Store
lazy from quorate.core.calls.pagination import Page, Pages
lazy from quorate.core.calls.public_api import is_called_by
lazy from quorate.core.calls.retry import Retry
lazy from quorate.core.coordination.barriers import Barrier
lazy from quorate.core.coordination.elections import Election, Leader, Leadership
lazy from quorate.core.coordination.guards.breaker import Breaker
lazy from quorate.core.coordination.guards.limit import Budget, Limit
lazy from quorate.core.coordination.holders import Holder
lazy from quorate.core.coordination.id_sequences import Numbers
lazy from quorate.core.coordination.kv import KV, Deleted, Receipt, Record, TxnResult
lazy from quorate.core.coordination.leases import Lease
lazy from quorate.core.coordination.locks import Lock
lazy from quorate.core.coordination.mirror import Followed
lazy from quorate.core.coordination.name_registry import Name, Registry
lazy from quorate.core.coordination.txn import (
    Else,
    If,
    Then,
    count,
    created,
    delete,
    exists,
    finish_job,
    get,
    get_prefix,
    put,
    revision,
    value,
    version,
)
lazy from quorate.core.errors import (
    AgentError,
    AgentLost,
    AgentNotFound,
    BreakerOpen,
    Cancelled,
    CircularAsk,
    ClusterAtCapacity,
    Compacted,
    CompareFailed,
    ConfigError,
    CorruptStorage,
    Fenced,
    Forbidden,
    ForgedToken,
    Held,
    InvariantBroken,
    JobFailed,
    JobLost,
    LeaseExpired,
    LimitExceeded,
    LockLost,
    MailboxFull,
    MembershipRefused,
    Moved,
    NameTaken,
    NoLeader,
    NoQuorum,
    NotCommitted,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    OwnerDead,
    Partitioned,
    QuorateError,
    Refused,
    RemovedFromCluster,
    RunStarted,
    SessionExpired,
    SessionLost,
    Siblings,
    StaleReplica,
    StartFailed,
    StepsChanged,
    StillHeld,
    Stopped,
    StorageFailed,
    StorageFull,
    Timeout,
    TooManyCrashes,
    TooManySiblings,
    Unavailable,
    UnknownClass,
    Unreadable,
    UsageError,
    WrongDataFolder,
    WrongType,
)
lazy from quorate.core.group.watch import Event, Watch
lazy from quorate.core.telemetry.tracing import carry, correlation_id, trace_headers, traced
lazy from quorate.hosts.agents.directory.directory import Location
lazy from quorate.hosts.agents.model.blocking import blocking
lazy from quorate.hosts.agents.model.durable import TakenBack, durable, request_id
lazy from quorate.hosts.agents.model.former_names import former_names
lazy from quorate.hosts.agents.model.hooks import options, shared
lazy from quorate.hosts.agents.model.method_latency import Goal, within
lazy from quorate.hosts.agents.model.topic_messages import Message, on
lazy from quorate.hosts.api.agent import Agent
lazy from quorate.hosts.api.client import Client
lazy from quorate.hosts.api.health import Health, Problem
lazy from quorate.hosts.api.pool import Pool
lazy from quorate.hosts.api.supervisor import Child, Supervisor
lazy from quorate.hosts.client.client import connect
lazy from quorate.hosts.node.backup.info import BackupInfo, Recovery
lazy from quorate.hosts.node.backup.recover import recover
lazy from quorate.hosts.node.backup.restore import restore
lazy from quorate.hosts.node.host import Host, host_of
lazy from quorate.hosts.node.run_main import run
lazy from quorate.hosts.queues.handler_runner import Stage
lazy from quorate.hosts.queues.job import Job
lazy from quorate.hosts.queues.queue import Queue
lazy from quorate.hosts.runs.run import Run
lazy from quorate.hosts.runs.runs import Runs
lazy from quorate.hosts.runs.schedules import Schedule
lazy from quorate.hosts.runs.step_progress import emit, save_progress, saved_progress
lazy from quorate.hosts.runs.steps import continue_as_new, patched, receive, sleep, step
lazy from quorate.hosts.runs.watch import Progress
lazy from quorate.hosts.settings.config import Settings, TlsFiles
lazy from quorate.hosts.settings.keywords import HostSettings
lazy from quorate.hosts.testing.cluster import Cluster
lazy from quorate.hosts.topics.dead_letters import FailedMessage
lazy from quorate.hosts.topics.topic import Topic, TopicWatch

__all__ = [
    "KV",
    "Agent",
    "AgentError",
    "AgentLost",
    "AgentNotFound",
    "BackupInfo",
    "Barrier",
    "Bounded",
    "Breaker",
    "BreakerOpen",
    "Budget",
    "Cache",
    "Cancelled",
    "Child",
    "CircularAsk",
    "Client",
    "Cluster",
    "ClusterAtCapacity",
    "Compacted",
    "CompareFailed",
    "ComputationFailed",
    "ConfigError",
    "ConflictEntry",
    "CorruptStorage",
    "Deleted",
    "Election",
    "Else",
    "Entry",
    "Event",
    "EventLog",
    "FailedMessage",
    "Fenced",
    "Followed",
    "Forbidden",
    "ForgedToken",
    "Goal",
    "Health",
    "Held",
    "Holder",
    "Host",
    "HostSettings",
    "If",
    "InvariantBroken",
    "Job",
    "JobFailed",
    "JobLost",
    "Leader",
    "Leadership",
    "Lease",
    "LeaseExpired",
    "Limit",
    "LimitExceeded",
    "Location",
    "Lock",
    "LockLost",
    "MailboxFull",
    "MembershipRefused",
    "Message",
    "Moved",
    "Name",
    "NameTaken",
    "NoLeader",
    "NoQuorum",
    "NotCommitted",
    "NotFound",
    "NotLeader",
    "Numbers",
    "OutcomeUnknown",
    "Overloaded",
    "OwnerDead",
    "Page",
    "Pages",
    "Partitioned",
    "Pool",
    "Problem",
    "Progress",
    "Queue",
    "QuorateError",
    "Receipt",
    "Record",
    "Recovery",
    "Refused",
    "Registry",
    "RemovedFromCluster",
    "Retry",
    "Run",
    "RunStarted",
    "Runs",
    "Schedule",
    "Session",
    "SessionExpired",
    "SessionLost",
    "Settings",
    "Siblings",
    "Stage",
    "StaleReplica",
    "StartFailed",
    "StepsChanged",
    "StillHeld",
    "Stopped",
    "StorageFailed",
    "StorageFull",
    "Store",
    "StoreReceipt",
    "Supervisor",
    "TakenBack",
    "Then",
    "Timeout",
    "TlsFiles",
    "TooManyCrashes",
    "TooManySiblings",
    "Topic",
    "TopicWatch",
    "TxnResult",
    "Unavailable",
    "UnknownClass",
    "Unreadable",
    "UsageError",
    "Version",
    "VersionConflict",
    "Watch",
    "WrongDataFolder",
    "WrongType",
    "__version__",
    "blocking",
    "bounded",
    "carry",
    "connect",
    "continue_as_new",
    "correlation_id",
    "count",
    "created",
    "delete",
    "durable",
    "emit",
    "exists",
    "finish_job",
    "former_names",
    "get",
    "get_prefix",
    "host_of",
    "on",
    "options",
    "patched",
    "put",
    "receive",
    "recover",
    "request_id",
    "restore",
    "revision",
    "run",
    "save_progress",
    "saved_progress",
    "semantic_merge",
    "shared",
    "sleep",
    "step",
    "trace_headers",
    "traced",
    "value",
    "version",
    "within",
]


def __dir__() -> list[str]:
    # help() would import every name, and print its documentation after the overview.
    return [] if is_called_by("pydoc") else __all__


# Here, and not in a startup hook, which `python -I` would skip on its way to the real cluster.
if "QUORATE_EXPERIMENT" in environ:
    import_module("quorate.chaos.experiment.attach").attach()
